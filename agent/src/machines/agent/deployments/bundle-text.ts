/** Looks into the bundle of a new deployment, without running its code. */

import { gunzipAside, UnpacksTooLarge } from '../../../lib/os/unpack.ts'
import { requireShallowJson, TooDeep } from '../../../lib/pure/nesting.ts'
import { BUNDLE_BYTES_MAX, PACKED_CODE_BYTES_MAX } from '../../../types/machines.ts'

/** @throws Error if the bundle is damaged or beyond a limit */
async function textOf(packed: Buffer): Promise<string> {
  const text = (await gunzipAside(packed, BUNDLE_BYTES_MAX)).toString()
  requireShallowJson(text)
  return text
}

/** Says which limit a bundle exceeds; null if none. The state machine's process reports other faults. */
export async function exceededLimit(packed: Buffer): Promise<string | null> {
  if (packed.length > PACKED_CODE_BYTES_MAX)
    return `the bundle exceeds ${PACKED_CODE_BYTES_MAX} bytes`
  const error = await textOf(packed).catch((error: unknown) => error)
  const isLimit = error instanceof UnpacksTooLarge || error instanceof TooDeep
  return isLimit ? `the bundle is refused: ${error.message}` : null
}

/** Returns null if the bundle states no name, or is invalid. */
export async function nameInBundle(packed: Buffer): Promise<string | null> {
  try {
    const { name } = JSON.parse(await textOf(packed))
    return typeof name === 'string' && /^[\w-]{1,64}$/.test(name) ? name : null
  } catch {
    return null
  }
}
