/** Applies the agent's batches to nginx's memory. Pure; shared-dict.ts describes the stored form. */

import { clearZone } from '../clear-zone.ts'
import type { PublicPrefixes } from './acl.ts'
import {
  CACHE_FORMAT,
  type Dict,
  decodeWatermark,
  encodeWatermark,
  PARTIAL_FORMAT,
  ROW_PREFIX,
  WATERMARK_KEY,
  type Watermark,
} from './shared-dict.ts'

/**
 * A full copy of the store is `reset`, any number of `fill`, then `last`, numbered from 0 by `part`. After it come
 * `delta` batches with the changes of newly applied log entries. An empty `delta` is a heartbeat: nothing has changed.
 *
 * The agent repeats a batch until it gets a response, so applying a batch twice must have the same result as applying it
 * once.
 */
export interface Batch {
  readonly format: number
  readonly kind: 'reset' | 'fill' | 'last' | 'delta'
  readonly epoch: string
  readonly node: string
  readonly only: readonly string[]
  /** key prefixes that may be read without a token, as of `to` */
  readonly open: PublicPrefixes
  readonly copy: string
  readonly part: number
  /** the batch holds the changes of the log entries after `from` up to `to` */
  readonly from: number
  readonly to: number
  /** only for `delta`: further changes of the same entries follow in the next batch */
  readonly more: boolean
  readonly knownAt: number
  /** see noted-file.ts */
  readonly noted?: boolean
  /** log indexes: see `reviewPending` in pending.ts */
  readonly doubted?: number
  readonly settled?: number
  /** `[encoded key]` deletes a row, `[encoded key, row]` stores one */
  readonly ops: readonly (readonly string[])[]
}

export type BatchResult =
  | ({ readonly status: 200; readonly index: number } & Space)
  /** the batch does not continue from the cache's watermark, which is returned */
  | { readonly status: 409; readonly watermark: Watermark | null }
  /** writing took too long: the agent may already have sent the batch to another worker */
  | { readonly status: 503; readonly error: string }
  /** the zone is full; nothing is served from it until the next copy, full or partial */
  | ({ readonly status: 507; readonly error: string } & Space)

/** Size of the zone, and how much of it is in unused memory pages, in bytes. */
interface Space {
  readonly free: number
  readonly capacity: number
}

/**
 * A worker that was suspended for longer must not go on writing: the agent may have sent the batch again to another
 * worker. Must be well below the agent's timeout of 1 s.
 */
const WRITE_MS_MAX = 500

/**
 * Reads what the agent's `encodeBatch` wrote: a line of JSON, in which a number stands for a row of that length after the line.
 * @throws Error if the body is no such batch
 */
export function decodeBatch(body: string): Batch {
  const jsonEnd = body.indexOf('\n')
  if (jsonEnd < 0) return JSON.parse(body) as Batch
  const batch = JSON.parse(body.slice(0, jsonEnd)) as Batch
  let at = jsonEnd + 1
  const ops = batch.ops.map(op => {
    const length: unknown = op[1]
    if (typeof length !== 'number') return op
    at += length
    return [op[0] as string, body.slice(at - length, at)]
  })
  if (at !== body.length) throw new Error('the rows do not have the announced length')
  return Object.assign(batch, { ops: ops })
}

/** @param now returns Unix ms */
export function applyBatch(dict: Dict, batch: Batch, now: () => number): BatchResult {
  const stored = dict.get(WATERMARK_KEY)
  const mark = decodeWatermark(stored)
  const isKnown = batch.format === CACHE_FORMAT || batch.format === PARTIAL_FORMAT
  if (!isKnown || !continuesFrom(mark, batch)) {
    return { status: 409, watermark: mark }
  }
  try {
    return write(dict, { batch: batch, stored: stored, mark: mark }, now)
  } catch (error) {
    // Without a watermark nothing is served from the cache.
    dict.delete(WATERMARK_KEY)
    return {
      status: 507,
      error: (error as Error).name,
      free: dict.freeSpace(),
      capacity: dict.capacity,
    }
  }
}

function continuesFrom(mark: Watermark | null, batch: Batch): boolean {
  if (batch.kind === 'reset') return true
  if (mark === null || mark.epoch !== batch.epoch || mark.index !== batch.from) return false
  if (mark.format !== batch.format) return false
  if (batch.kind === 'delta') return mark.whole && batch.to >= mark.next
  if (mark.whole || mark.copy !== batch.copy) return false
  // the next part, or the last one repeated
  return batch.part === mark.part + 1 || batch.part === mark.part
}

interface Work {
  readonly batch: Batch
  readonly stored: string | undefined
  readonly mark: Watermark | null
}

/** Negative if the clock was set back. */
function isOverdue(elapsedMs: number): boolean {
  return elapsedMs > WRITE_MS_MAX || elapsedMs < 0
}

/**
 * An older njs deletes the rows one by one, so the watermark goes first: without it, the remaining rows are not served.
 * @returns false if the time ran out. The agent then sends the reset again
 */
function deleteCopy(dict: Dict, isLate: () => boolean): boolean {
  dict.delete(WATERMARK_KEY)
  while (!clearZone(dict)) {
    if (isLate()) return false
  }
  return true
}

function writeRow(dict: Dict, op: readonly string[]): void {
  if (op[1] === undefined) dict.delete(ROW_PREFIX + op[0])
  else dict.set(ROW_PREFIX + op[0], op[1])
}

function write(dict: Dict, work: Work, now: () => number): BatchResult {
  const batch = work.batch
  const began = now()
  const isLate = (): boolean => isOverdue(now() - began)
  let own = work.stored
  if (batch.kind === 'reset') {
    if (!deleteCopy(dict, isLate))
      return { status: 503, error: 'the previous copy is not yet deleted completely' }
    own = undefined
  } else if (batch.kind === 'delta' && batch.ops.length > 0) {
    // Marks the rows as changing first, so that they are not served if this worker dies in the middle.
    const knownAt = work.mark === null ? 0 : work.mark.knownAt
    own = encode(batch, { index: batch.from, next: batch.to, knownAt: knownAt })
    dict.set(WATERMARK_KEY, own)
  }
  for (let at = 0; at < batch.ops.length; at++) {
    if (isLate()) return { status: 503, error: 'the worker was suspended while it wrote the batch' }
    writeRow(dict, batch.ops[at] as readonly string[])
  }
  // Another worker has written at the same time, so the rows may be a mix of both: a full copy is needed.
  if (dict.get(WATERMARK_KEY) !== own) {
    dict.delete(WATERMARK_KEY)
    return { status: 409, watermark: null }
  }
  const done = batch.kind !== 'delta' || !batch.more
  const index = done ? batch.to : batch.from
  dict.set(WATERMARK_KEY, encode(batch, { index: index, next: batch.to, knownAt: batch.knownAt }))
  return { status: 200, index: index, free: dict.freeSpace(), capacity: dict.capacity }
}

function encode(
  batch: Batch,
  at: { readonly index: number; readonly next: number; readonly knownAt: number },
): string {
  const mark: Watermark = {
    format: batch.format,
    epoch: batch.epoch,
    node: batch.node,
    only: batch.only,
    open: batch.open,
    index: at.index,
    next: at.next,
    whole: batch.kind === 'delta' || batch.kind === 'last',
    copy: batch.copy,
    part: batch.part,
    knownAt: at.knownAt,
  }
  return encodeWatermark(mark)
}
