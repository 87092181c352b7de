/**
 * In a flood of writes the agent notes their log indexes in a file, and nginx runs no script for them.
 * agent/src/platform/acknowledged-writes.ts has the steps.
 */

import { addPending, FILE_MARK, pendingZone, storeZone } from './pending.ts'
import { NOTICE_MS, WATERMARK_KEY, watermarkKnownAt } from './shared-dict.ts'

/** Imported by the build. */
declare const njsFs: { readFileSync(path: string, encoding: 'utf8'): string }

const READS_MAX = 100

function marks(): NgxSharedDict<number> {
  return ngx.shared.raft_pending as NgxSharedDict<number>
}

/** Null: the file cannot be read. */
function readIndex(r: NginxHTTPRequest): number | null {
  try {
    for (let reads = 0; reads < READS_MAX; reads++) {
      const copies = njsFs.readFileSync(r.variables.rn_noted as string, 'utf8').split(' ')
      if (copies.length < 2) return null
      if (Number(copies[0]) === Number(copies[1])) return Number(copies[0])
    }
    return null
  } catch (error) {
    // These may hit one worker only, while another one tells the agent that it reads the file. So the request has to fail.
    if (/^E(?:MFILE|NFILE|NOMEM|IO)$/.test((error as { code: string }).code)) throw error
    return null
  }
}

/** The greatest index that the agent has noted; 0 if there is none. Call it before `highestPending`, which takes it over. */
export function notedIndex(r: NginxHTTPRequest): number {
  const watermark = storeZone().get(WATERMARK_KEY)
  // An nginx that was restarted, or that gets no batches, has no mark.
  const isInformed = watermark !== undefined && Date.now() - watermarkKnownAt(watermark) < NOTICE_MS
  const isUsed = !isInformed || marks().has(FILE_MARK)
  return (isUsed && readIndex(r)) || 0
}

/** Makes memory reads look at the file. @returns false if they cannot */
export function startReadingFile(r: NginxHTTPRequest): boolean {
  if (readIndex(r) === null) return false
  marks().set(FILE_MARK, 1)
  return true
}

/** The agent may not know what the file has, so the file's index stays pending. */
export function stopReadingFile(r: NginxHTTPRequest): void {
  if (!marks().has(FILE_MARK)) return
  const index = readIndex(r)
  if (index) addPending(pendingZone(), index)
  marks().delete(FILE_MARK)
}
