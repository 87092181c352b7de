/** The clocks that go on while a command runs, for which a state machine's global ones stand still. */

import { PROCESS_START_MS } from '../../lib/os/cluster-clock.ts'
import { ClusterClock } from '../../lib/pure/cluster-time.ts'

/** Returns the monotonic time in milliseconds. */
export const realNow: () => number = performance.now.bind(performance)

/** Each message of the agent sets this clock. */
export const agentClock: ClusterClock = new ClusterClock(
  { now: realNow, wallMs: Date.now },
  PROCESS_START_MS,
)

/** The cluster's time, for stamps and timers. It can be earlier than a stored time. */
export function realTime(): number {
  return agentClock.ms()
}
