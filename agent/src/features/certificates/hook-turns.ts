/** A hook that edits a zone has it to itself for a while. Hooks that hang must not hold up the others. */
import { setTimeout as sleep } from 'node:timers/promises'
import { oneAtATime } from '../../os/one-at-a-time.ts'

const TURN_MS = 1_000
/** Orders start more slowly, so the queue cannot grow. */
const TURN_MS_MIN = 25

type Call = () => Promise<void>

/** A call starts when the one before it has ended or used up its turn. That halves the turns of those that wait. */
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
