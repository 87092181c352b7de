import { syncBuiltinESMExports } from 'node:module'
import timers from 'node:timers/promises'
import type { Test } from 'tap'

/** Each pause takes so long on the fake clock, so that a wait of 30 s costs 30 requests. */
const PAUSE_MS = 1_000

/** Until the test ends, time passes only by the `setTimeout` of `node:timers/promises`, which returns at once. */
export function useFakeClock(t: Test): void {
  const realPause = timers.setTimeout
  let now = Math.ceil(performance.now())
  performance.now = () => now
  timers.setTimeout = async <Value>(_ms?: number, value?: Value) => {
    const end = now + PAUSE_MS
    // Pauses that run side by side end together.
    await realPause(0)
    now = Math.max(now, end)
    return value as Value
  }
  syncBuiltinESMExports()
  t.teardown(() => {
    Reflect.deleteProperty(performance, 'now')
    timers.setTimeout = realPause
    syncBuiltinESMExports()
  })
}
