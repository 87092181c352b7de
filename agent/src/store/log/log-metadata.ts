import { assert } from '../../lib/pure/assert.ts'
import {
  asLogIndex,
  asTerm,
  type Entry,
  type HardState,
  type LogIndex,
  type LogPosition,
  type SnapshotHeader,
  type Term,
  type TermStart,
  ZERO_POSITION,
} from '../../raft/types.ts'
import type { FrameSummary } from './log-format.ts'
import { type LogBatch, LogCompacted, type LogState, termAt } from './log-store.ts'

/** Where a frame is stored: bytes `at` to `end` of a segment file. */
export interface FrameLocation {
  readonly segment: number
  readonly at: number
  readonly end: number
}

/** A part of a segment file that holds the entries `first` to `last`, perhaps among others. */
export interface EntrySpan extends FrameLocation {
  readonly first: LogIndex
  readonly last: LogIndex
}

/** Where the entries from `first` on are stored. `end` grows while frames are appended. */
interface OffsetPoint {
  readonly first: LogIndex
  readonly segment: number
  readonly at: number
  end: number
}

/** Offsets are kept for each 64 KiB of the log, not for each entry: 16,384 of them for a log of 1 GiB. */
const OFFSET_SPACING_BYTES = 65_536

/**
 * The part of a log that is kept in memory: first and last entry, terms, hard state, and the file
 * offsets of the entries. It is built by adding each frame in order, both at the start
 * (log-recovery.ts) and after each write.
 */
export class LogMetadata {
  #base: LogPosition
  /** last entry before the first frame that was added */
  readonly #start: LogPosition
  #hasKnownStart: boolean
  #last: LogPosition
  #marker: SnapshotHeader | null = null
  #hardState: HardState = { term: asTerm(0), vote: null, commit: asLogIndex(0) }
  /** ascending by index and by term */
  #termStarts: TermStart[] = []
  /** ascending by `first`; a frame that truncates begins a new point */
  #offsets: OffsetPoint[] = []
  #truncated = false
  /** last entry before each segment, ascending: a recovery may begin at a segment if the log still holds that entry */
  #segmentStarts: { readonly segment: number; readonly index: LogIndex }[] = []

  /** @param start last entry before the first frame that will be added */
  constructor(start: LogPosition = ZERO_POSITION) {
    this.#base = start
    this.#last = start
    this.#start = start
    this.#hasKnownStart = start.index === ZERO_POSITION.index
  }

  get base(): LogPosition {
    return this.#base
  }

  /**
   * Whether it is known that the entries before the first frame were compacted, and not lost:
   * either there are none, or a frame records the compaction.
   */
  get hasKnownStart(): boolean {
    return this.#hasKnownStart
  }

  get marker(): SnapshotHeader | null {
    return this.#marker
  }

  get hardState(): HardState {
    return this.#hardState
  }

  get last(): LogPosition {
    return this.#last
  }

  /** A copy that does not change with the log. */
  state(): LogState {
    return {
      base: this.#base,
      last: this.#last,
      termStarts: [...this.#termStarts],
      hardState: this.#hardState,
      marker: this.#marker,
    }
  }

  /**
   * Checks the rules that the next frame must keep.
   * @throws AssertionError naming the broken rule; the metadata are unchanged
   */
  checkFrame(summary: FrameSummary): void {
    const { hardState, truncateFrom, first, count, termStarts } = summary
    const { term, vote, commit } = this.#hardState
    assert(hardState.term >= term, 'the term never decreases')
    assert(
      hardState.term > term || vote === null || hardState.vote === vote,
      'a vote never changes within its term (§5.2)',
    )
    const left = this.#lastAfterTruncation(truncateFrom)
    assert(left.index <= this.#last.index, 'a truncation starts inside the log')
    assert(left.index >= this.#base.index, 'compacted entries are not truncated')
    assert(truncateFrom === null || truncateFrom > commit, 'only uncommitted entries are truncated')
    assert(count === 0 || first === left.index + 1, 'entries follow the end of the log')
    let previous = left.term
    for (const start of termStarts) {
      assert(start.term >= previous, 'terms never decrease along the log')
      previous = start.term
    }
    assert(previous <= hardState.term, 'no entry is from a future term')
    const end = replacesLog(summary) ? summary.base.index : left.index + count
    assert(hardState.commit <= end, 'the commit index never passes the end of the log')
    assert((summary.base?.index ?? 0) <= end, 'the log is compacted inside its bounds')
  }

  /** Adds a frame that has passed `checkFrame` and is durable at `place`. */
  addFrame(summary: FrameSummary, place: FrameLocation): void {
    if (summary.truncateFrom !== null) this.#truncate(summary.truncateFrom)
    this.#hardState = summary.hardState
    if (summary.snapshot !== null) this.#marker = summary.snapshot
    if (summary.base !== null) this.#moveBase(summary.base, summary)
    this.#hardState = withCommitAtLeast(this.#hardState, this.#base)
    if (summary.count === 0) return
    for (const start of summary.termStarts) {
      if (start.term > (this.#termStarts.at(-1)?.term ?? 0)) this.#termStarts.push(start)
    }
    this.#addOffset(summary.first, place)
    this.#last = {
      index: asLogIndex(this.#last.index + summary.count),
      term: summary.termStarts.at(-1)?.term ?? this.#last.term,
    }
  }

  /** The following frames go to this new segment. */
  startSegment(segment: number): void {
    this.#segmentStarts.push({ segment, index: this.#last.index })
  }

  /** The first segment that is still needed. The files before it can be deleted. */
  firstNeededSegment(): number {
    return this.#segmentStarts.findLast(({ index }) => index <= this.#base.index)?.segment ?? 0
  }

  /** Term of an entry, or of the base; null if the log does not have it. */
  termAt(index: LogIndex): Term | null {
    return termAt({ base: this.#base, last: this.#last, termStarts: this.#termStarts }, index)
  }

  /** The file parts that hold the entries `from` to `upTo`, in order. They stay valid when the log grows. */
  spans(from: LogIndex, upTo: LogIndex): EntrySpan[] {
    requireEntries(this, from, upTo)
    let low = 0
    let high = this.#offsets.length
    while (high - low > 1) {
      const middle = (low + high) >>> 1
      if ((this.#offsets[middle]?.first ?? 0) <= from) low = middle
      else high = middle
    }
    const spans: EntrySpan[] = []
    for (let at = low; at < this.#offsets.length; at++) {
      const point = this.#offsets[at]
      if (point === undefined || point.first > upTo) break
      const next = this.#offsets[at + 1]
      spans.push({ ...point, last: next ? asLogIndex(next.first - 1) : this.#last.index })
    }
    return spans
  }

  /** Approximate size of the frames after `index`, in steps of 64 KiB. */
  bytesAfter(index: LogIndex): number {
    let bytes = 0
    for (let at = this.#offsets.length - 1; at >= 0; at--) {
      const point = this.#offsets[at]
      const next = this.#offsets[at + 1]?.first ?? this.#last.index + 1
      if (point === undefined || next - 1 <= index) break
      bytes += point.end - point.at
    }
    return bytes
  }

  #lastAfterTruncation(truncateFrom: LogIndex | null): LogPosition {
    if (truncateFrom === null || truncateFrom === this.#last.index + 1) return this.#last
    const index = asLogIndex(truncateFrom - 1)
    return { index, term: this.termAt(index) ?? ZERO_POSITION.term }
  }

  #truncate(from: LogIndex): void {
    this.#last = this.#lastAfterTruncation(from)
    while ((this.#termStarts.at(-1)?.first ?? 0) >= from) this.#termStarts.pop()
    while ((this.#offsets.at(-1)?.first ?? 0) >= from) this.#offsets.pop()
    this.#segmentStarts = this.#segmentStarts.filter(({ index }) => index < from)
    this.#truncated = true
  }

  #moveBase(base: LogPosition, summary: FrameSummary): void {
    const replacesAll = replacesLog(summary)
    this.#hasKnownStart ||= replacesAll || base.index >= this.#start.index
    if (summary.kind === 'reset') this.#marker = null
    if (replacesAll) {
      this.#last = base
      this.#termStarts = []
      this.#offsets = []
      this.#segmentStarts = this.#segmentStarts.map(({ segment }) => ({
        segment,
        index: ZERO_POSITION.index,
      }))
    } else {
      // During recovery the log may already begin after this base.
      if (base.index <= this.#base.index) return
      this.#dropPrefix(base)
    }
    this.#base = base
  }

  #dropPrefix({ index }: LogPosition): void {
    const first = asLogIndex(index + 1)
    const term = first <= this.#last.index ? this.termAt(first) : null
    const later = this.#termStarts.filter(start => start.first > first)
    this.#termStarts = term === null ? later : [{ first, term }, ...later]
    const keep = this.#offsets.findLastIndex(point => point.first <= first)
    this.#offsets = first > this.#last.index ? [] : this.#offsets.slice(Math.max(keep, 0))
  }

  #addOffset(first: LogIndex, { segment, at, end }: FrameLocation): void {
    const point = this.#offsets.at(-1)
    const fits =
      point?.segment === segment && end - point.at <= OFFSET_SPACING_BYTES && !this.#truncated
    if (point && fits) point.end = end
    else this.#offsets.push({ first, segment, at, end })
    this.#truncated = false
  }
}

/**
 * The frame for a batch.
 * @throws AssertionError if its entries have gaps, or if it would truncate an entry at or below
 * `floor` (rule C2)
 */
export function batchFrame({ hardState, truncateFrom, entries, floor }: LogBatch): FrameSummary {
  assert(truncateFrom === null || truncateFrom > floor, 'no truncation at or below the floor')
  const termStarts: TermStart[] = []
  let previous: Entry | null = null
  for (const entry of entries) {
    if (previous !== null) assert(entry.index === previous.index + 1, 'entries have no gaps')
    if (entry.term !== previous?.term) termStarts.push({ first: entry.index, term: entry.term })
    previous = entry
  }
  const first = entries[0]?.index ?? ZERO_POSITION.index
  return {
    ...emptyFrame('batch', hardState),
    truncateFrom,
    first,
    count: entries.length,
    termStarts,
  }
}

/** A frame without entries. */
export function emptyFrame(kind: FrameSummary['kind'], hardState: HardState): FrameSummary {
  return {
    kind,
    hardState,
    truncateFrom: null,
    first: ZERO_POSITION.index,
    count: 0,
    termStarts: [],
    base: null,
    snapshot: null,
    keepsSuffix: false,
  }
}

/**
 * The frame that records a compaction up to `base`; null if these entries were compacted already.
 * @throws AssertionError if the log does not hold this entry
 */
export function compactionFrame(log: LogMetadata, base: LogPosition): FrameSummary | null {
  if (base.index <= log.base.index) return null
  assert(log.termAt(base.index) === base.term, 'the log is compacted at one of its own entries')
  // Compaction could delete the segment with the install marker.
  assert(log.marker === null, 'the log is not compacted while a snapshot is being installed')
  return { ...emptyFrame('compacted', withCommitAtLeast(log.hardState, base)), base }
}

/**
 * The frame that records the begin of a snapshot installation; null if it is recorded already.
 * @throws AssertionError if another one is under way, or if committed entries would be lost
 */
export function installStartFrame(log: LogMetadata, snapshot: SnapshotHeader): FrameSummary | null {
  const { marker, hardState } = log
  if (marker !== null) {
    assert(isSameInstall(marker, snapshot), 'one snapshot is installed at a time')
    return null
  }
  const { index, term } = snapshot.position
  const isHeld = log.termAt(index) === term
  assert(isHeld || index > hardState.commit, 'an install removes no committed entry')
  return { ...emptyFrame('marked', hardState), snapshot }
}

/**
 * The frame that ends a snapshot installation: the log begins at the snapshot.
 * @throws AssertionError if this installation has not begun
 */
export function installEndFrame(log: LogMetadata, header: SnapshotHeader): FrameSummary {
  const { marker } = log
  const same = marker !== null && isSameInstall(marker, header)
  assert(same, 'an install ends only after it has begun')
  const base = header.position
  const keepsSuffix = log.termAt(base.index) === base.term
  return { ...emptyFrame('reset', withCommitAtLeast(log.hardState, base)), base, keepsSuffix }
}

/** @throws LogCompacted if the first entry was compacted | AssertionError if the others are not in the log */
export function requireEntries(
  { base, last }: { readonly base: LogPosition; readonly last: LogPosition },
  from: LogIndex,
  upTo: LogIndex,
): void {
  assert(from >= 1 && from <= upTo && upTo <= last.index, 'only entries of the log are read')
  if (from > base.index) return
  throw new LogCompacted(`entry ${from} was compacted; the log begins after entry ${base.index}`)
}

/** Whether the frame removes all entries. */
function replacesLog(
  summary: FrameSummary,
): summary is FrameSummary & { readonly base: LogPosition } {
  return summary.kind === 'reset' && !summary.keepsSuffix
}

/** The entries up to a base are committed, even if no frame has said so. */
function withCommitAtLeast(hardState: HardState, base: LogPosition): HardState {
  return hardState.commit >= base.index ? hardState : { ...hardState, commit: base.index }
}

function isSameInstall(one: SnapshotHeader, other: SnapshotHeader): boolean {
  return one.id === other.id && one.position.index === other.position.index
}
