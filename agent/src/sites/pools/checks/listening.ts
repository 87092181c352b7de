/**
 * The timeouts of probes. They count only the time in which the agent could have read a response.
 * An ordinary timer also runs while the process is blocked, starved or paused, and then fires
 * before the waiting response is read. A healthy backend would fail.
 *
 * One timer serves all timeouts, and runs only while there are any. A tick that comes late counts
 * very little. It does count, so that a starved agent still finds a backend that hangs.
 */
import type { Cancel } from '../../../lib/os/clock.ts'

const TICK_MS = 50
const LATE_TICK_COUNTS_MS = 10

const pending = new Set<{ readonly deadline: number; readonly expire: () => void }>()
let listenedMs = 0
let tickedAt = 0
let timer: NodeJS.Timeout | null = null

/** Returns the deadline for `atDeadline` that is at least `ms` of listening away. */
export function deadlineIn(ms: number): number {
  // A part of the next tick may have passed already.
  return listenedMs + ms + (timer === null ? 0 : TICK_MS)
}

export function atDeadline(deadline: number, expire: () => void): Cancel {
  const timeout = { deadline, expire }
  pending.add(timeout)
  if (timer === null) {
    tickedAt = performance.now()
    timer = setInterval(tick, TICK_MS).unref()
  }
  return () => pending.delete(timeout)
}

function tick(): void {
  const elapsedMs = performance.now() - tickedAt
  tickedAt += elapsedMs
  listenedMs += elapsedMs < 1.5 * TICK_MS ? elapsedMs : LATE_TICK_COUNTS_MS
  // Timers run before I/O. So the responses that have arrived are read first.
  if (pending.size > 0) setImmediate(expireDue)
  else {
    clearInterval(timer ?? undefined)
    timer = null
  }
}

function expireDue(): void {
  for (const timeout of pending)
    if (timeout.deadline <= listenedMs && pending.delete(timeout)) timeout.expire()
}
