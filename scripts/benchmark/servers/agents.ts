/** A cluster of agents as the target of a load. */

import { messageOf } from '../../../agent/src/lib/pure/error-message.ts'
import { agentServer, newestLeader, startAgent, writeAgentConfig } from '../../lib/agent-server.ts'
import { useBuild } from '../../lib/builds.ts'
import { gatewayServer } from '../../lib/gateway-server.ts'
import {
  DEFAULT_SHAPE,
  gatewayUrl,
  memberList,
  type NodePlace,
  type Place,
  placeOf,
  ROOT,
  type Shape,
  savePlace,
} from '../../lib/layout.ts'
import { askToAdd } from '../../lib/membership.ts'
import { type Server, withDescendants } from '../../lib/processes.ts'
import { awaitReady } from '../../lib/ready.ts'
import { until } from '../../lib/until.ts'
import { jsonAt, writeOf } from '../client.ts'
import { loopback } from '../load/job.ts'
import { KNOWN } from '../load/requests.ts'
import { type ClusterOptions, type Session, startCluster } from '../session.ts'
import { allowMemoryReads, shareToken } from '../tokens.ts'
import {
  type Aim,
  type Cluster,
  familyOf,
  isThroughNginx,
  type Member,
  memberOf,
  type Target,
  WRITTEN,
} from './cluster.ts'
import { BEHIND_WIRE, delayPorts } from './long-links.ts'

const TO_FOLLOWER: readonly Target[] = ['gateway-follower', 'edge', 'edge-pipelined']
/** Added to the Raft ports that are delayed: a cluster does not start unless its usual ports are free. */
const WIRE_PORTS = 100

export interface AgentsOptions extends ClusterOptions {
  /** replicas without nginx, which join after the voters */
  readonly learners?: number
  /** between any two voters; default: no delay. It replaces `settings`. */
  readonly roundTripMs?: number | undefined
}

export class AgentCluster implements Cluster {
  readonly #options: AgentsOptions
  readonly #members: Member[] = []
  /** all nginx masters */
  readonly #gateways: Server[] = []
  #place: Place
  #memoryReads: Promise<void> | null = null

  private constructor(place: Place, options: AgentsOptions) {
    this.#place = place
    this.#options = options
    for (const node of place.nodes) this.#addMember(node)
    if (place.shape.nginx) this.#gateways.push(...place.nodes.map(gatewayServer))
  }

  static async start(session: Session, options: AgentsOptions): Promise<AgentCluster> {
    const { learners = 0, roundTripMs, ...rest } = options
    const voters = { ...rest, packedPorts: true } as const
    const delayed = roundTripMs ? await behindWire(session, voters, roundTripMs) : {}
    const place = await startCluster(session, { ...voters, ...delayed })
    const cluster = new AgentCluster(place, options)
    for (let count = 0; count < learners; count++) {
      await cluster.addLearner()
      await cluster.ready()
    }
    return cluster
  }

  get nodes(): readonly NodePlace[] {
    return this.#place.nodes
  }

  /** Starts a replica, without waiting for it. */
  async addLearner(): Promise<Member> {
    const before = this.#place
    const { directory, shape, nodes } = before
    const { build = ROOT, settings = {} } = this.#options
    const joined = [...shape.joined, { number: nodes.length, edge: true }]
    this.#place = placeOf(directory, { ...shape, joined, nginx: false })
    savePlace(this.#place)
    const node = this.#place.nodes.at(-1) as NodePlace
    useBuild(node, build)
    shareToken(nodes[0] as NodePlace, node)
    writeAgentConfig(this.#place, node, typeof settings === 'function' ? settings(node) : settings)
    // With certificates, a node cannot add itself.
    if (shape.peers === 'tls') await askToAdd(before, node, true)
    const member = this.#addMember(node)
    await member.startAgain()
    return member
  }

  async ready(): Promise<void> {
    await awaitReady(this.#place, { begun: [], signal: null })
  }

  members(): readonly Member[] {
    return this.#members
  }

  async leader(): Promise<Member> {
    return this.#members[this.#place.nodes.indexOf(await this.leaderNode())] as Member
  }

  async aimAt(target: Target): Promise<Aim> {
    const leader = await this.leaderNode()
    const follower = this.#place.nodes.find(node => node !== leader) ?? leader
    const node = TO_FOLLOWER.includes(target) ? follower : leader
    if (target.startsWith('edge')) {
      this.#memoryReads ??= allowMemoryReads(this.nodes)
      await this.#memoryReads
      await untilFromMemory(node)
    }
    const gateways = isThroughNginx(target) ? this.#gateways : []
    const endpoint = loopback(isThroughNginx(target) ? node.gatewayPort : node.httpPort)
    const serverPids = [
      ...this.#members.flatMap(({ pid }) => withDescendants(pid)),
      ...gateways.flatMap(familyOf),
    ]
    return { dialect: 'raft-nginx', endpoint, serverPids }
  }

  leaderNode(): Promise<NodePlace> {
    return until('an agent leads', () => newestLeader(this.#place.nodes))
  }

  #addMember(node: NodePlace): Member {
    const start = () => startAgent(node, {}, this.#options.nodeArgs)
    const member = memberOf(agentServer(node), start, {
      port: node.httpPort,
      write: value => writeOf({ [WRITTEN]: value }),
      read: () => ({ path: `/key/${KNOWN}?consistent` }),
    })
    this.#members.push(member)
    return member
  }
}

/** Delays the Raft ports of a cluster that is about to start. @returns the settings that its agents need for that */
async function behindWire(
  session: Session,
  shape: Partial<Shape>,
  roundTripMs: number,
): Promise<Pick<ClusterOptions, 'settings'>> {
  const { directory, basePort } = session
  const usual = placeOf(directory, { ...DEFAULT_SHAPE, basePort, ...shape })
  const portOf = ({ raftPort }: NodePlace): number => raftPort + WIRE_PORTS
  const moved = usual.nodes.map(node => ({ ...node, raftPort: portOf(node) }))
  await delayPorts(session, usual.nodes.map(portOf), roundTripMs)
  return {
    settings: node => ({
      nodes: memberList({ ...usual, nodes: moved }, node),
      transport: { address: `${BEHIND_WIRE}:${portOf(node)}` },
    }),
  }
}

/** @throws Error with the state of memory reads, unless nginx soon answers from its memory */
export async function untilFromMemory(node: NodePlace): Promise<void> {
  await until('nginx answers from its memory', async () => {
    const response = await fetch(`${gatewayUrl(node)}/key/${KNOWN}?stale`)
    await response.arrayBuffer()
    return response.headers.get('x-raft-served-by') === 'nginx'
  }).catch(async (error: unknown) => {
    const status = await jsonAt<{ edge: unknown }>(node.httpPort, '/status')
    throw new Error(`${messageOf(error)}; state of memory reads: ${JSON.stringify(status?.edge)}`)
  })
}
