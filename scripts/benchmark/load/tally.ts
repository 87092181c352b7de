/** Hands out the keys of a run to its load loops and records the results. */

/**
 * Visits the keys out of order. A prime that does not divide the number of keys reaches all of
 * them.
 */
const STRIDE = 7919

/** Returned by `next` if no request is due. */
export const NO_KEY = -1

/** A load loop that waits until a request is due. */
export interface Waiting {
  wake(): void
}

/**
 * Shared by all load loops of a run.
 *
 * Closed loop (default): a loop takes the next key as soon as it has a response.
 *
 * Open loop (after `pace`): requests are due at a fixed rate, whether or not earlier ones are
 * answered. Latency counts from the time at which a request was due.
 */
export class Tally {
  readonly #keys: number
  readonly #stride: number
  #left: number
  #at = 0
  #inFlight = 0
  #measuring = false
  #latenciesMs = new Float64Array(1 << 16)
  #operations = 0
  #gapMs = 0
  #longestWaitMs = 0
  #lastMs = 0
  #errors = 0
  #firstError: string | null = null
  #onIdle: (() => void) | null = null
  #pace: { readonly startMs: number; readonly intervalMs: number; taken: number } | null = null
  #timer: NodeJS.Timeout | null = null
  readonly #waiting = new Set<Waiting>()

  /** Start time of the request that `next` returned last, for its latency. */
  startedAtMs = 0

  /**
   * @param operationsMax number of requests before `next` returns `NO_KEY` for good; `Infinity` for
   * no limit
   */
  constructor(keys: number, operationsMax: number) {
    this.#keys = keys
    // Stores are filled in order, which takes a fraction of the time.
    this.#stride = keys % STRIDE === 0 || operationsMax === keys ? 1 : STRIDE
    this.#left = operationsMax
  }

  get operations(): number {
    return this.#operations
  }

  /** Longest time without a response between `measure` and `stop`. */
  get gapMs(): number {
    return this.#gapMs
  }

  get longestWaitMs(): number {
    return this.#longestWaitMs
  }

  get inFlight(): number {
    return this.#inFlight
  }

  get errors(): number {
    return this.#errors
  }

  get firstError(): string | null {
    return this.#firstError
  }

  /** Switches to an open loop with this rate. */
  pace(ratePerSecond: number): void {
    const intervalMs = 1_000 / ratePerSecond
    this.#pace = { startMs: performance.now(), intervalMs, taken: 0 }
    this.#timer = setInterval(() => this.#wakeWaiting(), 1)
  }

  /** Calls `loop.wake` when a request is due. In a closed loop it is never called. */
  park(loop: Waiting): void {
    if (this.#pace !== null) this.#waiting.add(loop)
  }

  /** Starts the measured time. */
  measure(): void {
    this.#measuring = true
    this.#lastMs = performance.now()
  }

  /** Ends the measured time. `next` returns `NO_KEY` from now on. */
  stop(): void {
    this.#closeGap(performance.now())
    this.#measuring = false
    this.#left = 0
    if (this.#timer !== null) clearInterval(this.#timer)
    this.#settleIdle()
  }

  /** Index of the next key, or `NO_KEY`. */
  next(): number {
    if (this.#left <= 0 || !this.#takeTime()) return NO_KEY
    this.#left -= 1
    this.#inFlight += 1
    this.#at = (this.#at + this.#stride) % this.#keys
    return this.#at
  }

  succeeded(startedAtMs: number): void {
    this.#inFlight -= 1
    const now = performance.now()
    this.#longestWaitMs = Math.max(this.#longestWaitMs, now - startedAtMs)
    if (this.#measuring) {
      if (this.#operations === this.#latenciesMs.length) this.#grow()
      this.#latenciesMs[this.#operations] = now - startedAtMs
      this.#operations += 1
      this.#closeGap(now)
    }
    this.#settleIdle()
  }

  failed(reason: string): void {
    this.#inFlight -= 1
    this.#errors += 1
    this.#firstError ??= reason
    this.#settleIdle()
  }

  /** Counts an error that belongs to no request, such as a refused connection. */
  complain(reason: string): void {
    this.#errors += 1
    this.#firstError ??= reason
  }

  /** Resolves when no request is open and none will follow. */
  idle(): Promise<void> {
    return new Promise(resolve => {
      this.#onIdle = resolve
      this.#settleIdle()
    })
  }

  /** Measured latencies in ascending order. */
  sortedLatenciesMs(): Float64Array {
    return this.#latenciesMs.slice(0, this.#operations).sort()
  }

  /** @returns false if no request is due yet */
  #takeTime(): boolean {
    const now = performance.now()
    this.startedAtMs = now
    const pace = this.#pace
    if (pace === null) return true
    const dueAtMs = pace.startMs + pace.taken * pace.intervalMs
    if (dueAtMs > now) return false
    pace.taken += 1
    this.startedAtMs = dueAtMs
    return true
  }

  #wakeWaiting(): void {
    const pace = this.#pace
    if (pace === null) return
    for (const loop of this.#waiting) {
      if (pace.startMs + pace.taken * pace.intervalMs > performance.now()) return
      this.#waiting.delete(loop)
      loop.wake()
    }
  }

  #closeGap(now: number): void {
    this.#gapMs = Math.max(this.#gapMs, now - this.#lastMs)
    this.#lastMs = now
  }

  #settleIdle(): void {
    if (this.#left <= 0 && this.#inFlight === 0) this.#onIdle?.()
  }

  #grow(): void {
    const larger = new Float64Array(this.#latenciesMs.length * 2)
    larger.set(this.#latenciesMs)
    this.#latenciesMs = larger
  }
}

/** @param sorted ascending; the result is NaN if it is empty */
export function percentile(sorted: Float64Array, fraction: number): number {
  const at = Math.min(sorted.length - 1, Math.floor(sorted.length * fraction))
  return sorted[at] ?? Number.NaN
}
