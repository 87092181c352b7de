import { until } from '../../../../scripts/lib/until.ts'
import { type Clock, SystemClock } from '../../../src/lib/os/clock.ts'
import { FLOOR_LEVEL } from '../../../src/lib/pure/releases.ts'
import { asNodeId, type NodeId } from '../../../src/raft/types.ts'
import type { WriteOutcome } from '../../../src/store/api/node-api.ts'
import { MemoryLogStore } from '../../../src/store/log/memory-log-store.ts'
import type { QuarantineStore } from '../../../src/store/node/divergence.ts'
import { RaftNode } from '../../../src/store/node/node.ts'
import { MemoryNetwork } from '../peers/memory-transport.ts'
import { ListMachine } from './list-machine.ts'
import { fillOldLog } from './old-log.ts'
import { uncompacted } from './uncompacted.ts'

export { ListMachine }

export interface Replica {
  readonly id: NodeId
  readonly node: RaftNode<null, readonly string[]>
  readonly machine: ListMachine
  readonly log: MemoryLogStore
  readonly fatal: unknown[]
}

export interface ClusterOptions {
  readonly clockOf?: (id: NodeId) => Clock
  readonly machineOf?: (id: NodeId) => ListMachine
  /** Default: 0, state hashes are not compared. */
  readonly checkIntervalMs?: number
  readonly quarantineStoreOf?: (id: NodeId) => QuarantineStore
  /** Default: the floor, so that the cluster writes no entry by itself once all members are identified. */
  readonly featureLevelOf?: (id: NodeId) => number
  /** Default: 0, requests without a leader are rejected at once. */
  readonly leaderWaitMs?: number
  /** What an earlier release has left in the log of each node. Default: nothing. */
  readonly old?: { readonly featureLevel: number; readonly commands: readonly string[] }
}

const silent = { info: () => {}, warn: () => {}, error: () => {} }

/** Complete nodes in one process: with a real clock and short timeouts, but without disk and sockets. */
export class InProcessCluster {
  readonly network = new MemoryNetwork()
  readonly replicas: Replica[] = []

  static async start(size: number, options: ClusterOptions = {}): Promise<InProcessCluster> {
    const cluster = new InProcessCluster()
    const ids = Array.from({ length: size }, (_, at) => asNodeId(`n${at + 1}`))
    for (const id of ids) cluster.replicas.push(cluster.#replica(id, ids, options))
    for (const { id, node, log } of cluster.replicas) {
      const { old } = options
      if (old) await fillOldLog(log, identityOf(id), { ...old, ...membersOf(ids) }, old.commands)
      await node.start()
    }
    return cluster
  }

  /** The leader that a majority follows, once it has written the cluster's first configuration. */
  async leader(): Promise<Replica> {
    return until('a leader that a majority follows', () => {
      const statuses = this.replicas.map(({ node }) => node.status())
      return this.replicas.find(
        ({ id }, at) =>
          statuses[at]?.role === 'leader' &&
          statuses[at].members.some(({ identified }) => identified) &&
          statuses.filter(status => status.leader === id).length * 2 > this.replicas.length,
      )
    })
  }

  /** Waits until the membership has all identities. After that the cluster itself writes nothing more. */
  async identified(): Promise<void> {
    await until('everybody is identified', () => {
      const all = this.replicas.map(({ node }) => node.status())
      const known = all.every(({ members }) => members.every(({ identified }) => identified))
      const level = all.every(({ lastIndex, appliedIndex }) => lastIndex === appliedIndex)
      return (known && level) || undefined
    })
  }

  /** Writes through any leader until the write is applied. */
  async write(command: string): Promise<WriteOutcome> {
    return until(`"${command}" applied`, async () => {
      const leader = this.replicas.find(({ node }) => node.status().role === 'leader')
      const outcome = await leader?.node.propose(Buffer.from(command))
      return outcome?.kind === 'applied' ? outcome : undefined
    })
  }

  /** Waits until all nodes have applied the same `count` commands. */
  async converged(count: number): Promise<readonly string[]> {
    return until(`${count} commands everywhere`, () => {
      const [first, ...others] = this.replicas.map(({ machine }) => machine.commands)
      const equal = others.every(other => other.join() === first?.join())
      return equal && first?.length === count ? first : undefined
    })
  }

  async stop(): Promise<void> {
    for (const { node } of this.replicas) await node.stop()
  }

  #replica(id: NodeId, ids: readonly NodeId[], options: ClusterOptions): Replica {
    const {
      machineOf = () => new ListMachine(),
      checkIntervalMs = 0,
      quarantineStoreOf,
      featureLevelOf,
      leaderWaitMs = 0,
    } = options
    const machine = machineOf(id)
    const log = new MemoryLogStore()
    const fatal: unknown[] = []
    const addresses = contactOf(id)
    const node = new RaftNode({
      identity: identityOf(id),
      addresses,
      initialMembers: ids.map(contactOf),
      log,
      machine,
      snapshots: uncompacted(),
      transport: this.network.transport({ ...addresses, incarnation: `${id}-1` }),
      clock: options.clockOf?.(id) ?? new SystemClock(),
      logger: silent,
      seed: ids.indexOf(id) + 1,
      electionTimeoutMs: 200,
      heartbeatIntervalMs: 25,
      commitTimeoutMs: 1500,
      leaderWaitMs,
      checkIntervalMs,
      featureLevel: featureLevelOf?.(id) ?? FLOOR_LEVEL,
      ...(quarantineStoreOf === undefined ? {} : { quarantineStore: quarantineStoreOf(id) }),
      onFatal: error => fatal.push(error),
    })
    return { id, node, machine, log, fatal }
  }
}

function identityOf(id: NodeId) {
  return { clusterId: 'test', nodeId: id, incarnation: `${id}-1` }
}

function membersOf(ids: readonly NodeId[]) {
  const role = 'voter' as const
  return { members: ids.map(id => ({ ...contactOf(id), ...identityOf(id), role })), outgoing: [] }
}

function contactOf(id: NodeId) {
  return { id, address: `${id}:8185`, raftBind: `${id}:8186`, gateway: null }
}
