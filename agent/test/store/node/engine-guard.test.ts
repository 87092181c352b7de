// tier: rest

/** Whole nodes with a user's module, in one process and with real files. */
import { mkdirSync, mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import t, { type Test } from 'tap'
import { until } from '../../../../scripts/lib/until.ts'
import { SystemClock } from '../../../src/lib/os/clock.ts'
import { FLOOR_LEVEL } from '../../../src/lib/pure/releases.ts'
import { asNodeId } from '../../../src/raft/types.ts'
import type { MemoryMachine, PlugInAnswer } from '../../../src/sdk/machine/contract/api.ts'
import { attachedEngineOf } from '../../../src/store/engines/attached/code-record.ts'
import { MemoryMachineAdapter } from '../../../src/store/engines/attached/memory-machine-adapter.ts'
import { SegmentLogStore } from '../../../src/store/log/segment-log-store.ts'
import { SnapshotStore } from '../../../src/store/log/snapshot-store.ts'
import { RaftNode } from '../../../src/store/node/node.ts'
import { MemoryNetwork } from '../peers/memory-transport.ts'
import { fillOldLog } from './old-log.ts'
import { uncompacted } from './uncompacted.ts'

t.setTimeout(180_000)

type Node = RaftNode<Uint8Array, PlugInAnswer>
type Version =
  | 'first'
  | 'comment'
  | 'capitals'
  | `capitals@${number}`
  | 'format'
  | 'format-2'
  | 'bad restore'
  | 'lossy'
  | `${'clock' | 'restores'}-${1 | 2}`

const UNCOMPACTED = uncompacted()
const text = (bytes: Uint8Array): string => Buffer.from(bytes).toString()

/**
 * A list of names. Each version has its own digest. The query `sort` changes the state. The snapshots of `clock` differ
 * at each call, and those of `restores` after each restore.
 */
function names(version: Version): MemoryMachine {
  let list: string[] = []
  let stamp = 0
  return {
    name: 'names',
    apply(command, { timeMs }) {
      const isNew = version === 'capitals' || timeMs >= Number(version.split('@')[1])
      list.push(isNew ? text(command).toUpperCase() : text(command))
      return undefined
    },
    query: query => Buffer.from((text(query) === 'sort' ? list.sort() : list).join()),
    snapshot() {
      if (version.startsWith('clock')) stamp = performance.now()
      return Buffer.from(
        JSON.stringify({ list, stamp }, null, version.startsWith('format') ? 1 : 0),
      )
    },
    restore(state) {
      if (version === 'bad restore') throw new Error('the bug')
      list = version === 'lossy' ? [] : JSON.parse(text(state)).list
      if (version.startsWith('restores')) stamp = performance.now()
    },
  }
}

class Cluster {
  /** Added to the wall clock of all nodes. */
  skippedMs = 0
  readonly nodes: Node[] = []
  readonly machines: MemoryMachineAdapter[] = []
  readonly #running = new Set<Node>()
  readonly #network = new MemoryNetwork()
  readonly #root = mkdtempSync(join(tmpdir(), 'module-guard-'))
  readonly #t: Test
  readonly #size: number

  constructor(t: Test, size: number) {
    this.#t = t
    this.#size = size
    t.teardown(async () => {
      for (const node of this.#running) await node.stop()
      rmSync(this.#root, { recursive: true })
    })
  }

  node(at: number): Node {
    return this.nodes[at] as Node
  }

  /** Gives a node the log of a cluster that has not compared states so far. */
  async fillOldLog(at: number, commands: readonly string[]): Promise<void> {
    const { id } = contactOf(at)
    const directory = join(this.#root, id, 'log')
    mkdirSync(directory, { recursive: true })
    const members = Array.from({ length: this.#size }, (_, each) => contactOf(each)).map(
      member => ({ ...member, role: 'voter' as const, incarnation: member.id }),
    )
    const configuration = { members, outgoing: [], featureLevel: 6 }
    const identity = { clusterId: 'test', nodeId: id, incarnation: id }
    await fillOldLog(new SegmentLogStore({ directory }), identity, configuration, commands)
  }

  async start(at: number, version: Version, featureLevel = FLOOR_LEVEL): Promise<void> {
    const addresses = contactOf(at)
    const directory = join(this.#root, addresses.id)
    mkdirSync(join(directory, 'log'), { recursive: true })
    const machine = new MemoryMachineAdapter(names(version), { directory })
    const node = new RaftNode({
      identity: { clusterId: 'test', nodeId: addresses.id, incarnation: addresses.id },
      addresses,
      initialMembers:
        at < this.#size ? Array.from({ length: this.#size }, (_, each) => contactOf(each)) : null,
      log: new SegmentLogStore({ directory: join(directory, 'log') }),
      machine,
      attached: attachedEngineOf(
        { digest: version, memory: machine },
        join(directory, 'names.module'),
      ),
      snapshots: {
        ...UNCOMPACTED,
        store: new SnapshotStore({ directory: join(directory, 'snapshots'), retain: 2 }),
      },
      transport: this.#network.transport({ ...addresses, incarnation: addresses.id }),
      clock: Object.assign(new SystemClock(), { wallMs: () => Date.now() + this.skippedMs }),
      logger: { info: () => {}, warn: () => {}, error: () => {} },
      seed: at + 1,
      electionTimeoutMs: 200,
      heartbeatIntervalMs: 25,
      commitTimeoutMs: 5_000,
      checkIntervalMs: 200,
      featureLevel,
      onFatal: error => this.#t.fail(`a node has stopped: ${error}`),
    })
    this.nodes[at] = node
    this.machines[at] = machine
    this.#running.add(node)
    await node.start()
  }

  async stop(at: number): Promise<void> {
    this.#running.delete(this.node(at))
    await this.node(at).stop()
  }

  /** Stops the node without storing its state. */
  kill(at: number): Promise<void> {
    this.machines[at]?.supervise({ mayStore: () => false, onRestored() {}, onError() {} })
    return this.stop(at)
  }

  /** Releases before 1.5 leave no record. */
  deleteRecord(at: number): void {
    rmSync(join(this.#root, `n${at}`, 'names.module'))
  }

  async write(name: string): Promise<void> {
    const outcome = await until('a write is accepted', async () => {
      const leader = [...this.#running].find(node => node.status().role === 'leader')
      const result = await leader?.propose(Buffer.from(name))
      return result?.kind === 'applied' && result
    })
    for (const node of this.#running) await node.waitApplied(outcome.position.index, 5_000)
  }

  read(at: number, query = ''): Promise<string> {
    const answer = this.node(at).query(Buffer.from(query))
    return answer.then(
      ({ value }) => text(value),
      error => `${error}`,
    )
  }

  ready(at: number): Promise<unknown> {
    return until(`n${at} is ready`, () => this.node(at).status().ready)
  }

  quarantined(at: number): Promise<unknown> {
    return until(`n${at} is in quarantine`, () => this.node(at).status().quarantine !== null)
  }

  /** Waits until each running node has agreed with the majority at a new check. */
  async agreed(): Promise<void> {
    const running = [...this.#running]
    const after = Math.max(...running.map(node => node.status().lastIndex))
    for (const node of running) {
      await until('the nodes agree', () => {
        const { check, ready } = node.status()
        return ready && check?.verdict === 'agreed' && check.index > after
      })
    }
  }
}

function contactOf(at: number) {
  const id = asNodeId(`n${at}`)
  return { id, address: `${id}:8185`, raftBind: `${id}:8186`, gateway: null }
}

async function startCluster(t: Test, size = 3, version: Version = 'first'): Promise<Cluster> {
  const cluster = new Cluster(t, size)
  for (let at = 0; at < size; at++) await cluster.start(at, version)
  for (let at = 0; at < size; at++) await cluster.ready(at)
  await cluster.write('robin')
  await cluster.write('batman')
  return cluster
}

t.test('a node whose query has changed the state is quarantined, without a write', async t => {
  const cluster = await startCluster(t)
  await cluster.agreed()
  await cluster.read(2, 'sort')
  await cluster.quarantined(2)
  t.equal(await cluster.read(0), 'robin,batman')
})

t.test('code that rewrites history never answers, and two such nodes are no majority', async t => {
  const cluster = await startCluster(t)
  const answers = new Set<string>()
  for (const at of [2, 1]) {
    await cluster.kill(at)
    await cluster.start(at, 'capitals')
    await until('the node is in quarantine', async () => {
      answers.add(await cluster.read(at))
      return cluster.node(at).status().quarantine !== null
    })
  }
  t.notMatch([...answers].join(), /ROBIN/)
  await cluster.write('alfred')
  t.equal(await cluster.read(0), 'robin,batman,alfred')
  for (const at of [2, 1]) {
    await cluster.stop(at)
    await cluster.start(at, 'first')
    await cluster.ready(at)
    t.equal(await cluster.read(at), 'robin,batman,alfred', 'the earlier code can be put back')
  }
})

t.test('a write that was missed during a clean change is compared too', async t => {
  const cluster = await startCluster(t)
  await cluster.stop(2)
  await cluster.write('alfred')
  await cluster.start(2, 'capitals')
  await cluster.quarantined(2)
  t.match(await cluster.read(2), /^NotServing/)
})

t.test('code that stores other data from a given time on is rolled out under writes', async t => {
  const cluster = await startCluster(t)
  await cluster.kill(2)
  await cluster.start(2, 'capitals')
  await cluster.quarantined(2)
  t.match(await cluster.read(2), /update no further node: see "Change an engine"/)

  const hourMs = 3_600_000
  const version = `capitals@${Date.now() + hourMs}` as const
  for (const at of [2, 1, 0]) {
    await cluster.stop(at)
    await cluster.write(`n${at}`)
    await cluster.start(at, version)
    await cluster.agreed()
  }
  cluster.skippedMs = hourMs
  await until('the cluster has the new time', () =>
    cluster.nodes.every(node => Math.abs(node.status().clock?.offsetMs ?? hourMs) < 60_000),
  )
  await cluster.write('alfred')
  await cluster.kill(1)
  await cluster.start(1, version)
  await cluster.agreed()
  for (const at of [0, 1, 2]) t.equal(await cluster.read(at), 'robin,batman,n2,n1,n0,ALFRED')
})

t.test('harmless changes come up, also with a new format of snapshots', async t => {
  const cluster = await startCluster(t)
  await cluster.kill(2)
  await cluster.start(2, 'comment')
  await cluster.agreed()
  for (const at of [0, 1, 2]) {
    await cluster.stop(at)
    await cluster.write(`${at}`)
    await cluster.start(at, 'format')
    await cluster.agreed()
  }
  for (const at of [0, 1, 2]) t.equal(await cluster.read(at), 'robin,batman,0,1,2')
  await cluster.read(2, 'sort')
  await cluster.quarantined(2)
})

t.test('a new format may be corrected on its first node, and reach a replica last', async t => {
  const cluster = await startCluster(t)
  await cluster.start(3, 'first')
  const replica = { kind: 'add', id: asNodeId('n3'), raftBind: 'n3:8186', edge: true } as const
  await until('the replica is a member', async () => {
    await cluster.nodes.find(node => node.status().role === 'leader')?.changeMembership(replica)
    return cluster.node(3).status().ready
  })
  for (const [step, at] of [0, 0, 1, 2, 3].entries()) {
    await cluster.stop(at)
    await cluster.start(at, step === 0 ? 'format' : 'format-2')
    await cluster.agreed()
    await cluster.agreed()
  }
  for (const at of [0, 1, 2, 3]) t.equal(await cluster.read(at), 'robin,batman')
})

for (const kind of ['clock', 'restores'] as const) {
  t.test(`a module whose snapshots are not canonical can be changed: ${kind}`, async t => {
    const cluster = await startCluster(t, 3, `${kind}-1`)
    await cluster.agreed()
    for (const version of [1, 2] as const) {
      for (const at of [0, 1, 2]) {
        await cluster.stop(at)
        await cluster.write(`${at}`)
        await cluster.start(at, `${kind}-${version}`)
        await cluster.ready(at)
      }
    }
    await cluster.agreed()
    for (const at of [0, 1, 2]) t.equal(await cluster.read(at), 'robin,batman,0,1,2,0,1,2')
    t.match(cluster.node(0).status().engine?.snapshotProblem, /is not compared/)
  })
}

for (const size of [1, 3]) {
  t.test(`a cluster of ${size} comes up if all nodes have changed at once`, async t => {
    const cluster = await startCluster(t, size)
    for (let at = 0; at < size; at++) await cluster.kill(at)
    for (let at = 0; at < size; at++) await cluster.start(at, 'capitals')
    for (let at = 0; at < size; at++) await cluster.ready(at)
    t.equal(await cluster.read(0), 'ROBIN,BATMAN')
  })
}

t.test('a faulty restore stops no node, is named, and loses nothing', async t => {
  const cluster = await startCluster(t)
  await cluster.stop(2)
  await cluster.start(2, 'bad restore')
  await cluster.write('alfred')
  t.match(cluster.node(2).status().notReady, /restore of the state machine names fails: .*the bug/)
  t.match(await cluster.read(2), /^NotServing: .*the bug/)
  await cluster.stop(2)
  await cluster.start(2, 'first')
  await cluster.agreed()
  t.equal(await cluster.read(2), 'robin,batman,alfred')
})

t.test('a restore that loses data is named', async t => {
  const cluster = await startCluster(t, 1, 'lossy')
  await cluster.stop(0)
  await cluster.start(0, 'lossy')
  t.match(cluster.node(0).status().engine?.snapshotProblem, /after restore.* differs/)
})

t.test('states are compared after an upgrade, and a difference only gives a warning', async t => {
  const cluster = new Cluster(t, 3)
  for (const at of [0, 1, 2]) {
    await cluster.fillOldLog(at, ['robin', 'batman', 'alfred'])
    await cluster.start(at, 'first', at === 0 ? 6 : FLOOR_LEVEL)
  }
  await until('n2 has the names', async () => (await cluster.read(2)) === 'robin,batman,alfred')
  await cluster.read(2, 'sort')
  await until('the nodes agree on all entries', () =>
    cluster.nodes.every(node => {
      const { check, lastIndex } = node.status()
      return check?.verdict === 'agreed' && check.index === lastIndex
    }),
  )
  t.strictSame(
    cluster.machines.map(({ snapshotMs }) => snapshotMs),
    [0, 0, 0],
    'no snapshot is taken while a member has an older release',
  )
  for (const at of [2, 1, 0]) {
    await cluster.stop(at)
    cluster.deleteRecord(at)
    await cluster.start(at, 'first')
  }
  const problem = await until('a warning', () => cluster.node(2).status().engine?.snapshotProblem)
  t.match(problem, /snapshots have differed/)
  await cluster.agreed()
  t.equal(await cluster.read(2), 'alfred,batman,robin')
})
