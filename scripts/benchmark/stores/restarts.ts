/** What clients of a store's members notice when one of them ends. */

import { setMaxListeners } from 'node:events'
import { setTimeout as sleep } from 'node:timers/promises'
import { succeeds, timeOf } from '../client.ts'
import { type Cluster, VALUE } from '../servers/cluster.ts'

/** Interval of the attempts to write during a failover, ms. An attempt does not wait for the one before. */
const EVERY_MS = 20
const FAILOVER_MS_MAX = 30_000
const RESTART_MS_MAX = 120_000
/** Pause before a member is ended, ms. */
const CALM_MS = 500
/** Pause of a client after a failed attempt, ms. */
const AGAIN_MS = 5

/**
 * Kills the leader, and starts it again afterwards. New attempts start all the time, so that one that waits for the dead
 * leader does not delay the result.
 * @returns ms from SIGKILL until another member acknowledges a write
 */
export async function measureFailover(cluster: Cluster): Promise<number> {
  await sleep(CALM_MS)
  const leader = await cluster.leader()
  const others = cluster.members().filter(member => member !== leader)
  const written = new AbortController()
  setMaxListeners(0, written.signal)
  const beganMs = performance.now()
  const killed = leader.end('SIGKILL')
  let tookMs = Number.POSITIVE_INFINITY
  while (!written.signal.aborted) {
    if (performance.now() - beganMs > FAILOVER_MS_MAX) {
      written.abort()
      throw new Error('no write succeeded within 30 s after the leader was killed')
    }
    for (const { port, write } of others) {
      void succeeds(port, write(VALUE), written.signal).then(isWritten => {
        if (!isWritten) return
        tookMs = Math.min(tookMs, performance.now() - beganMs)
        written.abort()
      })
    }
    await sleep(EVERY_MS)
  }
  await killed
  await leader.startAgain()
  await cluster.ready()
  return tookMs
}

/** Ends a follower. @returns ms from its next start until it answers a linearizable read */
export async function measureRestart(
  cluster: Cluster,
  signal: 'SIGTERM' | 'SIGKILL',
): Promise<number> {
  const leader = await cluster.leader()
  const follower = cluster.members().find(member => member !== leader)
  if (follower === undefined) throw new RangeError('the cluster has no follower')
  await follower.end(signal)
  const patience = AbortSignal.timeout(RESTART_MS_MAX)
  const tookMs = await timeOf(async () => {
    await follower.startAgain()
    while (!(await succeeds(follower.port, follower.read(), patience))) {
      if (patience.aborted)
        throw new Error('no linearizable read succeeded within 2 minutes after the restart')
      await sleep(AGAIN_MS)
    }
  })
  await cluster.ready()
  return tookMs
}
