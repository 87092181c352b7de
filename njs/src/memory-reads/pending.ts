/**
 * Read your own writes: a read through this nginx shows every write that this nginx has acknowledged before.
 *
 * The agent sends a new log entry to nginx's memory some milliseconds after the write was answered. Until then a read
 * from the cache would miss it. So each acknowledged write records its log index here, and reads that would not include
 * that index go to the agent.
 *
 * There is one dict item for each index, named after it. Workers only add and delete whole items, so no update is lost.
 * Few exist at any time, because a greater index replaces the smaller ones. An index that may be lost (`doubted`) is stored
 * with a minus sign, so that `addPending` ignores it.
 */

import type { Batch } from './batch.ts'
import { type Dict, WATERMARK_KEY } from './shared-dict.ts'

/** The part of nginx's shared dict (`type=number`) that is used. */
export interface PendingWrites {
  add(key: string, value: number): boolean
  delete(key: string): boolean
  keys(countMax?: number): string[]
}

const COUNT_MAX = 1000
/** This item is no index. It says that further indexes are in the agent's file: see noted-file.ts. */
export const FILE_MARK = '0'

/** The zone with the cached rows and their watermark, as named in edge-http.conf. */
export function storeZone(): Dict {
  return ngx.shared.raft_kv as unknown as Dict
}

/** The zone with pending writes, as named in edge-http.conf. */
export function pendingZone(): PendingWrites {
  return ngx.shared.raft_pending as unknown as PendingWrites
}

/** The greatest pending index; 0 if there is none. */
export function highestPending(pending: PendingWrites): number {
  const keys = pending.keys(COUNT_MAX)
  let most = 0
  for (let at = 0; at < keys.length; at++) most = Math.max(most, Math.abs(Number(keys[at])))
  return most
}

/** @throws if the zone is full */
export function addPending(pending: PendingWrites, index: number): void {
  const keys = pending.keys(COUNT_MAX)
  for (let at = 0; at < keys.length; at++) if (+(keys[at] as string) >= index) return
  pending.add(String(index), 1)
  for (let at = 0; at < keys.length; at++)
    if (+(keys[at] as string) > 0) pending.delete(keys[at] as string)
}

/** Removes what the cache now includes. */
export function clearPending(pending: PendingWrites, cachedIndex: number): void {
  const keys = pending.keys(COUNT_MAX)
  for (let at = 0; at < keys.length; at++) {
    const key = keys[at] as string
    if (key !== FILE_MARK && Math.abs(Number(key)) <= cachedIndex) pending.delete(key)
  }
}

/** Removes an index that a takeover has lost, in the steps of agent/src/keys/memory-reads/lost-writes.ts. */
export function reviewPending(
  pending: PendingWrites,
  batch: Pick<Batch, 'doubted' | 'settled'>,
): void {
  if (batch.settled) pending.delete(`-${batch.settled}`)
  if (!batch.doubted) return
  pending.add(`-${batch.doubted}`, 1)
  const keys = pending.keys(COUNT_MAX)
  for (let at = 0; at < keys.length; at++) {
    const index = Number(keys[at])
    if (index === batch.doubted || (index < 0 && -index < batch.doubted))
      pending.delete(String(index))
  }
}

/** Records the log index of a forwarded write before the client receives the response. */
export function recordWrite(r: NginxHTTPRequest): void {
  const status = r.status
  const index = +(r.headersOut['X-Raft-Index'] as string)
  if (status < 200 || status > 299 || !(index > 0)) return
  try {
    addPending(pendingZone(), index)
  } catch {
    // The index cannot be recorded, so stop serving reads from the cache until the agent has copied everything again.
    storeZone().delete(WATERMARK_KEY)
  }
}
