/** What an edge does when it cannot go on with the log: wait, try again, or get past the place with a snapshot. */
import type { Clock } from '../../../lib/os/clock.ts'
import type { Stuck } from './intake.ts'

/** Pauses before an edge that is stuck tries again. They double. */
const RETRY_MS = { first: 1_000, most: 300_000 }
/** After this long without being stuck, the pauses begin anew. */
const FORGET_MS = 600_000
/** After so many failures at the same place, the edge asks for a snapshot. */
const FAILURES_MAX = 2

export class Setbacks {
  readonly #clock: Clock
  #stuck: Stuck | null = null
  #stuckAt = Number.NEGATIVE_INFINITY
  #pauseMs = 0
  /** Null: it is not stuck, or is trying again now. */
  #retryAt: number | null = null
  /** since the last progress */
  #failures = 0

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /** Until the next progress. */
  get stuck(): Stuck | null {
    return this.#stuck
  }

  get isWaiting(): boolean {
    return this.#retryAt !== null
  }

  get isRetryDue(): boolean {
    return this.#retryAt !== null && this.#retryAt <= this.#clock.now()
  }

  onStuck(stuck: Stuck): void {
    const now = this.#clock.now()
    const doubled = now - this.#stuckAt < FORGET_MS ? this.#pauseMs * 2 : RETRY_MS.first
    this.#pauseMs = Math.min(RETRY_MS.most, doubled)
    this.#retryAt = stuck.kind === 'too-new' ? Number.POSITIVE_INFINITY : now + this.#pauseMs
    this.#stuckAt = now
    // Only a snapshot ends a divergence, also if the first one could not be stored.
    if (this.#stuck?.kind !== 'diverged' || stuck.kind === 'too-new') this.#stuck = stuck
    if (stuck.kind === 'failed') this.#failures++
  }

  /** A parent may keep batches of a voter that was removed since. Its snapshots are signed later. */
  onNotBelieved(): void {
    this.#failures++
  }

  /** A batch or a snapshot was taken. @returns whether the edge was stuck */
  onProgress(): boolean {
    const wasStuck = this.#stuck !== null
    this.#stuck = null
    this.#failures = 0
    return wasStuck
  }

  /** What to ask the parent for now. Null: nothing. @param offered the index that the parent claims */
  plan(applied: number, offered: number): { readonly snapshotAt: number | null } | null {
    if (this.isWaiting && !this.isRetryDue) return null
    this.#retryAt = null
    if (this.#stuck?.kind === 'diverged') return { snapshotAt: applied }
    if (this.#failures < FAILURES_MAX) return { snapshotAt: null }
    // The next attempt takes the log again: it may be the snapshot that fails, on a full disk.
    this.#failures = 0
    if (this.#stuck?.kind === 'failed') return { snapshotAt: applied + 1 }
    return { snapshotAt: offered > applied ? offered : null }
  }
}
