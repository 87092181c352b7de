/**
 * Builds the batches with which the agent fills the copy of the key-value store in nginx's shared
 * memory, from which nginx answers reads. filler.ts sends them, and njs/src/memory-reads/batch.ts
 * applies them.
 *
 * A full copy sends all keys in a series of batches. A delta then sends the changes of the next log
 * entries. nginx keeps a watermark, which says up to which log index its copy is complete.
 *
 * Here, a row is the value and metadata of one key. The cached keys are those that are copied: all
 * keys, or only those with certain prefixes (`only`).
 */

import { percentDecode } from '../../lib/os/buffers.ts'
import { BATCH_BYTES_MAX, BATCH_ROWS_MAX, splitUpdates } from '../../platform/nginx-memory.ts'
import { isReservedKey, type KeyedRow } from '../../store/api/kv/row.ts'
import { encodeKey, type PublicPrefixes, type RowUpdate, rowUpdate } from './rows.ts'
import type { CacheSource, EntryChange } from './source.ts'

/**
 * The version of the batches, and of the rows and the watermark in nginx's memory. It must equal
 * the one in njs/src/memory-reads/shared-dict.ts.
 */
export const CACHE_FORMAT = 4
/** The format version for a copy of only some keys (see overflow.ts). */
export const PARTIAL_FORMAT = 5

/** The fields that are the same in all batches that one `CacheFiller` (filler.ts) sends. */
export interface BatchHeader {
  /**
   * Identifies the store's log and the choice of cached keys. While the epoch stays the same, a log
   * index always stands for the same data. So a restarted agent can continue the copy that is
   * already in nginx.
   */
  readonly epoch: string
  readonly node: string
  /** The encoded prefixes of the cached keys. If there are none, all keys are cached. */
  readonly only: readonly string[]
}

/**
 * One request to nginx. A full copy consists of a `reset`, any number of `fill` batches, and a
 * `last`. A `delta` holds newer changes, and without `ops` it is a heartbeat.
 */
export interface Batch extends BatchHeader {
  readonly format: typeof CACHE_FORMAT | typeof PARTIAL_FORMAT
  readonly kind: 'reset' | 'fill' | 'last' | 'delta'
  /**
   * The id of the full copy to which the batch belongs, so that late batches of an earlier copy are
   * recognised.
   */
  readonly copy: string
  /** The number of the batch within its full copy, counted from 0. */
  readonly part: number
  /** The batch holds the changes of the log entries after `from`, up to `to`. */
  readonly from: number
  readonly to: number
  /** In a `delta`, whether further changes of the same entries follow in the next batch. */
  readonly more: boolean
  /** The key prefixes that are readable without a token, after the log entry `to`. */
  readonly open: PublicPrefixes
  /**
   * The latest time, in Unix ms, at which `to` is known to have been the cluster's newest committed
   * entry. It is 0 if no such time is known.
   */
  readonly knownAt: number
  /**
   * If true, nginx must read the log index of the last acknowledged write from a file that the
   * agent keeps (platform/acknowledged-writes.ts). nginx answers no read from a copy that is older
   * than this index.
   */
  readonly noted?: boolean
  /** The log index of an acknowledged write that may have been lost (see lost-writes.ts). */
  readonly doubted?: number
  /**
   * An index that an earlier batch sent as `doubted`. nginx may now answer reads from memory again without waiting for
   * its copy to reach that index.
   */
  readonly settled?: number
  /** The rows to store or delete. */
  readonly ops: readonly RowUpdate[]
}

/** nginx's response to a batch that it has applied. The sizes are in bytes. */
export interface AcceptedBatchResponse {
  readonly free: number
  readonly capacity: number
  /** True if nginx confirms `Batch.noted`: its reads now check the agent's file. */
  readonly noted?: boolean
  /**
   * The log index of the latest acknowledged write that nginx's copy still lacks, or 0. Until the
   * copy reaches this index, nginx passes reads to the agent.
   */
  readonly pending?: number
}

/** What nginx says about its copy. */
export interface Watermark extends BatchHeader {
  /**
   * The index of the last log entry that nginx has applied completely. The copy equals the store's state at this index,
   * unless `next` is greater.
   */
  readonly index: number
  /**
   * This is greater than `index` if nginx has begun to apply a batch up to this log entry and has
   * not finished it.
   */
  readonly next: number
  /** Whether the last full copy is complete. */
  readonly whole: boolean
}

/** The combined changes of one or more log entries. */
export interface Delta {
  /** The index of the last entry. */
  readonly to: number
  /**
   * The rows, split into one or more batches. nginx has the state after `to` only when it has
   * applied the last batch.
   */
  readonly parts: readonly (readonly RowUpdate[])[]
}

/**
 * Combines as many entries as fit into one batch, but at least one entry. An entry that does not
 * fit is sent in several batches, and nginx serves no reads until it has all of them.
 * @param entries the changes of the log entries, oldest first
 * @param only the cached prefixes
 * @param last the index of the last applied entry, which may have changed no key
 * @param atLeast the delta must not end before this index, because nginx has begun a batch up to it
 */
export function buildDelta(
  entries: readonly EntryChange[],
  only: readonly string[],
  { last, atLeast }: { readonly last: number; readonly atLeast: number },
): Delta {
  const ops = new Map<string, RowUpdate>()
  let bytes = 0
  for (const [position, { index, changes }] of entries.entries()) {
    for (const { key, value, row } of changes) {
      const encodedKey = encodeKey(key)
      if (!isCachedKey(encodedKey, only)) continue
      ops.set(encodedKey, rowUpdate(encodedKey, value, row))
      bytes += encodedKey.length + (value?.length ?? 0)
    }
    const isFull = ops.size >= BATCH_ROWS_MAX || bytes >= BATCH_BYTES_MAX
    const isLast = position === entries.length - 1
    if (isFull && !isLast && index >= atLeast) {
      return { to: index, parts: splitUpdates([...ops.values()]) }
    }
  }
  return { to: last, parts: splitUpdates([...ops.values()]) }
}

/**
 * The minimum length of a row that `encodeBatch` moves into the appendix. For shorter rows, that
 * would save little time.
 */
const APPENDED_BYTES_MIN = 4096

/**
 * Returns the body of a request to nginx: one line of JSON, followed by an appendix that holds the long rows unescaped.
 * This is faster, because JSON escaping and parsing are the main cost of sending a large value. In the JSON, an
 * appended row is replaced by its length. Only ASCII rows are appended, because nginx's two script engines (njs and
 * QuickJS) would compute different lengths for other text.
 */
export function encodeBatch(batch: Batch): string {
  let appendix = ''
  const ops = batch.ops.map(op => {
    const [key, row = ''] = op
    if (row.length < APPENDED_BYTES_MIN || Buffer.byteLength(row) > row.length) return op
    appendix += row
    return [key, row.length]
  })
  return appendix === ''
    ? JSON.stringify(batch)
    : `${JSON.stringify({ ...batch, ops })}\n${appendix}`
}

export function isCachedKey(encodedKey: string, only: readonly string[]): boolean {
  return only.length === 0 || only.some(prefix => encodedKey.startsWith(prefix))
}

/** Returns the watermark in nginx's 409 response, or null if the response contains no watermark. */
export function parseWatermark(body: string): Watermark | null {
  try {
    const { watermark } = JSON.parse(body) as { watermark: Watermark | null }
    return watermark ?? null
  } catch {
    return null
  }
}

/** A batch without the fields that the filler adds. */
type PartialBatch = Pick<Batch, 'kind' | 'from' | 'to'> & Partial<Batch>

/**
 * Yields the batches of a full copy, page by page. Keys may change meanwhile. Their changes are
 * sent between the pages, so that after the last batch nginx has the state after exactly one log
 * entry. If those changes are no longer available, the generator ends without a `last` batch, and a
 * new copy is needed.
 * @param id identifies this copy
 * @param knownAt returns the value of `Batch.knownAt` for the last batch
 */
export async function* fullCopyBatches(
  source: CacheSource,
  only: readonly string[],
  { id, knownAt }: { readonly id: string; readonly knownAt: () => number },
): AsyncGenerator<PartialBatch, void> {
  const start = source.lastApplied()
  const common = { copy: id, from: start, to: start }
  let part = 0
  const fill = (ops: readonly RowUpdate[]): PartialBatch => ({
    kind: 'fill',
    ...common,
    part: ++part,
    ops,
  })
  yield { kind: 'reset', ...common, part }

  let sentUpTo = start
  const pages = cachedRowPages(source, only)
  for (;;) {
    const { done: hasAllPages, value: rows = [] } = await pages.next()
    const updates = rows.map(row => rowUpdate(encodeKey(row.key), row.value, row))
    for (const ops of nonEmpty(splitUpdates(updates))) yield fill(ops)

    // After each page, send the changes that were applied meanwhile.
    const last = source.lastApplied()
    const entries = source.changesAfter(sentUpTo)
    if (entries === null) return
    // Read the fields of the final batch now, so that they match `last`. Further entries may be
    // applied while the batches below are sent.
    const end = hasAllPages && { to: last, knownAt: knownAt(), open: source.publicAccess().open }
    const { parts } = buildDelta(entries, only, { last, atLeast: last })
    for (const ops of nonEmpty(parts)) yield fill(ops)
    if (end) {
      yield { kind: 'last', ...common, ...end, part: part + 1 }
      return
    }
    sentUpTo = last
  }
}

/**
 * Yields the rows whose keys have a cached prefix. Each prefix is scanned separately, because
 * scanning all keys of a large store would block the event loop.
 */
async function* cachedRowPages(
  source: CacheSource,
  only: readonly string[],
): AsyncGenerator<readonly KeyedRow[], undefined> {
  for (const prefix of only.length === 0 ? [''] : only) yield* rowPagesWithPrefix(source, prefix)
}

async function* rowPagesWithPrefix(
  source: CacheSource,
  prefix: string,
): AsyncGenerator<readonly KeyedRow[]> {
  let after: Uint8Array | null = prefix === '' ? null : percentDecode(prefix)
  // The cluster's own hidden keys are never copied.
  if (after !== null && isReservedKey(after)) return

  // `rowsAfter` skips the key that equals the prefix, so that key is read separately.
  const first = after && (await source.row(after))
  if (first) yield [first]
  do {
    const rows: readonly KeyedRow[] = await source.rowsAfter(after)
    const cached = rows.filter(({ key }) => prefix === '' || encodeKey(key).startsWith(prefix))
    yield cached

    // Keys are sorted, so the first key without the prefix ends the scan.
    after = cached.length === rows.length ? (rows.at(-1)?.key ?? null) : null
  } while (after !== null)
}

function nonEmpty(parts: readonly (readonly RowUpdate[])[]): (readonly RowUpdate[])[] {
  return parts.filter(part => part.length > 0)
}
