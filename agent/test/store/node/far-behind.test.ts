// tier: long

import { mkdirSync } from 'node:fs'
import { join } from 'node:path'
import t, { type Test } from 'tap'
import { until } from '../../../../scripts/lib/until.ts'
import { SystemClock } from '../../../src/lib/os/clock.ts'
import { asNodeId, type NodeId } from '../../../src/raft/types.ts'
import { encodeCommand } from '../../../src/store/api/kv/command.ts'
import type { KvAnswer, KvQuery } from '../../../src/store/api/kv/query.ts'
import { KvStateMachine } from '../../../src/store/engines/kv/kv-state-machine.ts'
import { SegmentLogStore } from '../../../src/store/log/segment-log-store.ts'
import { SnapshotStore } from '../../../src/store/log/snapshot-store.ts'
import { RaftNode } from '../../../src/store/node/node.ts'
import { MemoryPeerIdentities } from '../../../src/store/peers/admission.ts'
import { TcpTransport } from '../../../src/store/peers/tcp-transport.ts'
import { CHUNK_BYTES_MAX } from '../../../src/store/peers/transport.ts'
import { freePort } from '../peers/harness.ts'
import { TcpProxy } from '../peers/tcp-proxy.ts'

const IDS = ['n1', 'n2', 'n3'].map(asNodeId) as [NodeId, NodeId, NodeId]
const BEHIND = IDS[2]
const VALUE = Buffer.alloc(8_000, 'v')
const silent = { info: () => {}, warn: () => {}, error: () => {} }

/** Three complete nodes on disk and over TCP. Connections to the last one pass a relay. */
class Trio {
  readonly #directory: string
  readonly #binds: ReadonlyMap<NodeId, string>
  readonly #ports: ReadonlyMap<NodeId, number>
  readonly relay: TcpProxy
  readonly nodes = new Map<NodeId, RaftNode<KvQuery, KvAnswer>>()
  readonly fatal: unknown[] = []
  #writes = 0

  private constructor(directory: string, ports: ReadonlyMap<NodeId, number>, relay: TcpProxy) {
    this.#directory = directory
    this.#ports = ports
    this.relay = relay
    const binds = [...ports].map(([id, port]) => [id, `127.0.0.1:${port}`] as const)
    this.#binds = new Map([...binds, [BEHIND, `127.0.0.1:${relay.port}`]])
  }

  static async start(t: Test): Promise<Trio> {
    const ports = new Map<NodeId, number>()
    for (const id of IDS) ports.set(id, await freePort())
    const relay = await TcpProxy.to(t, ports.get(BEHIND) ?? 0)
    const trio = new Trio(t.testdir(), ports, relay)
    t.teardown(async () => {
      for (const id of IDS) await trio.stop(id)
    })
    for (const id of IDS) await trio.start(id)
    return trio
  }

  get writes(): number {
    return this.#writes
  }

  async start(id: NodeId): Promise<void> {
    const directory = join(this.#directory, id)
    mkdirSync(directory, { recursive: true })
    const identity = { clusterId: 'test', nodeId: id, incarnation: `${id}-1` }
    const clock = new SystemClock()
    const seed = IDS.indexOf(id) + 1
    const node = new RaftNode({
      identity,
      addresses: this.#contact(id),
      initialMembers: IDS.map(each => this.#contact(each)),
      log: new SegmentLogStore({ directory: join(directory, 'log'), segmentBytes: 65_536 }),
      machine: new KvStateMachine({ file: join(directory, 'kv.sqlite') }),
      snapshots: {
        store: new SnapshotStore({ directory: join(directory, 'snapshots'), retain: 1 }),
        enabled: true,
        intervalMs: 50,
        threshold: 20,
        trailing: 10,
      },
      transport: new TcpTransport({
        identity,
        addresses: this.#contact(id),
        listen: `127.0.0.1:${this.#ports.get(id)}`,
        identities: new MemoryPeerIdentities(),
        clock,
        log: () => {},
        seed,
      }),
      clock,
      logger: silent,
      seed,
      electionTimeoutMs: 1_000,
      heartbeatIntervalMs: 50,
      commitTimeoutMs: 5_000,
      onFatal: error => void this.fatal.push(error),
    })
    await node.start()
    this.nodes.set(id, node)
  }

  async stop(id: NodeId): Promise<void> {
    const node = this.nodes.get(id)
    this.nodes.delete(id)
    await node?.stop()
  }

  async leader(): Promise<RaftNode<KvQuery, KvAnswer>> {
    return until('a node leads', () =>
      [...this.nodes.values()].find(node => node.status().role === 'leader'),
    )
  }

  async write(count: number): Promise<void> {
    for (let left = count; left > 0; left -= 20) {
      await Promise.all(Array.from({ length: Math.min(20, left) }, () => this.#writeOne()))
    }
  }

  /** Sum over all nodes. */
  total(of: 'sent' | 'received' | 'installs' | 'bytesSent' | 'bytesReceived'): number {
    return [...this.nodes.values()].reduce((sum, node) => sum + node.metrics().snapshots[of], 0)
  }

  /** Waits until all nodes have applied everything, with the same state hash. */
  async equal(): Promise<void> {
    await until('all are equal', () => {
      const statuses = [...this.nodes.values()].map(node => node.status())
      const [first] = statuses
      const same = statuses.every(
        ({ chain, appliedIndex, lastIndex }) =>
          chain.hash === first?.chain.hash && appliedIndex === lastIndex,
      )
      return (same && statuses.length === IDS.length) || undefined
    })
  }

  /** Number of keys on a node. It is read in parts, since an answer has a size limit. */
  async held(id: NodeId): Promise<number> {
    const parts = Array.from({ length: 9 }, (_, digit) => Buffer.from(`k${digit + 1}`))
    const answers = await Promise.all(
      parts.map(bytes =>
        this.nodes.get(id)?.query({ kind: 'rows', scope: { kind: 'prefix', bytes } }),
      ),
    )
    return answers.reduce(
      (sum, answer) => sum + (answer?.kind === 'rows' ? (answer.rows?.length ?? Number.NaN) : 0),
      0,
    )
  }

  #contact(id: NodeId) {
    return { id, address: `${id}:8185`, raftBind: this.#binds.get(id) ?? '', gateway: null }
  }

  async #writeOne(): Promise<void> {
    const pair = { key: Buffer.from(`k${++this.#writes}`), value: VALUE }
    const command = encodeCommand({ kind: 'set', pairs: [pair] })
    await until('a write is applied', async () => {
      const { kind } = await (await this.leader()).propose(command)
      return kind === 'applied' || undefined
    })
  }
}

t.test('a node far behind catches up under load, over a connection that breaks', async t => {
  const trio = await Trio.start(t)
  await trio.write(20)
  await trio.equal()
  await trio.stop(BEHIND)
  await trio.write(1_000)
  await until('the logs begin behind what it has', () => {
    const begins = [...trio.nodes.values()].map(node => node.status().firstIndex)
    return begins.every(index => index > 500) || undefined
  })
  const passed = trio.relay.bytes
  let cuts = 0
  trio.relay.onBytes = () => {
    if (cuts === 2 || trio.relay.bytes - passed < (cuts + 1) * 3_000_000) return
    cuts++
    trio.relay.breakConnections()
  }
  const [first] = trio.nodes.values()
  const { term } = first?.status() ?? { term: 0 }
  await trio.start(BEHIND)
  do await trio.write(20)
  while (trio.total('installs') === 0)
  await trio.write(20)
  await trio.equal()
  t.equal(cuts, 2)
  t.same([trio.total('sent'), trio.total('received'), trio.total('installs')], [1, 1, 1])
  const twice = trio.total('bytesSent') - trio.total('bytesReceived')
  t.equal(trio.total('bytesReceived') > 8_000_000, true)
  t.equal(twice <= cuts * CHUNK_BYTES_MAX, true, `${twice} bytes were sent twice`)
  t.equal(first?.status().term, term, 'the term has not changed')
  t.equal(await trio.held(BEHIND), trio.writes)
  t.same(trio.fatal, [])
})

t.test('rqlite#2687 a leader stops although a follower does not read its snapshot', async t => {
  const trio = await Trio.start(t)
  await trio.write(20)
  await trio.equal()
  await trio.stop(BEHIND)
  await trio.write(300)
  await until('the logs begin behind what it has', () => {
    const begins = [...trio.nodes.values()].map(node => node.status().firstIndex)
    return begins.every(index => index > 200) || undefined
  })
  trio.relay.onBytes = () => {
    if (trio.total('bytesSent') > 0) trio.relay.stopReading()
  }
  await trio.start(BEHIND)
  await until('a transfer hangs', () => trio.total('bytesSent') > 0)
  t.equal(trio.total('received'), 0)
  for (const id of [IDS[0], IDS[1]]) await trio.stop(id)
  t.same(trio.fatal, [])
})
