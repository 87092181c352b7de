/**
 * The time for which a DNS hook may run alone, since hooks edit shared zones. After it the next
 * hook starts, so one that hangs does not block the others.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { oneAtATime } from '../../os/one-at-a-time.ts'

const TURN_MS = 1_000
/** Orders start less often than this, so the queue cannot grow. */
const TURN_MS_MIN = 25

type Call = () => Promise<void>

/**
 * Returns a queue for hook calls. A call starts when the previous one has ended or used up its
 * turn. Each turn that is used up halves the turns of the waiting calls.
 */
export function hookTurns(
  pause = (ms: number): Promise<void> => sleep(ms, undefined, { ref: false }),
): (call: Call) => Promise<void> {
  const queue = oneAtATime()
  let turnMs = TURN_MS
  let queued = 0
  return async call => {
    if (queued++ === 0) turnMs = TURN_MS
    const { running } = await queue(async () => {
      const running = call()
      const ended = running.catch(() => {}).then(() => false)
      const isSlow = await Promise.race([ended, pause(turnMs).then(() => true)])
      if (isSlow) turnMs = Math.max(turnMs / 2, TURN_MS_MIN)
      queued--
      return { running }
    })
    await running
  }
}
