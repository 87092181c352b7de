/** Receives the agent's batches and applies them to nginx's memory. */

import { applyBatch, type Batch, decodeBatch } from './batch.ts'
import { startReadingFile, stopReadingFile } from './noted-file.ts'
import {
  clearPending,
  highestPending,
  pendingZone,
  recordWrite,
  reviewPending,
  storeZone,
} from './pending.ts'

/** `POST /apply` from the agent on this host, on a unix socket that only the agent can reach. */
function apply(r: NginxHTTPRequest): void {
  let batch: Batch
  try {
    batch = decodeBatch(r.requestText as string)
  } catch {
    r.return(400, '{"error":"the body is not a JSON batch"}\n')
    return
  }
  const noted = batch.noted === true && startReadingFile(r)
  const result = applyBatch(storeZone(), batch, () => Date.now())
  if (result.status === 200 && !batch.noted) stopReadingFile(r)
  if (result.status === 200 && (batch.kind === 'delta' || batch.kind === 'last')) {
    reviewPending(pendingZone(), batch)
    clearPending(pendingZone(), result.index)
  }
  const own = { noted: noted, pending: highestPending(pendingZone()) }
  r.return(result.status, `${JSON.stringify(Object.assign(own, result))}\n`)
}

// `wrote` is used by configurations that were rendered before edge-wrote.js existed.
export default { apply, wrote: recordWrite }
