/**
 * Supports a voter without nginx, which a cluster with two gateways adds as its third vote.
 * `withoutNginxRecorder` records in the ledger that such a voter is no gateway.
 * `LeadershipHandover` makes the voter give up the leadership as soon as a gateway can lead.
 */

import { z } from 'zod'
import { pauseAfter } from '../../lib/pure/backoff.ts'
import { sendToOperatorPort } from '../../platform/agent-client.ts'
import { isGateway } from '../../platform/gather/gather.ts'
import { askAgent } from '../../platform/gather/members.ts'
import { decodeConfiguration } from '../../raft/codec.ts'
import { type LedgerEdit, WITHOUT_NGINX } from '../../raft/ledger.ts'
import type { NodeId } from '../../raft/types.ts'
import type { Agent } from '../../server/feature.ts'
import type { MemberStatus } from '../../store/api/node-api.ts'
import { NOTICE } from '../../store/api/notices.ts'

/**
 * Records in the ledger (the cluster's records about hosts) which members have no nginx, with one
 * record named `WITHOUT_NGINX + id` for each. If a member's record does not match its own
 * configuration, the member sends the leader a notice (a small message). The notice's second byte
 * is 1 if the member has no nginx.
 * @returns a function that does so. Call it regularly
 */
export function withoutNginxRecorder(agent: Agent): () => void {
  const { config, node, peers } = agent
  peers.onNotice((from, notice) => {
    if (notice[0] === NOTICE.withoutNginx) mark(agent, from, notice[1] === 1)
  })
  return () => {
    const { id, leader, members } = node.status()
    const self = members.find(member => member.id === id)
    if (self === undefined || self.withoutNginx === config.withoutNginx) return
    if (leader === null) return
    const isWithout = config.withoutNginx === true
    if (leader === id) mark(agent, id, isWithout)
    else peers.notify(leader, Uint8Array.of(NOTICE.withoutNginx, Number(isWithout)))
  }
}

/**
 * Writes or deletes a member's record on the leader, and deletes the records of former members.
 * If that fails, the member sends another notice.
 */
function mark({ node, ledger, engine }: Agent, id: NodeId, isWithout: boolean): void {
  if (node.status().role !== 'leader') return
  const { members } = decodeConfiguration(engine.stateMachine.applied().configuration)
  // The record holds the id of the member's data directory (its incarnation), so that it does not
  // apply to a later member with the same name.
  const incarnation = members.find(member => member.id === id)?.incarnation
  if (!incarnation) return

  const edits: LedgerEdit[] = [...ledger.list(WITHOUT_NGINX).keys()]
    .filter(name => members.every(member => member.id !== name))
    .map(name => ({ name: WITHOUT_NGINX + name, value: null }))
  edits.push({ name: WITHOUT_NGINX + id, value: isWithout ? incarnation : null })
  // The ledger is part of Raft's configuration, so it is edited like the members.
  void node.changeMembership({ kind: 'ledger', ledger: edits })
}

/**
 * The delay before this node gives up the leadership. It doubles
 * whenever the node becomes leader again within `BACKOFF_RESET_MS` of its last
 * transfer.
 */
const DELAY = { firstMs: 1_000, maxMs: 300_000 }
const BACKOFF_RESET_MS = 120_000
/**
 * A gateway gets the leadership only if its agent has run this long, so that an agent that keeps
 * crashing does not become leader.
 */
const UPTIME_MS_MIN = 5_000

const gatewayStatus = z.object({
  ready: z.boolean(),
  uptimeMs: z.number(),
  links: z.array(z.object({ peer: z.string(), connected: z.boolean() })),
})

/**
 * Hands the leadership to a gateway. A gateway is the better leader, because clients' writes arrive
 * there, and because its health checks see the backends as nginx does.
 */
export class LeadershipHandover {
  readonly #agent: Pick<Agent, 'node' | 'peers' | 'clock' | 'logger'>
  #termsInARow = 0
  /** The time of the next transfer, or null while this node does not lead. */
  #dueAt: number | null = null
  #transferredAt = Number.NEGATIVE_INFINITY
  #transfers = 0

  constructor(agent: Pick<Agent, 'node' | 'peers' | 'clock' | 'logger'>) {
    this.#agent = agent
  }

  /** Transfers the leadership when that is due. Call it regularly. It never rejects. */
  async tick(): Promise<void> {
    const { node, clock, logger } = this.#agent
    if (node.status().role !== 'leader') {
      this.#dueAt = null
      return
    }

    this.#dueAt ??= clock.now() + this.#nextWait()
    if (clock.now() < this.#dueAt) return

    this.#dueAt = Number.POSITIVE_INFINITY
    const candidates = await this.#suitableGateways()
    // Try a different gateway each time. The previous one may have given up the leadership again,
    // for example because its disk is full.
    const next = candidates[this.#transfers % candidates.length]
    if (next === undefined) {
      this.#dueAt = clock.now() + DELAY.firstMs
      return
    }

    logger.info({ to: next }, 'this node has no nginx, so it hands the leadership to a gateway')
    this.#transfers++
    await node.transferLeadership(next)
    this.#transferredAt = clock.now()
    this.#dueAt = null
  }

  #nextWait(): number {
    const isBackoffOver = this.#agent.clock.now() - this.#transferredAt > BACKOFF_RESET_MS
    this.#termsInARow = isBackoffOver ? 1 : this.#termsInARow + 1
    return pauseAfter(this.#termsInARow, DELAY)
  }

  /** Returns the gateways that are ready and reach every voter that this node reaches. */
  async #suitableGateways(): Promise<NodeId[]> {
    const { node, peers } = this.#agent
    const { members, links } = node.status()
    const reached = members.filter(
      ({ id, role }) => role === 'voter' && links.some(link => link.peer === id && link.connected),
    )

    const request = { path: '/status', timeoutMs: 1_500, parse: gatewayStatus.parse }
    const idIfSuitable = async (gateway: MemberStatus): Promise<NodeId[]> => {
      // Without an encrypted connection between agents, use the agent's plain HTTP port.
      const send = peers.send ?? sendToOperatorPort
      const status = await askAgent(send, gateway, request).catch(() => null)
      if (!status?.ready || status.uptimeMs < UPTIME_MS_MIN) return []
      const linked = status.links.filter(({ connected }) => connected).map(({ peer }) => peer)
      return reached.every(({ id }) => id === gateway.id || linked.includes(id)) ? [gateway.id] : []
    }
    return (await Promise.all(reached.filter(isGateway).map(idIfSuitable))).flat()
  }
}
