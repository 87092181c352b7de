import { setTimeout as sleep } from 'node:timers/promises'
import { bytesAsText } from '../../host/file-steps.ts'
import { checkStep, type Step } from '../../host/steps.ts'

const POLL_MS = 200

/** The relay of 1.1.0 passes responses of pools on through numbered sockets, and cuts them when it stops. */
export function tunnelsStep(agentSocket: string, waitMs: number): Step {
  // The state 03 is "connected".
  const isIdle = () =>
    !bytesAsText('/proc/net/unix')
      .split('\n')
      .some(line => / 03 +\d+ /.test(line) && line.includes(` ${agentSocket}.t`))
  const wait = async () => {
    const deadline = performance.now() + waitMs
    while (!isIdle() && performance.now() < deadline) await sleep(POLL_MS)
  }
  return checkStep('wait until no response passes through the old relay', wait, isIdle)
}
