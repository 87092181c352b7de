import { randomUUID } from 'node:crypto'
import { ReadKeys } from './read-keys.ts'

const RETRY_MS = 30_000
/** Values may have shrunk, which nothing counts. */
const RETRY_ANYWAY_MS = 3_600_000
/** Keys that were read once would otherwise keep others out for ever. */
const RENEW_MS = 600_000

/** What decides whether all keys fit into nginx's memory. */
export interface Room {
  /** monotonic ms */
  readonly now: number
  readonly deletions: number
  readonly capacity: number
}

/** The keys did not fit into nginx's memory. Says what it holds instead, and when to try all keys again. */
export class Overflow {
  keys: ReadKeys = new ReadKeys()
  /** Of the partial copy: no other one has the same keys. */
  epoch = ''
  readonly #then: Room
  readonly #retryMs: number
  readonly #wasEmpty: boolean
  #renewedAt: number

  /** @param wasEmpty the memory was empty before. Otherwise it may only have been fragmented */
  constructor(then: Room, wasEmpty: boolean, retryMs: number = RETRY_MS) {
    this.#then = then
    this.#wasEmpty = wasEmpty
    this.#retryMs = retryMs
    this.#renewedAt = then.now
  }

  /** A full copy takes seconds of CPU time, so it is tried only if something has changed. */
  mayFit({ now, deletions, capacity }: Room): boolean {
    const then = this.#then
    if (capacity > then.capacity) return true
    const isLikely = !this.#wasEmpty || deletions > then.deletions
    return now - then.now >= (isLikely ? this.#retryMs : RETRY_ANYWAY_MS)
  }

  isOutdated(now: number): boolean {
    return this.keys.isFull && now - this.#renewedAt >= RENEW_MS
  }

  /** nginx's copy is about to be emptied. */
  renew(now: number): void {
    this.keys = new ReadKeys()
    this.epoch = randomUUID()
    this.#renewedAt = now
  }
}
