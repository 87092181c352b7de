/**
 * Handles the case that not all keys of the store fit into nginx's shared memory. filler.ts then
 * keeps a partial copy there, with only the keys that clients read (`ReadKeys`). This file decides
 * when to try a full copy again, and when to empty the partial copy.
 */

import { randomUUID } from 'node:crypto'
import { latin1 } from '../../lib/os/buffers.ts'
import type { KeyedRow } from '../../store/api/kv/row.ts'
import type { CacheSource, EntryChange, KeyChange } from './source.ts'

// Chooses the keys for a partial copy of the store in nginx's shared memory. If not all keys fit,
// filler.ts sends only the keys that clients have read, and their changes.
// A key is "wanted" once nginx has passed a read of it to the agent, and "held" once a batch (one
// request that updates nginx's copy) includes its row, that is, its value and metadata. A key that
// changes too often is "leaving": its row is deleted from nginx, and the key is forgotten when
// nginx has confirmed the deletion.

const KEYS_MAX = 50_000
/**
 * The largest value that is copied. For larger values, sending each change to nginx would cost the
 * agent more than answering the reads itself.
 */
const VALUE_BYTES_MAX = 16 * 1024
/** The maximum number of keys that one batch adds. */
const WANTED_MAX = 1_000
/**
 * A key leaves the copy after this many changes, and comes back with its next read. nginx does not
 * report the reads that it answers, so the agent cannot tell whether a key is still in use. Without
 * this limit, it would send all changes of a key that was read only once.
 */
const CHANGES_MAX = 3

export class PartialCopyKeys {
  /** Keys whose rows nginx may have, with the number of changes that were sent. */
  readonly #held = new Map<string, number>()
  /**
   * The leaving keys, each with the log index at which its row is deleted. A key also stays in `#held` until nginx has
   * confirmed that index, because the batch with the deletion may fail.
   */
  readonly #leaving = new Map<string, number>()
  /**
   * The last log index that `filter` has seen. After a failed batch, `filter` gets the same entries again. Their
   * changes must not be counted twice: the failed batch may still reach nginx, so the new batch must contain the same
   * rows.
   */
  #filteredUpTo = 0
  /**
   * The log index at which a key was last forgotten. If nginx's copy is older than this, it may
   * still have that key's row, which would never be updated.
   */
  #forgottenAt = 0
  /**
   * The wanted keys. Like the other maps of this class, it is indexed by the key's bytes as Latin-1
   * text.
   */
  #wanted = new Map<string, Uint8Array>()

  get isEmpty(): boolean {
    return this.#held.size === 0 && this.#wanted.size === 0
  }

  get isFull(): boolean {
    return this.#held.size >= KEYS_MAX
  }

  /**
   * Marks a key as wanted, after nginx has passed a read of it to the agent.
   * @returns whether the next batch will include the row
   */
  want({ key, value }: Pick<KeyedRow, 'key' | 'value'>): boolean {
    if (value.length > VALUE_BYTES_MAX || this.#wanted.size >= WANTED_MAX) return false
    const name = latin1(key)
    if (this.isFull && !this.#held.has(name)) return false
    this.#wanted.set(name, Uint8Array.from(key))
    return true
  }

  /**
   * Turns all wanted keys into held keys, whose changes are sent from now on. Returns their current
   * rows.
   */
  async admit(source: Pick<CacheSource, 'row'>): Promise<KeyChange[]> {
    const wanted = this.#wanted
    this.#wanted = new Map()
    for (const name of wanted.keys()) {
      this.#held.set(name, 0)
      this.#leaving.delete(name)
    }
    const rows = await Promise.all([...wanted.values()].map(key => source.row(key)))
    return rows.flatMap(row => (row === null ? [] : deletedIfLarge({ ...row, row })))
  }

  /**
   * Notes that nginx's copy is the state after this log entry, and forgets the keys that have left.
   * @returns false if a delayed batch has set nginx's copy back to before `#forgottenAt`. The copy
   * must then be started again
   */
  onConfirmed(index: number): boolean {
    if (index < this.#forgottenAt) return false
    for (const [name, deletedAt] of this.#leaving) {
      if (deletedAt > index) continue
      this.#leaving.delete(name)
      this.#held.delete(name)
      this.#forgottenAt = index
    }
    return true
  }

  /** Returns only the changes of keys that nginx may have. */
  filter(entries: readonly EntryChange[]): EntryChange[] {
    const kept: EntryChange[] = []
    for (const { index, changes } of entries) {
      const held = changes.filter(({ key }) => this.#held.has(latin1(key)))
      if (held.length > 0)
        kept.push({ index, changes: held.map(change => this.#countChange(change, index)) })
    }
    this.#filteredUpTo = Math.max(this.#filteredUpTo, entries.at(-1)?.index ?? 0)
    return kept
  }

  /**
   * Counts a change of a held key. Returns the change, or a deletion if the key has changed too
   * often.
   */
  #countChange(change: KeyChange, index: number): KeyChange {
    const name = latin1(change.key)
    if (this.#leaving.has(name)) return deletionOf(change)
    if (index <= this.#filteredUpTo) return deletedIfLarge(change)
    const sent = this.#held.get(name) ?? 0
    if (sent < CHANGES_MAX) {
      this.#held.set(name, sent + 1)
      return deletedIfLarge(change)
    }
    this.#leaving.set(name, index)
    return deletionOf(change)
  }
}

/** Turns the change into a deletion if its value is too large for the copy. */
function deletedIfLarge(change: KeyChange): KeyChange {
  const isLarge = (change.value?.length ?? 0) > VALUE_BYTES_MAX
  return isLarge ? deletionOf(change) : change
}

function deletionOf({ key }: KeyChange): KeyChange {
  return { key, value: null, row: null }
}

/** The minimum time until a full copy is tried again, unless nginx's memory has grown. */
const RETRY_MS = 30_000
/**
 * A full copy is retried after this time even if no key was deleted. Values may have become
 * smaller, and the agent does not track their sizes.
 */
const RETRY_ANYWAY_MS = 3_600_000
/**
 * A partial copy that has reached its limit of keys is emptied after this time. Otherwise keys that were read only once
 * would occupy the copy for ever, and no new key could be added.
 */
const RENEW_MS = 600_000

/** The values that decide whether to try another full copy into nginx's memory. */
export interface MemoryState {
  /** The current time in monotonic ms. */
  readonly now: number
  /** The number of keys that were deleted since the agent started. */
  readonly deletions: number
  /** The size of nginx's shared memory in bytes. */
  readonly capacity: number
}

/**
 * The state of the partial copy. The filler creates an instance when the keys do not fit, and discards it when it next
 * attempts a full copy.
 */
export class Overflow {
  keys: PartialCopyKeys = new PartialCopyKeys()
  /**
   * The id of the partial copy. It is random, so that the filler never mistakes an earlier copy in
   * nginx for this one.
   */
  epoch = ''
  readonly #atOverflow: MemoryState
  readonly #retryMs: number
  readonly #wasEmpty: boolean
  #renewedAt: number

  /**
   * @param wasEmpty whether the keys overflowed a memory that had just been emptied. If not, the
   * cause may be mere fragmentation, and a new full copy may well fit
   */
  constructor(atOverflow: MemoryState, wasEmpty: boolean, retryMs: number = RETRY_MS) {
    this.#atOverflow = atOverflow
    this.#wasEmpty = wasEmpty
    this.#retryMs = retryMs
    this.#renewedAt = atOverflow.now
  }

  /**
   * Whether a full copy is worth another try. A full copy takes seconds of CPU time. So it is tried
   * soon only if the memory has grown, keys were deleted, or the memory may have been fragmented.
   */
  mayFit({ now, deletions, capacity }: MemoryState): boolean {
    const atOverflow = this.#atOverflow
    if (capacity > atOverflow.capacity) return true
    const isLikelyToFit = !this.#wasEmpty || deletions > atOverflow.deletions
    return now - atOverflow.now >= (isLikelyToFit ? this.#retryMs : RETRY_ANYWAY_MS)
  }

  /** Returns true if the partial copy should be emptied, to make room for other keys. */
  isOutdated(now: number): boolean {
    return this.keys.isFull && now - this.#renewedAt >= RENEW_MS
  }

  /** Forgets the keys, because nginx's copy is about to be emptied. */
  renew(now: number): void {
    this.keys = new PartialCopyKeys()
    this.epoch = randomUUID()
    this.#renewedAt = now
  }
}
