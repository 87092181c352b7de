import { onBeat } from './beat.ts'

/** Stops a timer. Does nothing if the timer has fired. */
export type Cancel = () => void

/** Clocks and timers as an interface, so that tests can control the time. */
export interface Clock {
  /** Milliseconds since an arbitrary start. Monotonic. */
  now(): number
  /** Unix time in milliseconds. It may jump, so safety must not depend on it. */
  wallMs(): number
  /** Calls `callback` every `ms` milliseconds. The first call may come up to 250 ms early: see beat.ts. */
  every(ms: number, callback: () => void): Cancel
  /** Calls `callback` once, after `ms` milliseconds. */
  after(ms: number, callback: () => void): Cancel
  /** Calls `callback` once, after pending I/O was handled and before the next timer (`setImmediate`). */
  immediate(callback: () => void): void
}

/** The clocks of the operating system and Node's timers. */
export class SystemClock implements Clock {
  now(): number {
    return performance.now()
  }

  wallMs(): number {
    return Date.now()
  }

  every(ms: number, callback: () => void): Cancel {
    return onBeat(ms, callback, { keepsAlive: true })
  }

  after(ms: number, callback: () => void): Cancel {
    const timer = setTimeout(callback, ms)
    return () => clearTimeout(timer)
  }

  immediate(callback: () => void): void {
    setImmediate(callback)
  }
}
