/**
 * Handles the case that not all keys of the store fit into nginx's shared memory. filler.ts then
 * keeps a partial copy there, with only the keys that clients read (read-keys.ts). This file decides
 * when to try a full copy again, and when to empty the partial copy.
 */
import { randomUUID } from 'node:crypto'
import { PartialCopyKeys } from './read-keys.ts'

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
