/** Credentials are checked when a client connects. So a watch that has any must end, and its client connects again. */
import { randomInt } from 'node:crypto'
import { realTime } from '../real-clocks.ts'

const WATCH_LIFETIME_MS_MAX = 600_000
/** `authenticate` may tolerate a token that has just expired. */
const WATCH_LIFETIME_MS_MIN = 1_000

/** @param auth the result of `authenticate`. If it has the `exp` of a JWT, the watch ends by then. */
export function lifetimeOf(auth: unknown): number {
  // Clients that have come together must not all come again together.
  const usualMs = randomInt(WATCH_LIFETIME_MS_MAX / 2, WATCH_LIFETIME_MS_MAX)
  const exp = (auth as { exp?: unknown } | null)?.exp
  if (typeof exp !== 'number') return usualMs
  const leftMs = exp * 1000 - realTime()
  // A number that lies far in the past means something else.
  return Math.abs(leftMs) < usualMs ? Math.max(leftMs, WATCH_LIFETIME_MS_MIN) : usualMs
}
