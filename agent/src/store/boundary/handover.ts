/** A leader whose fleet stays dead passes the leadership to a voter whose fleet works. If there is none, it goes on leading. */
import { z } from 'zod'
import type { Cancel } from '../../shared/os/clock.ts'
import type { Agent } from '../features/feature.ts'
import type { NodeId } from '../raft/types.ts'
import type { FleetWatch } from './fleet-watch.ts'

const CHECK_MS = 1_000

/** An agent before 1.5.0 has no field `fleet`, and responds only if both its halves work. */
const voterStatus = z.object({
  ready: z.boolean(),
  fleet: z.object({ mayLead: z.boolean() }).optional(),
})

type Leader = Pick<Agent, 'node' | 'gather' | 'clock' | 'logger'>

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
      'handed the leadership over, because the fleet of this node stays down',
    )
    return
  }
}

async function fitVoters({ node, gather }: Leader): Promise<NodeId[]> {
  const { id: self, members } = node.status()
  const others = members.filter(({ id, role }) => id !== self && role === 'voter')
  const request = { path: '/status', timeoutMs: CHECK_MS, parse: voterStatus.parse }
  const fit = others.map(async ({ id }) => {
    const status = (await gather.ask(id, request))?.value
    return status?.ready && (status.fleet?.mayLead ?? true) ? [id] : []
  })
  return (await Promise.all(fit)).flat()
}
