/** Sends a deployment to the leader: small code in one request, and anything else in parts. */
import { jsonRequest } from '../../cli/client.ts'
import { CommandError, failure } from '../../cli/command-error.ts'
import type { Context } from '../../cli/context.ts'
import { bufferOf } from '../../lib/os/buffers.ts'
import { ByteWriter } from '../../lib/pure/bytes.ts'
import { thousands } from '../../lib/pure/format.ts'
import { needsUpgrade } from '../../platform/feature-level.ts'
import { CHUNK_BYTES, WHOLE_DATABASE_MS } from '../../types/machine-data.ts'
import { MACHINE_PARTS_PATH, PARTS_MISSING } from '../../types/machine-parts.ts'
import {
  type Deployed,
  type DeployRequest,
  MACHINE_NAME,
  MACHINES_PATH,
  PACKED_CODE_BYTES_MAX,
} from '../../types/machines.ts'
import type { PackedBundle } from './parts.ts'
import { askAgent, dataRequests, keepingConnections, TRANSFER_MS } from './requests.ts'
import { uploadBytes } from './upload.ts'

/** How long the leader may need to try the code with a large state. */
const TRIAL_MS = 150_000
/** An upload is a file on the leader, so it begins again after a change of leader. */
const ATTEMPTS = 3

/** Returns when the leader has stored it. @param request without its code @throws CommandError */
export async function sendDeployment(
  context: Context,
  bundle: PackedBundle,
  request: DeployRequest,
  signal?: AbortSignal,
): Promise<Deployed> {
  const waitMs = request.from === undefined ? TRIAL_MS : WHOLE_DATABASE_MS
  const timeoutMs = Math.max(context.client.timeoutMs, waitMs)
  const kept = keepingConnections(context)
  const client = kept.client.with({ mayWrite: true, timeoutMs })
  for (let attempt = 1; ; attempt++)
    try {
      const code = await codeFields(kept, bundle, request.name, signal)
      const post = jsonRequest('POST', MACHINES_PATH, { ...request, ...code })
      return await askAgent({ client }, { ...post, ...(signal && { signal }) })
    } catch (error) {
      const isLost = error instanceof CommandError && error.code === PARTS_MISSING
      if (!isLost || attempt === ATTEMPTS) throw error
    }
}

/** Uploads the parts that the cluster lacks. */
async function codeFields(
  context: Context,
  bundle: PackedBundle,
  name: string | undefined,
  signal?: AbortSignal,
): Promise<Pick<DeployRequest, 'bundle' | 'parts'>> {
  if (!bundle.hasAssets && bundle.bytes <= CHUNK_BYTES)
    return { bundle: bundle.packed.toString('base64') }
  const post = dataRequests(context, TRANSFER_MS, signal)
  const question = { name, hashes: [...bundle.parts.keys()] }
  const answer = await post<{ missing: string[] }>(MACHINE_PARTS_PATH, question).catch(error => ({
    bundle: wholeAfter(error, bundle).toString('base64'),
  }))
  if ('bundle' in answer) return answer
  const nameInSource = MACHINE_NAME.test(bundle.name ?? '') ? bundle.name : undefined
  const parts = { bundle: bundle.bundleParts, assets: bundle.assetParts, nameInSource }
  if (answer.missing.length === 0) return { parts }
  try {
    const upload = await uploadBytes(context, name, uploadOf(bundle, answer.missing), signal)
    return { parts: { ...parts, upload } }
  } catch (error) {
    if (!(error instanceof CommandError) || error.status !== 409) throw error
    throw new CommandError(error.exitCode, error.message, { status: 409, code: PARTS_MISSING })
  }
}

function uploadOf({ parts }: PackedBundle, missing: readonly string[]): Buffer {
  const writer = new ByteWriter(CHUNK_BYTES)
  for (const part of missing.flatMap(hash => parts.get(hash) ?? [])) writer.bytes(part)
  return bufferOf(writer.view())
}

/**
 * Returns the whole bundle if the cluster takes no parts, as one with a node of 1.8.0 does not.
 * @param error the refusal of the question for the missing parts
 */
function wholeAfter(error: unknown, bundle: PackedBundle): Buffer {
  if (!(error instanceof CommandError) || error.status === null) throw error
  const { packed } = bundle
  if (packed.length <= PACKED_CODE_BYTES_MAX) return packed
  if (error.status !== 404 && error.status !== 409) throw error
  const what = `a deployment above ${thousands(PACKED_CODE_BYTES_MAX)} bytes with gzip`
  throw failure(
    `this state machine has ${thousands(packed.length)} bytes with gzip, and ${needsUpgrade({ what, since: '2.0' })}`,
  )
}
