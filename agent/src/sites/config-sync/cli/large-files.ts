/** Sends and fetches the files that are stored in parts: see ../revisions/parts.ts. */

import { CommandError } from '../../../cli/command-error.ts'
import type { Context } from '../../../cli/context.ts'
import { LIMITS } from '../companion/release-files.ts'
import { type Edits, type Files, hashOf, withEdits } from '../revisions/files.ts'
import { PART_BYTES, partsOf, STUB_BYTES_MAX, stubOf } from '../revisions/parts.ts'
import type { PartsRequest } from '../revisions/requests.ts'
import type { StoredFiles } from './cluster.ts'
import { callRevisionRoute } from './cluster.ts'

/** Of the contents in one request, before base64. The rest of a request's 1 MiB is for the names and stubs of 2,000 files. */
const REQUEST_BYTES = PART_BYTES
const PARTS_PER_REQUEST = 100
/** In base64, this fills the highest `limits.body_bytes_max`. */
const WHOLE_BYTES_MAX = 6 * 1024 * 1024

/** Sends the edits as they are if the cluster takes that, and otherwise with stubs for the largest files. */
export async function sendEdits<Result>(
  context: Context,
  { stored, edits }: { readonly stored: StoredFiles; readonly edits: Edits },
  send: (edits: Edits) => Promise<Result>,
): Promise<Result> {
  const bytes = sizeOf(edits.values())
  try {
    if (bytes <= Math.min(WHOLE_BYTES_MAX, Math.max(0, roomInKeys(stored, edits))))
      return await send(edits)
  } catch (error) {
    if (!(error instanceof CommandError) || error.status !== 413) throw error
  }
  return send(await uploadLargeFiles(context, stored, edits))
}

/** Stores the largest files in parts until the others fit into one request. Returns the edits with their stubs. */
async function uploadLargeFiles(
  context: Context,
  stored: StoredFiles,
  edits: Edits,
): Promise<Edits> {
  const room = Math.min(REQUEST_BYTES, roomInKeys(stored, edits))
  const largestFirst = [...withEdits(new Map(), edits)].sort(([, a], [, b]) => b.length - a.length)
  const large = new Map<string, Buffer>()
  let bytes = sizeOf(edits.values())
  for (const [name, content] of largestFirst) {
    if (bytes <= room || content.length <= STUB_BYTES_MAX) break
    large.set(name, content)
    bytes -= content.length
  }
  if (!context.preview)
    for (const parts of batchesOf(large)) await callRevisionRoute(context, 'parts', { parts })
  const stubs = [...large].map(([name, content]) => [name, stubOf(content)] as const)
  return new Map([...edits, ...stubs])
}

function* batchesOf(files: Files): Generator<PartsRequest['parts']> {
  const batch: PartsRequest['parts'] = []
  let bytes = 0
  for (const [sha256, content] of new Map([...files.values()].map(each => [hashOf(each), each]))) {
    for (const [number, part] of partsOf(content).entries()) {
      const isFull = bytes + part.length > REQUEST_BYTES || batch.length === PARTS_PER_REQUEST
      if (isFull && batch.length > 0) {
        yield batch.splice(0)
        bytes = 0
      }
      batch.push({ sha256, number, content: part.toString('base64') })
      bytes += part.length
    }
  }
  yield batch
}

function roomInKeys({ rows, prefix }: StoredFiles, edits: Edits): number {
  const kept = rows.filter(({ key }) => !edits.has(key.slice(prefix.length)))
  return LIMITS.keyBytes - sizeOf(kept.map(({ value }) => value))
}

function sizeOf(contents: Iterable<Buffer | null>): number {
  return [...contents].reduce((sum, content) => sum + (content?.length ?? 0), 0)
}
