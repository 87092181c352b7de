/**
 * The time of a database state machine's commands and timers. It is the cluster's time, unless a clock that was ahead has left a later
 * time in the data. The machine's time never falls, so it then stands still until the cluster's time has caught up.
 *
 * Timers would not become due meanwhile. So while one waits, the machine's time goes on, a little slower than real time.
 */

/** The speed of a time that is ahead, while timers wait. */
const SLOW_RATE = 0.9

interface TimeSources {
  /** The time of the last stored command, in Unix ms. */
  storedMs(): number
  /** The cluster's time, in Unix ms. */
  clusterMs(): number
  monotonicMs(): number
}

export class MachineClock {
  readonly #sources: TimeSources
  #hasTimers = false
  /** A stored time, plus what has passed since at `SLOW_RATE`. */
  #slowMs = 0
  /** The monotonic time at which `#slowMs` was right. */
  #advancedAt = 0

  constructor(sources: TimeSources) {
    this.#sources = sources
  }

  /** Returns the machine's unix time in whole milliseconds. */
  ms(): number {
    this.#advance()
    return Math.max(Math.floor(this.#slowMs), this.#sources.clusterMs())
  }

  setHasTimers(hasTimers: boolean): void {
    this.#advance()
    this.#hasTimers = hasTimers
  }

  #advance(): void {
    const now = this.#sources.monotonicMs()
    const passedMs = this.#hasTimers ? SLOW_RATE * (now - this.#advancedAt) : 0
    this.#slowMs = Math.max(this.#slowMs + passedMs, this.#sources.storedMs())
    this.#advancedAt = now
  }
}
