/** A leader whose fleet stays dead passes the leadership to a voter whose fleet works. If there is none, it goes on leading. */
import type { Cancel } from '../../shared/os/clock.ts'
import type { Agent } from '../features/feature.ts'
import { sendToOperatorPort } from '../platform/agent-client.ts'
import type { NodeId } from '../raft/types.ts'
import type { FleetWatch } from './fleet-watch.ts'

const CHECK_MS = 1_000

/** In a response of `/readyz`: `mayLead` is false. An agent before 1.5.0 responds only if both its halves work. On the wire. */
export const UNFIT_HEADER = 'x-raft-unfit-to-lead'

type Leader = Pick<Agent, 'node' | 'peers' | 'clock' | 'logger'>

export function startHandovers(agent: Leader, watch: FleetWatch): Cancel {
  let isTrying = false
  return agent.clock.every(CHECK_MS, () => {
    if (isTrying || !watch.isHopeless || agent.node.status().role !== 'leader') return
    isTrying = true
    void handOver(agent, watch).finally(() => {
      isTrying = false
    })
  })
}

async function handOver(agent: Leader, watch: FleetWatch): Promise<void> {
  for (const to of await fitVoters(agent)) {
    if ((await agent.node.transferLeadership(to)).kind !== 'done') continue
    watch.noteHandover()
    agent.logger.warn(
      { to },
      'handed the leadership over, because the site manager of this node stays down',
    )
    return
  }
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
