import type { EntryChanges, WatchTarget } from '../../api/kv/change.ts'
import { keyValueBytes, type Lifetime } from '../../api/kv/command.ts'
import type { KeptFields } from '../../api/kv/row.ts'
import { entryChangesBytesMax, fastSetChangeBytesMax } from './change-codec.ts'
import { ChangeSegment } from './change-segment.ts'
import { ChangeListeners, type Listener } from './listeners.ts'
import { VersionedPrefixes } from './versions/prefixes.ts'

/** Size of the changes that are kept, counted by `sizeOf`. */
const KEPT_BYTES_MAX = 16 * 1024 * 1024
/** What an entry, a change and a lifetime count besides key and value. */
const OVERHEAD_BYTES = 128
/** The newest segments stay decoded, because most readers read the same newest entries. */
const DECODED_SEGMENTS = 2

export interface RecentChanges {
  /** `entries` contain every change after this index */
  readonly since: number
  readonly entries: Iterable<EntryChanges>
}

export interface EncodedRecentChanges {
  /** `pieces` contain every change after this index */
  readonly since: number
  /** in order; each contains the changes up to the entry `upto` */
  readonly pieces: readonly { readonly upto: number; readonly body: Uint8Array }[]
}

/**
 * The newest changes that were applied on this node, in log order. Watchers, blocking queries, the
 * expiry of keys and the copy in nginx's memory follow it.
 *
 *     KvEngine ── add, addFastSet ──▶ segments ── publish, after the batch ──▶ listeners
 *                                        ▲                                        │
 *                                        └───────── read(after, limit) ◀──────────┘
 *
 * A reader passes the index that it has read up to. So a slow reader holds back nobody: if the
 * changes that it needs were dropped meanwhile, it gets null, and has to read the keys again.
 * Changes are kept encoded and decoded on demand.
 */
export class ChangeFeed {
  /** As of the last applied entry. */
  readonly versionedPrefixes: VersionedPrefixes = new VersionedPrefixes()
  readonly #bytesMax: number
  readonly #listeners = new ChangeListeners()
  readonly #batchListeners = new Set<() => void>()
  /** oldest first, none of them empty */
  #segments: ChangeSegment[] = []
  #keptBytes = 0
  #since = 0
  #appliedIndex = 0
  #reservedKeysVersion = 0
  #machineDataVersion = 0
  #logTimeMs = 0
  #publishedBytes = 0
  #deletions = 0
  #resets = 0
  /** index of the first entry that was added but not published yet; 0 if there is none */
  #firstUnpublished = 0

  constructor(bytesMax: number = KEPT_BYTES_MAX) {
    this.#bytesMax = bytesMax
  }

  /** Every change after this index can still be read. */
  get since(): number {
    return this.#since
  }

  /** Index of the last applied entry, whether it changed anything or not. */
  get appliedIndex(): number {
    return this.#appliedIndex
  }

  /** Increases whenever a key below `MACHINE_DATA` may have changed. */
  get machineDataVersion(): number {
    return this.#machineDataVersion
  }

  /** Increases whenever another reserved key may have changed. */
  get reservedKeysVersion(): number {
    return this.#reservedKeysVersion
  }

  /**
   * The log's time at the last entry applied since the start, Unix ms; 0 before the first one.
   * Never falls.
   */
  get logTimeMs(): number {
    return this.#logTimeMs
  }

  /** Size of all changes added since the start, including dropped ones. */
  get publishedBytes(): number {
    return this.#publishedBytes
  }

  /** Number of keys that were deleted since the start. A restore counts as one. */
  get deletions(): number {
    return this.#deletions
  }

  /** How often the state machine was opened or restored. */
  get resets(): number {
    return this.#resets
  }

  /** Size of the kept changes as they are encoded. */
  get encodedBytes(): number {
    return this.#segments.reduce((sum, { length }) => sum + length, 0)
  }

  get listenerCount(): number {
    return this.#listeners.size
  }

  /**
   * The state machine was opened or restored: replaces all changes, and calls every listener.
   * @param appliedIndex of the new state
   * @param recent the changes that led to it, as far as they are known
   */
  reset(appliedIndex: number, recent: RecentChanges = { since: appliedIndex, entries: [] }): void {
    const before = this.#appliedIndex
    this.#reservedKeysVersion += 1
    this.#machineDataVersion += 1
    this.#deletions += 1
    this.#resets += 1
    this.#segments = []
    this.#keptBytes = 0
    for (const entry of recent.entries) this.#append(entry)
    this.#since = recent.since
    this.#appliedIndex = appliedIndex
    this.#dropOldest()
    this.#firstUnpublished = 0
    this.#listeners.notifyAll(before + 1)
    for (const listener of this.#batchListeners) listener()
  }

  /** Adds the changes of one entry. Readers see them after `publish`. */
  add(entry: EntryChanges): void {
    this.#append(entry)
    this.#listeners.markEntry(entry)
    for (const { value } of entry.changes) if (value === null) this.#deletions += 1
  }

  /**
   * Adds a fast-path set.
   * @param kept fields of the row that the command left as they were
   * @param keyText the key as text, one character per byte
   * @returns the segment, at whose end is a copy of the command
   */
  addFastSet(index: number, command: Uint8Array, kept: KeptFields, keyText: string): ChangeSegment {
    const segment = this.#segmentFor(fastSetChangeBytesMax(command, kept))
    const size = 2 * OVERHEAD_BYTES + keyValueBytes(command)
    segment.addFastSet(index, command, kept, size)
    this.#count(index, size)
    this.#listeners.markKey(keyText)
    return segment
  }

  /** Publishes the changes of a batch, and calls each listener that any of them concerns once. */
  publish(appliedIndex: number): void {
    const before = this.#appliedIndex
    this.#appliedIndex = Math.max(before, appliedIndex)
    if (this.#firstUnpublished !== 0) {
      const first = this.#firstUnpublished
      this.#firstUnpublished = 0
      this.#dropOldest()
      this.#listeners.notifyMarked(first)
    }
    if (this.#appliedIndex > before) for (const listener of this.#batchListeners) listener()
  }

  /** Records what a batch did besides the published changes. Call it before `publish`. */
  noteBatch({
    reservedKeysChanged,
    machineDataChanged = false,
    logTimeMs,
  }: {
    readonly reservedKeysChanged: boolean
    readonly machineDataChanged?: boolean
    readonly logTimeMs: number
  }): void {
    if (reservedKeysChanged) this.#reservedKeysVersion += 1
    if (machineDataChanged) this.#machineDataVersion += 1
    this.#logTimeMs = Math.max(this.#logTimeMs, logTimeMs)
  }

  /**
   * Returns at most `limit` entries after the index `after`, oldest first; null if some of them
   * were dropped.
   */
  read(after: number, limit: number): readonly EntryChanges[] | null {
    if (after < this.#since) return null
    const entries: EntryChanges[] = []
    for (const [at, segment] of this.#segmentsAfter(after)) {
      for (let slot = segment.slotAfter(after); slot < segment.endSlot; slot++) {
        if (entries.length === limit || segment.indexAt(slot) > this.#appliedIndex) return entries
        entries.push(segment.read(slot))
      }
      if (at < this.#segments.length - DECODED_SEGMENTS) segment.dropDecoded()
    }
    return entries
  }

  /**
   * Returns the lifetimes that were begun or renewed after the index `after`; null if some of them
   * were dropped.
   */
  readLifetimes(after: number): Lifetime[] | null {
    if (after < this.#since) return null
    const lifetimes: Lifetime[] = []
    for (const [, segment] of this.#segmentsAfter(after)) {
      for (const entry of segment.expiringAfter(after)) {
        if (entry.index <= this.#appliedIndex) lifetimes.push(...entry.lifetimes)
      }
    }
    return lifetimes
  }

  /**
   * Returns the changes after the index `after`, encoded. If they exceed `bytesMax`, only the
   * newest ones.
   */
  encodeNewest(after: number, bytesMax: number): EncodedRecentChanges {
    const pieces: { upto: number; body: Uint8Array }[] = []
    let bytes = 0
    for (let at = this.#segments.length - 1; at >= 0; at--) {
      const segment = this.#segments[at] as ChangeSegment
      const firstSlot = segment.slotAfter(after)
      let slot = segment.endSlot
      while (slot > firstSlot && bytes + segment.sizeAt(slot - 1) <= bytesMax) {
        slot -= 1
        bytes += segment.sizeAt(slot)
      }
      if (slot < segment.endSlot) {
        const body = segment.buffer.subarray(segment.byteOffsetOf(slot), segment.length)
        pieces.unshift({ upto: segment.lastIndex, body })
      }
      if (slot > firstSlot) return { since: segment.indexAt(slot - 1), pieces }
      if (firstSlot > segment.firstSlot) break
    }
    return { since: Math.max(after, this.#since), pieces }
  }

  /**
   * Calls `listener` when a batch has changed `target`, in the same tick of the event loop. It must
   * be fast and must not throw.
   * @returns a function that removes the listener
   */
  listen(target: WatchTarget, listener: Listener): () => void {
    return this.#listeners.add(target, listener)
  }

  /**
   * Calls `listener` after every applied batch, even if it changed nothing. The same rules apply as
   * for `listen`.
   * @returns a function that removes the listener
   */
  onBatch(listener: () => void): () => void {
    this.#batchListeners.add(listener)
    return () => this.#batchListeners.delete(listener)
  }

  #append(entry: EntryChanges): void {
    const size = sizeOf(entry)
    this.#segmentFor(entryChangesBytesMax(entry)).add(entry, size)
    this.#count(entry.index, size)
  }

  #count(index: number, size: number): void {
    this.#keptBytes += size
    this.#publishedBytes += size
    if (this.#firstUnpublished === 0) this.#firstUnpublished = index
  }

  /** Returns a segment with space for `bytes`. */
  #segmentFor(bytes: number): ChangeSegment {
    const newest = this.#segments.at(-1)
    if (newest?.hasSpaceFor(bytes)) return newest
    this.#segments.at(-DECODED_SEGMENTS)?.dropDecoded()
    const segment = new ChangeSegment(bytes)
    this.#segments.push(segment)
    return segment
  }

  /**
   * Returns the segments that can have entries after `index`, oldest first, with their positions in
   * `#segments`.
   */
  *#segmentsAfter(index: number): Iterable<readonly [number, ChangeSegment]> {
    const segments = this.#segments
    let from = segments.length
    while (from > 0 && (segments[from - 1] as ChangeSegment).lastIndex > index) from -= 1
    for (let at = from; at < segments.length; at++) yield [at, segments[at] as ChangeSegment]
  }

  #dropOldest(): void {
    while (this.#keptBytes > this.#bytesMax) {
      const oldest = this.#segments[0] as ChangeSegment
      this.#since = oldest.indexAt(oldest.firstSlot)
      this.#keptBytes -= oldest.dropOldest()
      if (oldest.firstSlot === oldest.endSlot) this.#segments.shift()
    }
  }
}

/** Estimated size in memory. */
function sizeOf({ changes, lifetimes }: EntryChanges): number {
  let bytes = OVERHEAD_BYTES * (1 + lifetimes.length)
  for (const { key, value } of changes) bytes += OVERHEAD_BYTES + key.length + (value?.length ?? 0)
  return bytes
}
