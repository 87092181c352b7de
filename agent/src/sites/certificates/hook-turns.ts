/**
 * Queues the calls of the DNS hook, the operator's program that adds and deletes the TXT records of
 * DNS-01 challenges. `validation.ts` uses the queue. The calls edit shared DNS zones, so they
 * should run one at a time. But a call that hangs must not block the others. So each call runs
 * alone only for a limited time, its "turn". After that, the next call starts even if the previous
 * one is still running.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { oneAtATime } from '../../lib/os/one-at-a-time.ts'

/** The initial length of a turn. */
const TURN_MS = 1_000
/**
 * The minimum length of a turn. New orders start at longer intervals than this, so the queue cannot
 * grow without end even if every call hangs.
 */
const TURN_MS_MIN = 25

type Call = () => Promise<void>

/**
 * Returns a function that runs a hook call through the queue. A call starts when the previous call
 * has ended or used up its turn. Whenever a call uses up its turn, the following turns are half as
 * long. The length is reset once the queue is empty.
 */
export function createHookQueue(
  pause = (ms: number): Promise<void> => sleep(ms, undefined, { ref: false }),
): (call: Call) => Promise<void> {
  const queue = oneAtATime()
  let turnMs = TURN_MS
  let queued = 0

  return async call => {
    if (queued === 0) turnMs = TURN_MS
    queued++

    const { running } = await queue(async () => {
      const running = call()
      const ended = running.catch(() => {}).then(() => false)
      const isSlow = await Promise.race([ended, pause(turnMs).then(() => true)])
      if (isSlow) turnMs = Math.max(turnMs / 2, TURN_MS_MIN)
      queued--
      // The promise is wrapped, so that the queue does not wait for the end of a slow call.
      return { running }
    })
    await running
  }
}
