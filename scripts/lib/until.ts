import { setTimeout as sleep } from 'node:timers/promises'

const WITHIN_MS = 40_000
/** The pause between two checks is a tenth of the time waited so far, within these bounds. */
const PAUSE_MS = { min: 5, max: 100 }
/** A costly check, such as a command, would slow down what it waits for. Its upper bound is a multiple of its CPU time. */
const COSTLY_PAUSE = { factor: 5, msMax: 500 }

type NotYet = false | null | undefined
type Check<Found> = () => Found | NotYet | Promise<Found | NotYet>

/**
 * Polls until `check` returns something other than false, null or undefined, and returns that.
 * @param what completes "waiting until"
 * @throws Error if the time is over, or what `check` throws
 */
export function until(what: string, check: Check<true>, withinMs?: number): Promise<void>
export function until<Found>(what: string, check: Check<Found>, withinMs?: number): Promise<Found>
export async function until<Found>(
  what: string,
  check: Check<Found>,
  withinMs = WITHIN_MS,
): Promise<Found> {
  const found = await poll(check, withinMs)
  if (found === null) throw new Error(`timeout after ${withinMs} ms while waiting until ${what}`)
  return found
}

/** Like `until`, for waits that may end without success. @returns null if the time is over */
export async function poll<Found>(check: Check<Found>, withinMs: number): Promise<Found | null> {
  const beganMs = performance.now()
  for (;;) {
    // Read before the check, so that a process that was not scheduled for long checks once more.
    const waitedMs = performance.now() - beganMs
    const cpuBefore = process.cpuUsage()
    const found = await check()
    if (found !== false && found !== null && found !== undefined) return found
    if (waitedMs > withinMs) return null
    await sleep(pauseMsAfter(waitedMs, process.cpuUsage(cpuBefore)))
  }
}

function pauseMsAfter(waitedMs: number, { user, system }: NodeJS.CpuUsage): number {
  const checkMs = (user + system) / 1000
  const costlyMs = Math.min(COSTLY_PAUSE.msMax, COSTLY_PAUSE.factor * checkMs)
  const maxMs = Math.max(PAUSE_MS.max, costlyMs)
  return Math.min(maxMs, Math.max(PAUSE_MS.min, waitedMs / 10))
}
