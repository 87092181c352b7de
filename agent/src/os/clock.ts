/** Stops a timer. Does nothing if the timer has fired. */
export type Cancel = () => void

/** Clocks and timers as an interface, so that tests can control the time. */
export interface Clock {
  /** Milliseconds since an arbitrary start. Monotonic. */
  now(): number
  /** Unix time in milliseconds. It may jump, so safety must not depend on it. */
  wallMs(): number
  /** Calls `callback` every `ms` milliseconds. An interval of 100 ms or more may last 20 ms longer. */
  every(ms: number, callback: () => void): Cancel
  /** Calls `callback` once, after `ms` milliseconds. */
  after(ms: number, callback: () => void): Cancel
  /** Calls `callback` once, after pending I/O was handled and before the next timer (`setImmediate`). */
  immediate(callback: () => void): void
}

/** An interval up to this long, such as Raft's tick, also runs the slow ones that are due. */
const FAST_MS_MAX = 20
const SLOW_MS_MIN = 100

interface SlowInterval {
  readonly ms: number
  readonly run: () => void
  dueAt: number
  /** only while there is no fast interval */
  timer: NodeJS.Timeout | undefined
}

/**
 * The clocks of the operating system and Node's timers. Waking the process costs more than most of its periodic tasks,
 * so slow intervals have no timers of their own while a fast one runs.
 */
export class SystemClock implements Clock {
  readonly #fast = new Set<NodeJS.Timeout>()
  readonly #slow = new Set<SlowInterval>()

  now(): number {
    return performance.now()
  }

  wallMs(): number {
    return Date.now()
  }

  every(ms: number, callback: () => void): Cancel {
    if (ms <= FAST_MS_MAX) return this.#everyFast(ms, callback)
    if (ms >= SLOW_MS_MIN) return this.#everySlow(ms, callback)
    const timer = setInterval(callback, ms)
    return () => clearInterval(timer)
  }

  after(ms: number, callback: () => void): Cancel {
    const timer = setTimeout(callback, ms)
    return () => clearTimeout(timer)
  }

  immediate(callback: () => void): void {
    setImmediate(callback)
  }

  #everyFast(ms: number, callback: () => void): Cancel {
    const timer = setInterval(() => {
      callback()
      const now = this.now()
      for (const slow of this.#slow) if (slow.dueAt <= now) slow.run()
    }, ms)
    this.#fast.add(timer)
    for (const slow of this.#slow) this.#setTimer(slow)
    return () => {
      clearInterval(timer)
      if (this.#fast.delete(timer)) for (const slow of this.#slow) this.#setTimer(slow)
    }
  }

  #everySlow(ms: number, callback: () => void): Cancel {
    const run = (): void => {
      slow.dueAt = this.now() + ms
      callback()
    }
    const slow: SlowInterval = { ms, run, dueAt: this.now() + ms, timer: undefined }
    this.#slow.add(slow)
    this.#setTimer(slow)
    return () => {
      clearInterval(slow.timer)
      this.#slow.delete(slow)
    }
  }

  #setTimer(slow: SlowInterval): void {
    clearInterval(slow.timer)
    slow.timer = this.#fast.size === 0 ? setInterval(slow.run, slow.ms) : undefined
  }
}
