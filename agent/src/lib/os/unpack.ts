/** Decompresses data in memory. A few bytes can stand for gigabytes, so every caller names a limit. */
import { promisify } from 'node:util'
import { gunzip, gunzipSync, inflateRawSync } from 'node:zlib'
import { messageOf } from '../pure/error-message.ts'
import { sizeText } from '../pure/format.ts'

const CHUNK_BYTES_MAX = 2 ** 20

/** The data would be larger than the limit. */
export class UnpacksTooLarge extends Error {}

/** @throws UnpacksTooLarge | Error if the data is damaged */
export function unpack(format: 'gzip' | 'deflate', packed: Uint8Array, bytesMax: number): Buffer {
  // A small result then fits into one chunk, and is not copied.
  const chunk = bytesMax <= CHUNK_BYTES_MAX && { chunkSize: bytesMax + 1 }
  const options = { maxOutputLength: bytesMax, ...chunk }
  try {
    return (format === 'gzip' ? gunzipSync : inflateRawSync)(packed, options)
  } catch (cause) {
    throw unpackError(format, cause, bytesMax)
  }
}

/** `unpack` for gzip, in another thread. */
export function gunzipAside(packed: Uint8Array, bytesMax: number): Promise<Buffer> {
  return promisify(gunzip)(packed, { maxOutputLength: bytesMax }).catch(cause => {
    throw unpackError('gzip', cause, bytesMax)
  })
}

function unpackError(format: string, cause: unknown, bytesMax: number): Error {
  return cause instanceof RangeError
    ? new UnpacksTooLarge(`it unpacks to more than ${sizeText(bytesMax)}`, { cause })
    : new Error(`its ${format} data is damaged or cut off (${messageOf(cause)})`, { cause })
}
