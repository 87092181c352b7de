import { assert } from '../lib/pure/assert.ts'
import { ENTRY_OVERHEAD_BYTES } from './codec.ts'
import {
  asLogIndex,
  type Entry,
  type LogIndex,
  type LogPosition,
  type Term,
  type TermStart,
  ZERO_POSITION,
} from './types.ts'

/** Size of an entry, as all limits in bytes count it. */
export function entryBytes(entry: Entry): number {
  return entry.payload.length + ENTRY_OVERHEAD_BYTES
}

const sizeOf = (entries: readonly Entry[]): number =>
  entries.reduce((sum, entry) => sum + entryBytes(entry), 0)

/** The term starts after compaction up to `base`. The first one stands for `base` itself. */
function termStartsFrom(base: LogPosition, termStarts: readonly TermStart[]): TermStart[] {
  if (base.index === 0) return [...termStarts]
  const above = termStarts.filter(({ first, term }) => first > base.index && term > base.term)
  return [{ first: base.index, term: base.term }, ...above]
}

/** A copy of a `RaftLog` as plain data. */
export interface RaftLogImage {
  readonly base: LogPosition
  readonly last: LogPosition
  readonly termStarts: readonly TermStart[]
  readonly cached: readonly Entry[]
  readonly durable: LogIndex
  readonly recoveredUpTo: LogIndex
  readonly configurations: readonly LogIndex[]
}

/** Entries that all peers have get this fraction of the cache. */
const REPLICATED_CACHE_DIVISOR = 256

/**
 * The core's view of the log:
 *
 *     1 … base      base+1 …          … last
 *     compacted     only on disk      in memory
 *
 * The core knows the term of every entry from `base` on, but keeps only the newest entries. The node
 * reads older ones from disk (effect `load`).
 */
export class RaftLog {
  /** the last compacted entry: its term is still known */
  #base: LogPosition
  /** ascending in index and in term; the first one is at `base`, or at index 1 */
  #termStarts: TermStart[]
  /** contiguous, ending at `last` */
  #cached: Entry[] = []
  #cachedBytes = 0
  #last: LogPosition
  #durable: LogIndex
  /** Entries up to here were on disk at the start. The core has not read them, so it does not know their kinds. */
  #recoveredUpTo: LogIndex
  /** indexes of the configuration entries above `recoveredUpTo`, ascending */
  #configurations: LogIndex[] = []

  /** A log as found on disk: all of it is durable. */
  constructor(last: LogPosition, termStarts: readonly TermStart[], base: LogPosition) {
    this.#base = base
    this.#last = last
    this.#termStarts = termStartsFrom(base, termStarts)
    this.#durable = last.index
    this.#recoveredUpTo = last.index
  }

  static from(image: RaftLogImage): RaftLog {
    const { base, last, termStarts, cached, durable, recoveredUpTo, configurations } = image
    const log = new RaftLog(last, termStarts, base)
    log.#cached = [...cached]
    log.#cachedBytes = sizeOf(cached)
    log.#durable = durable
    log.#recoveredUpTo = recoveredUpTo
    log.#configurations = [...configurations]
    return log
  }

  image(): RaftLogImage {
    return {
      base: this.#base,
      last: this.#last,
      termStarts: [...this.#termStarts],
      cached: [...this.#cached],
      durable: this.#durable,
      recoveredUpTo: this.#recoveredUpTo,
      configurations: [...this.#configurations],
    }
  }

  get base(): LogPosition {
    return this.#base
  }

  get last(): LogPosition {
    return this.#last
  }

  /** Highest index that is known to be durable on this node; ≤ last.index */
  get durable(): LogIndex {
    return this.#durable
  }

  /** The term of an entry; null if the log does not hold it, or has compacted it. */
  termAt(index: LogIndex): Term | null {
    if (index === this.#base.index) return this.#base.term
    if (index < this.#base.index || index > this.#last.index) return null
    return this.#termStartOf(index)?.term ?? null
  }

  /**
   * The last entry whose index and term are not above those of `bound`; `ZERO_POSITION` if there is
   * none, or if it was compacted. Leader and follower use it to find their last shared entry without
   * going back one entry at a time (§5.3).
   */
  lastAtMost(bound: LogPosition): LogPosition {
    let index = Math.min(bound.index, this.#last.index)
    for (let at = this.#termStarts.length - 1; at >= 0; at--) {
      const start = this.#termStarts[at] as TermStart
      if (start.first > index) continue
      if (start.term <= bound.term) return { index: asLogIndex(index), term: start.term }
      index = start.first - 1
    }
    return ZERO_POSITION
  }

  /** Appends entries that follow `last` without a gap. They count as durable after `markDurable`. */
  append(entries: readonly Entry[]): void {
    for (const entry of entries) {
      assert(entry.index === this.#last.index + 1, 'entries are appended without a gap')
      assert(entry.term >= this.#last.term, 'terms never decrease along the log')
      if (entry.term > this.#last.term)
        this.#termStarts.push({ first: entry.index, term: entry.term })
      this.#cached.push(entry)
      this.#cachedBytes += entryBytes(entry)
      if (entry.kind === 'configuration') this.#configurations.push(entry.index)
      this.#last = { index: entry.index, term: entry.term }
    }
  }

  /** Removes `index` and all entries after it. */
  truncateFrom(index: LogIndex): void {
    assert(
      index > this.#base.index && index <= this.#last.index,
      'only entries of the log are truncated',
    )
    while (true) {
      const entry = this.#cached.at(-1)
      if (entry === undefined || entry.index < index) break
      this.#cachedBytes -= entryBytes(entry)
      this.#cached.pop()
    }
    while ((this.#termStarts.at(-1)?.first ?? 0) >= index) this.#termStarts.pop()
    const left = asLogIndex(index - 1)
    this.#last = { index: left, term: this.#termStarts.at(-1)?.term ?? ZERO_POSITION.term }
    if (this.#durable > left) this.#durable = left
    if (this.#recoveredUpTo > left) this.#recoveredUpTo = left
    while ((this.#configurations.at(-1) ?? 0) > left) this.#configurations.pop()
  }

  /** Removes all entries up to `base`, and keeps the term of `base`. */
  compact(base: LogPosition): void {
    assert(this.termAt(base.index) === base.term, 'the log is compacted at one of its entries')
    this.#base = base
    this.#termStarts = termStartsFrom(base, this.#termStarts)
    const keep = this.#cached.findIndex(entry => entry.index > base.index)
    this.#cached = keep === -1 ? [] : this.#cached.slice(keep)
    this.#cachedBytes = sizeOf(this.#cached)
    while ((this.#configurations[0] ?? base.index) < base.index) this.#configurations.shift()
  }

  /**
   * Makes the log begin after `base`, the last entry of an installed snapshot. The entries after it
   * stay if the log holds `base` itself; otherwise they belong to another history and are removed.
   */
  reset(base: LogPosition): void {
    if (this.termAt(base.index) === base.term) {
      this.compact(base)
      return
    }
    this.#base = base
    this.#termStarts = termStartsFrom(base, [])
    this.#cached = []
    this.#cachedBytes = 0
    this.#last = base
    this.#durable = base.index
    this.#recoveredUpTo = base.index
    this.#configurations = []
  }

  /** Whether an entry in (after, upTo] is or may be a configuration. Unread entries may be. */
  mayHaveConfiguration(after: LogIndex, upTo: LogIndex): boolean {
    return after < Math.min(upTo, this.#recoveredUpTo) || this.hasConfiguration(after, upTo)
  }

  /** Whether an entry in (after, upTo] is known to be a configuration. */
  hasConfiguration(after: LogIndex, upTo: LogIndex): boolean {
    return this.#configurations.some(index => index > after && index <= upTo)
  }

  /** A write of the log up to `position` has completed. Ignored if that entry was replaced meanwhile. */
  markDurable(position: LogPosition): void {
    if (this.termAt(position.index) !== position.term) return
    if (position.index > this.#durable) this.#durable = position.index
  }

  /** At least one entry from `from` on, then more up to `bytesMax`. Null if `from` is only on disk. */
  slice(from: LogIndex, upTo: LogIndex, bytesMax: number): readonly Entry[] | null {
    const first = this.#cached[0]
    if (first === undefined || from < first.index) return null
    const start = from - first.index
    const end = Math.min(upTo - first.index + 1, this.#cached.length)
    let bytes = 0
    let at = start
    for (; at < end; at++) {
      bytes += entryBytes(this.#cached[at] as Entry)
      if (bytes > bytesMax && at > start) break
    }
    return this.#cached.slice(start, at)
  }

  /**
   * Frees memory after entries were applied.
   * @param upTo the last applied entry; `bytesMax` of the entries up to here stay cached
   * @param held entries up to here are on all peers: far fewer of them stay, since objects that live
   * only briefly cost the garbage collector almost nothing
   */
  trim(upTo: LogIndex, held: LogIndex, bytesMax: number): void {
    while ((this.#configurations[0] ?? upTo) < upTo) this.#configurations.shift()
    this.evict(upTo, bytesMax)
    const first = this.#cached[0]
    // If a peer is far behind, each call would free little: not worth copying the array.
    if (first === undefined || held - first.index < this.#cached.length / 2) return
    this.evict(held, bytesMax / REPLICATED_CACHE_DIVISOR)
  }

  /** Removes the oldest entries from memory, none after `upTo`, until at most `bytesMax` are left. */
  evict(upTo: LogIndex, bytesMax: number): void {
    // Half of the cache at a time: removing the front of an array copies the rest.
    if (this.#cachedBytes <= bytesMax * 2) return
    let drop = 0
    while (this.#cachedBytes > bytesMax) {
      const entry = this.#cached[drop]
      if (entry === undefined || entry.index > upTo) break
      this.#cachedBytes -= entryBytes(entry)
      drop++
    }
    if (drop > 0) this.#cached = this.#cached.slice(drop)
  }

  #termStartOf(index: LogIndex): TermStart | null {
    // Almost all calls ask for one of the newest terms; the others use a binary search.
    for (
      let at = this.#termStarts.length - 1;
      at >= Math.max(0, this.#termStarts.length - 4);
      at--
    ) {
      const start = this.#termStarts[at] as TermStart
      if (start.first <= index) return start
    }
    let low = 0
    let high = this.#termStarts.length - 1
    while (low < high) {
      const middle = Math.ceil((low + high) / 2)
      if ((this.#termStarts[middle] as TermStart).first <= index) low = middle
      else high = middle - 1
    }
    const start = this.#termStarts[low]
    return start !== undefined && start.first <= index ? start : null
  }
}
