import { onBeat } from './beat.ts'
import { clusterClock } from './cluster-clock.ts'

/** Stops a timer. Does nothing if the timer has fired. */
export type Cancel = () => void

/** Clocks and timers as an interface, so that tests can control the time. */
export interface Clock {
  /** Milliseconds since an arbitrary start. Monotonic. */
  now(): number
  /** This host's Unix time in milliseconds, as its nginx and its files have it. It may be wrong, and jump. */
  wallMs(): number
  /** The cluster's Unix time in milliseconds, for whatever is stored, expires or is deleted: see cluster-clock.ts. */
  clusterMs(): number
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

  clusterMs(): number {
    return clusterClock.ms()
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

/** Such as `2026-03-01T06:00:00Z`. @param time Unix ms, or a time in the form of RFC 3339 */
export function timeText(time: number | string): string {
  return new Date(time).toISOString().replace(/\.\d+/, '')
}
