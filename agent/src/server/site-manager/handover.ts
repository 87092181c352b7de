/** A leader whose site manager stays dead passes the leadership to a voter whose site manager works. If there is none, it goes on leading. */

import type { Cancel } from '../../lib/os/clock.ts'
import { sendToOperatorPort } from '../../platform/agent-client.ts'
import type { NodeId } from '../../raft/types.ts'
import type { Agent } from '../feature.ts'
import type { SiteManagerWatch } from './watch.ts'

const CHECK_MS = 1_000
/** After a transfer that has failed. Writes wait during each, for seconds if the target's disk hangs. */
const PAUSE_MS = 30_000

/** In a response of `/readyz`: `mayLead` is false. On the wire. */
export const UNFIT_HEADER = 'x-raft-unfit-to-lead'

type Leader = Pick<Agent, 'node' | 'peers' | 'clock' | 'logger'>

export function startHandovers(agent: Leader, watch: SiteManagerWatch): Cancel {
  const { clock, node } = agent
  let nextTryAt = Number.NEGATIVE_INFINITY
  return clock.every(CHECK_MS, () => {
    if (clock.now() < nextTryAt || !watch.isHopeless || node.status().role !== 'leader') return
    nextTryAt = Number.POSITIVE_INFINITY
    void handOver(agent, watch).then(pauseMs => {
      nextTryAt = clock.now() + pauseMs
    })
  })
}

/** @returns how long to wait before the next attempt, in ms */
async function handOver(agent: Leader, watch: SiteManagerWatch): Promise<number> {
  const voters = await fitVoters(agent)
  for (const to of voters) {
    if ((await agent.node.transferLeadership(to)).kind !== 'done') continue
    watch.noteHandover()
    agent.logger.warn(
      { to },
      'handed the leadership over, because the site manager of this node stays down',
    )
    return 0
  }
  return voters.length === 0 ? 0 : PAUSE_MS
}

/** Asks `/readyz`, because agents that do not authenticate each other have no token for `/status`. */
async function fitVoters({ node, peers }: Leader): Promise<NodeId[]> {
  const { id: self, members } = node.status()
  const send = peers.send ?? sendToOperatorPort
  const others = members.filter(({ id, role }) => id !== self && role === 'voter')
  const request = { method: 'GET', path: '/readyz', signal: AbortSignal.timeout(CHECK_MS) }
  const fit = others.map(async member => {
    const response = await send(member, request, '').catch(() => null)
    return response?.status === 200 && !response.headers[UNFIT_HEADER] ? [member.id] : []
  })
  return (await Promise.all(fit)).flat()
}
