/** A command that turns a duration into a point in time counts from the cluster's time, since this host's clock may be wrong. */

import { clusterClock } from '../lib/os/cluster-clock.ts'
import { originRange } from '../lib/pure/cluster-time.ts'
import { type Client, parseBody } from './client.ts'

/**
 * Sets `clusterClock` by an agent. It stays the host's clock if the agent does not tell the time.
 * @throws CommandError if no agent responds
 */
export async function askClusterTime(client: Client): Promise<void> {
  const askedAt = performance.now()
  const answer = await client.send({
    method: 'GET',
    path: '/status?brief=1&time',
    repeatable: true,
  })
  const { timeMs } = answer.status === 200 ? parseBody<{ timeMs?: number }>(answer) : {}
  clusterClock.adopt(null)
  if (timeMs !== undefined) clusterClock.keepWithin(originRange(timeMs, askedAt, performance.now()))
}
