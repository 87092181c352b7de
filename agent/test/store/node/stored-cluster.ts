import { mkdirSync, mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { until } from '../../../../scripts/lib/until.ts'
import { SystemClock } from '../../../src/lib/os/clock.ts'
import { asNodeId, type NodeId } from '../../../src/raft/types.ts'
import { encodeCommand } from '../../../src/store/api/kv/command.ts'
import type { KvAnswer, KvQuery } from '../../../src/store/api/kv/query.ts'
import type { NodeStatus, WriteOutcome } from '../../../src/store/api/node-api.ts'
import { KvStateMachine } from '../../../src/store/engines/kv/kv-state-machine.ts'
import type { LogStore } from '../../../src/store/log/log-store.ts'
import { MemoryLogStore } from '../../../src/store/log/memory-log-store.ts'
import { SegmentLogStore } from '../../../src/store/log/segment-log-store.ts'
import { SnapshotStore } from '../../../src/store/log/snapshot-store.ts'
import type { FaultPoint } from '../../../src/store/node/fault-points.ts'
import { RaftNode } from '../../../src/store/node/node.ts'
import { MemoryNetwork } from '../peers/memory-transport.ts'

/** `durable`: log and keys are on disk. `memory`: log and snapshots survive a restart, the keys do not. */
export type Kind = 'durable' | 'memory'

/** So small that a few writes are more than the logs keep. */
const SMALL = { enabled: true, intervalMs: 40, threshold: 20, trailing: 10 }
/** Maximum number of entries in a log after a compaction check. */
export const KEPT_MAX = SMALL.threshold + SMALL.trailing

const bytes = (text: string) => Buffer.from(text)

interface Test {
  teardown(end: () => Promise<void>): void
}

/** Complete nodes in one process that keep their data over a restart. */
export class StoredCluster {
  readonly network = new MemoryNetwork()
  readonly members: Member[] = []
  readonly directory = mkdtempSync(join(tmpdir(), 'stored-cluster-'))
  readonly kind: Kind
  #writes = 0

  private constructor(kind: Kind) {
    this.kind = kind
  }

  static async start(t: Test, kind: Kind, size = 3): Promise<StoredCluster> {
    const cluster = new StoredCluster(kind)
    t.teardown(() => cluster.stop())
    const founders = Array.from({ length: size }, (_, at) => asNodeId(`n${at + 1}`))
    for (const id of founders) cluster.members.push(new Member(cluster, { id, founders, disk: 1 }))
    for (const member of cluster.members) await member.start()
    return cluster
  }

  async leader(): Promise<Member> {
    return until('a node leads', () =>
      this.members.find(member => member.isRunning && member.status.role === 'leader'),
    )
  }

  async follower(): Promise<Member> {
    const { id } = await this.leader()
    const member = this.members.find(each => each.id !== id)
    if (member === undefined) throw new Error('no follower')
    return member
  }

  /** Writes `count` new keys, one entry each. */
  async write(count: number): Promise<void> {
    for (let left = count; left > 0; left -= 50) {
      await Promise.all(Array.from({ length: Math.min(50, left) }, () => this.#writeOne()))
    }
  }

  /** Writes more than the logs keep, and waits until the logs are short again. */
  async writeMuch(): Promise<void> {
    await this.write(4 * KEPT_MAX)
    const { status } = await this.leader()
    const there = this.members.filter(({ isRunning, isCutOff }) => isRunning && !isCutOff)
    const areShort = () =>
      there.every(({ status: { firstIndex } }) => firstIndex > status.lastIndex - 2 * KEPT_MAX)
    // A transfer to a disconnected node keeps the log for 10 s.
    await until('short logs', () => areShort(), 30_000).catch(cause => {
      throw new Error(there.map(each => each.text).join('; '), { cause })
    })
  }

  /** Waits until all nodes have applied everything, with the same result. */
  async equal(): Promise<void> {
    await until('all nodes are equal', () => {
      const [first, ...others] = this.members.map(({ status }) => status)
      const same = others.every(
        ({ chain, appliedIndex }) =>
          chain.hash === first?.chain.hash && appliedIndex === first.lastIndex,
      )
      return (same && first?.appliedIndex === first?.lastIndex) || undefined
    })
    const everyKey = { kind: 'rows', scope: { kind: 'prefix', bytes: bytes('') } } as const
    for (const member of this.members) {
      const answer = await member.node.query(everyKey)
      const found = answer.kind === 'rows' ? (answer.rows ?? []).length : -1
      if (found !== this.#writes) throw new Error(`${member.id}: ${found} of ${this.#writes} keys`)
    }
  }

  get fatal(): unknown[] {
    return this.members.flatMap(({ fatal }) => fatal)
  }

  async stop(): Promise<void> {
    for (const member of this.members) await member.stop()
    rmSync(this.directory, { recursive: true, force: true })
  }

  async #writeOne(): Promise<void> {
    const pair = { key: bytes(`k${++this.#writes}`), value: bytes('x'.repeat(200)) }
    const command = encodeCommand({ kind: 'set', pairs: [pair] })
    await until('a write is applied', async () => {
      const { node } = await this.leader()
      const { kind }: WriteOutcome = await node.propose(command)
      return kind === 'applied' || undefined
    })
  }
}

export class Member {
  readonly id: NodeId
  readonly #cluster: StoredCluster
  readonly #founders: readonly NodeId[] | null
  /** 1 for the first disk of this node */
  #disk: number
  #memoryLog = new MemoryLogStore()
  #started: RaftNode<KvQuery, KvAnswer> | null = null
  #running = false
  #failAt: FaultPoint | null = null
  machine = new KvStateMachine({ file: null })
  isCutOff = false
  fatal: unknown[] = []
  /** log lines: fields and message */
  lines: readonly (readonly [object, string])[] = []
  /** fault points reached since the start */
  reached = new Set<FaultPoint>()

  constructor(
    cluster: StoredCluster,
    own: {
      readonly id: NodeId
      readonly founders: readonly NodeId[] | null
      readonly disk: number
    },
  ) {
    this.#cluster = cluster
    this.id = own.id
    this.#founders = own.founders
    this.#disk = own.disk
  }

  get node(): RaftNode<KvQuery, KvAnswer> {
    if (this.#started === null) throw new Error('never started')
    return this.#started
  }

  get isRunning(): boolean {
    return this.#running
  }

  get status(): NodeStatus {
    return this.node.status()
  }

  /** A summary for the message of a failed test. */
  get text(): string {
    const { role, firstIndex, appliedIndex, lastIndex, links } = this.status
    const { compactions } = this.node.metrics()
    const durable = this.machine.durablePosition().index
    const linked = links.filter(({ connected }) => connected).map(({ peer }) => peer)
    return (
      `${this.id} (${role}, linked to ${linked}): log ${firstIndex} to ${lastIndex}, applied ` +
      `${appliedIndex}, durable ${durable}, ${compactions} compactions`
    )
  }

  get directory(): string {
    return join(this.#cluster.directory, `${this.id}-${this.#disk}`)
  }

  /** Rejects if the files must not be used. */
  async start(): Promise<void> {
    const { network, kind } = this.#cluster
    mkdirSync(this.directory, { recursive: true })
    const incarnation = `${this.id}-${this.#disk}`
    const addresses = contactOf(this.id)
    const file = kind === 'durable' ? join(this.directory, 'kv.sqlite') : null
    this.machine = new KvStateMachine({ file })
    const note = (details: object, words: string) => {
      this.lines = [...this.lines, [details, words]]
    }
    this.fatal = []
    this.reached = new Set()
    this.#started = new RaftNode({
      identity: { clusterId: 'test', nodeId: this.id, incarnation },
      addresses,
      initialMembers: this.#founders?.map(contactOf) ?? null,
      neverMetPeers: this.#cluster.members.length === 1,
      log: this.#log(),
      machine: this.machine,
      snapshots: {
        store: new SnapshotStore({ directory: join(this.directory, 'snapshots'), retain: 2 }),
        ...SMALL,
      },
      transport: network.transport({ ...addresses, incarnation }),
      clock: new SystemClock(),
      logger: { info: note, warn: note, error: note },
      seed: Number(this.id.slice(1)),
      electionTimeoutMs: 200,
      heartbeatIntervalMs: 25,
      commitTimeoutMs: 1500,
      onFatal: error => {
        this.#running = false
        this.fatal.push(error)
      },
      reach: point => this.#reach(point),
    })
    this.#running = true
    try {
      await this.#started.start()
    } catch (error) {
      this.#running = false
      throw error
    }
  }

  /** Makes the node fail the next time that it reaches the point. */
  failAt(point: FaultPoint): void {
    this.#failAt = point
  }

  async failed(): Promise<void> {
    await until(`${this.id} fails`, () => this.fatal[0])
  }

  async stop(): Promise<void> {
    this.#running = false
    await this.#started?.stop()
    this.#started = null
  }

  cutOff(): void {
    this.isCutOff = true
    this.#cluster.network.isolate(this.id)
  }

  heal(): void {
    this.isCutOff = false
    this.#cluster.network.heal()
  }

  /** Deletes the state machine; the log stays. */
  loseMachine(): void {
    const files = this.#cluster.kind === 'durable' ? ['kv.sqlite', 'kv.sqlite-wal'] : []
    for (const name of [...files, 'snapshots']) {
      rmSync(join(this.directory, name), { recursive: true, force: true })
    }
  }

  #log(): LogStore {
    if (this.#cluster.kind === 'memory') return this.#memoryLog
    return new SegmentLogStore({ directory: join(this.directory, 'log'), segmentBytes: 8192 })
  }

  #reach(point: FaultPoint): void {
    this.reached.add(point)
    if (this.#failAt !== point) return
    this.#failAt = null
    this.cutOff()
    throw new Error(`ended at ${point}`)
  }
}

export function contactOf(id: NodeId) {
  return { id, address: `${id}:8185`, raftBind: `${id}:8186`, gateway: null }
}
