// tier: rest

import t from 'tap'
import { damagedPart, Repair, type RepairOptions } from '../../../src/cluster/repair/repair.ts'
import {
  OldCopyFile,
  planRejoin,
  QuarantineFile,
  readQuarantine,
  readRejoin,
} from '../../../src/cluster/repair/repair-files.ts'
import { finishSetAside, newestSetAside, setAside } from '../../../src/cluster/repair/set-aside.ts'
import { SystemClock } from '../../../src/lib/os/clock.ts'
import { leaveCluster } from '../../../src/platform/agent-client.ts'
import { encodeConfiguration } from '../../../src/raft/codec.ts'
import { type Configuration, initialConfiguration } from '../../../src/raft/configuration.ts'
import { asLogIndex, asNodeId, asTerm } from '../../../src/raft/types.ts'
import { MachineDamaged } from '../../../src/sdk/engine/state-machine.ts'
import { UnusableData } from '../../../src/store/log/log-store.ts'
import { type Harness, serve } from '../../server/http/harness.ts'
import { SimulatedDisk } from '../../store/log/simulated-disk.ts'

const IDENTITY = { clusterId: 'c', nodeId: asNodeId('node1'), incarnation: 'one-1' }
const DATA = '/data'
const LOG = '/data/log'

const text = (disk: SimulatedDisk, path: string) => Buffer.from(disk.bytes(path)).toString()

/** The contents of every file, by path. */
function contents(disk: SimulatedDisk): Record<string, string> {
  const files = disk.paths().flatMap(path => {
    try {
      return [[path, text(disk, path)] as const]
    } catch {
      return [] // a directory
    }
  })
  return Object.fromEntries(files)
}

/** A disk with the data directory of a node that does not run. Each file contains its own name. */
async function stoppedNode(): Promise<SimulatedDisk> {
  const disk = new SimulatedDisk()
  for (const directory of [DATA, LOG, '/data/snapshots']) await disk.makeDirectory(directory)
  for (const name of [
    ...['identity.json', 'peers.json', 'machine', 'agent.json', 'kv.sqlite', 'kv.sqlite-wal'],
    ...['kv.sqlite.lock', 'kv.sqlite.sums', 'kv.backup', 'flight-node1-1.json'],
    ...['log/0000000001.log', 'log/0000000002.log', 'log/owner.lock'],
    ...['snapshots/7.snapshot', 'snapshots/staging'],
  ]) {
    disk.replace(`${DATA}/${name}`, Buffer.from(name))
  }
  for (const directory of ['/', DATA, LOG, '/data/snapshots']) await disk.syncDirectory(directory)
  return disk
}

interface Setup extends Partial<RepairOptions> {
  /** agents that the configuration lists as other nodes */
  readonly agents?: readonly Harness[]
  readonly configuration?: Configuration
}

function repairOn(disk: SimulatedDisk, { agents = [], configuration, ...change }: Setup = {}) {
  const lines: string[] = []
  const log = (_fields: object, line: string) => lines.push(line)
  const nodes = agents.map(({ http }, at) => {
    return { id: asNodeId(`node${at + 2}`), address: `127.0.0.1:${http.port}` }
  })
  const clock = new SystemClock()
  clock.wallMs = () => Date.UTC(2026, 0, 2, 3, 4, 5)
  const repair = new Repair({
    paths: {
      dataDir: DATA,
      logDir: LOG,
      stateMachineFiles: () => Promise.resolve('kv.sqlite'),
      foreignFiles: ['agent.json'],
    },
    policy: 'auto',
    known: { id: IDENTITY.nodeId, nodes, join: null },
    clock,
    log: { info: log, warn: log, error: log },
    disk,
    ...change,
  })
  const stored =
    configuration === undefined ? new Uint8Array(0) : encodeConfiguration(configuration)
  const position = { index: asLogIndex(3), term: asTerm(1) }
  const machine = {
    open: () => ({ ...position, configuration: stored, chainHash: new Uint8Array(32) }),
    close: () => {},
  }
  return { repair, lines, failedStart: { identity: IDENTITY, stateMachine: machine } }
}

const stateMachineDamage = () =>
  new Error('open', { cause: new MachineDamaged('/data/kv.sqlite', 'a page') })
const logDamage = () => new UnusableData('damage', '/data/log/0000000001.log, offset 9: no')
const SET_ASIDE = '/data/damaged/2026-01-02T03-04-05.000Z'

t.test('a damaged state machine is set aside; log, vote and identity stay in place', async t => {
  const disk = await stoppedNode()
  const before = contents(disk)
  const { repair, failedStart, lines } = repairOn(disk)
  const error = stateMachineDamage()
  await repair.afterFailedStart(error, failedStart)
  const moved = ['kv.sqlite', 'kv.sqlite-wal', 'kv.sqlite.sums']
  const expected = Object.entries(before).map(([path, content]) => {
    return [moved.includes(content) ? `${SET_ASIDE}-machine-damaged/${content}` : path, content]
  })
  t.strictSame(contents(disk), Object.fromEntries(expected))
  t.match(lines.at(-1), /fetched again, .*the old files are in \/data\/damaged\/2026/)
  t.equal(await newestSetAside(disk, DATA), '2026-01-02T03-04-05.000Z-machine-damaged')
  await t.rejects(
    repair.afterFailedStart(error, failedStart),
    error,
    'damage that returns at once is not repaired again',
  )
})

t.test('a quarantined state machine is set aside with its snapshots and its record', async t => {
  const disk = await stoppedNode()
  const mark = new QuarantineFile(DATA, disk)
  const own = 'ab'.repeat(32)
  const majority = 'cd'.repeat(32)
  const written = { index: asLogIndex(9), own, majority, since: '2026-01-01T00:00:00.000Z' }
  t.equal(await mark.read(), null)
  await mark.write(written)
  t.match(await mark.read(), written)
  await repairOn(disk, { policy: 'never' }).repair.beforeStart()
  t.match(await mark.read(), written, 'with "repair": "never" the node stays quarantined')
  await repairOn(disk).repair.beforeStart()
  t.equal(await readQuarantine(disk, DATA), null)
  const to = `${SET_ASIDE}-machine-differs`
  t.equal(text(disk, `${to}/kv.sqlite`), 'kv.sqlite')
  t.equal(JSON.parse(text(disk, `${to}/quarantine.json`)).own, own)
  t.equal(text(disk, `${to}/snapshots/7.snapshot`), 'snapshots/7.snapshot')
  t.equal(
    text(disk, '/data/snapshots/staging'),
    'snapshots/staging',
    'a snapshot from the leader stays',
  )
  t.equal(text(disk, '/data/log/0000000001.log'), 'log/0000000001.log')
})

t.test(
  'a state machine that was found damaged while running is set aside at the next start',
  async t => {
    const marked = '{"kind":"damaged","problem":"kv.sqlite is damaged","since":"2026"}'
    const disk = await stoppedNode()
    disk.replace('/data/quarantine.json', Buffer.from(marked))
    const refused = repairOn(disk, { policy: 'never' }).repair.beforeStart()
    await t.rejects(refused, {
      reason: 'damage',
      message: /kv.sqlite is damaged.*move kv.sqlite\* and/,
    })
    await repairOn(disk).repair.beforeStart()
    t.equal(text(disk, `${SET_ASIDE}-machine-damaged/kv.sqlite`), 'kv.sqlite')
    for (const bytes of ['', '{}', '{"kind":"damaged"}', '{"kind":"differs","index":-1}']) {
      const unreadable = await stoppedNode()
      unreadable.replace('/data/quarantine.json', Buffer.from(bytes))
      const message = /quarantine.json is damaged/
      await t.rejects(repairOn(unreadable).repair.beforeStart(), { reason: 'damage', message })
    }
  },
)

t.test('only damage is repaired: foreign, missing or unreadable files are left alone', async t => {
  const disk = await stoppedNode()
  const before = contents(disk)
  const { repair, failedStart } = repairOn(disk)
  for (const error of [
    new UnusableData('identity', 'belongs to'),
    new UnusableData('lost', 'segment 2 is missing'),
    new UnusableData('owner', 'in use by another process'),
    Object.assign(new Error('EIO'), { code: 'EIO' }),
    new Error('open kv.sqlite', { cause: new Error('belongs to node9') }),
  ]) {
    t.equal(damagedPart(error), null)
    await t.rejects(repair.afterFailedStart(error, failedStart), error)
  }
  const { repair: never } = repairOn(disk, { policy: 'never' })
  await t.rejects(never.afterFailedStart(stateMachineDamage(), failedStart), { message: 'open' })
  await t.rejects(never.afterFailedStart(logDamage(), failedStart), { message: /offset 9/ })
  t.strictSame(contents(disk), before)
})

t.test('after ten repairs an operator has to look at the disk first', async t => {
  const disk = await stoppedNode()
  await disk.makeDirectory('/data/damaged')
  for (let at = 0; at < 10; at++) await disk.makeDirectory(`/data/damaged/${at}`)
  const before = contents(disk)
  const { repair, failedStart } = repairOn(disk)
  const message = /is damaged.* damaged\/ already contains 10 repairs: check this disk/
  await t.rejects(
    repair.afterFailedStart(new MachineDamaged('/data/kv.sqlite', 'a page'), failedStart),
    {
      message,
    },
  )
  t.strictSame(contents(disk), before)
  const marked = '{"kind":"damaged","problem":"kv.sqlite is damaged","since":"2026"}'
  disk.replace('/data/quarantine.json', Buffer.from(marked))
  await t.rejects(repair.beforeStart(), { message })
  disk.lose('/data/damaged/3')
  await repair.beforeStart()
  t.equal(text(disk, `${SET_ASIDE}-machine-damaged/kv.sqlite`), 'kv.sqlite')
})

t.test('a damaged log stays in place if no other member is known', async t => {
  const disk = await stoppedNode()
  const before = contents(disk)
  const { repair, failedStart } = repairOn(disk)
  await t.rejects(repair.afterFailedStart(logDamage(), failedStart), {
    reason: 'damage',
    message: /offset 9/,
  })
  t.strictSame(contents(disk), before)
})

t.test('an old copy is not replaced by a repair, and no repair removes its record', async t => {
  const disk = await stoppedNode()
  const record = new OldCopyFile(DATA, disk)
  const found = { leader: asNodeId('node0'), term: 2, acknowledged: 7 }
  await record.write(found)
  const before = contents(disk)
  const { repair, failedStart } = repairOn(disk, { agents: [await serve(t)] })
  await t.rejects(repair.afterFailedStart(logDamage(), failedStart), /offset 9.*is an old copy/)
  t.strictSame(contents(disk), before)
  await repair.afterFailedStart(stateMachineDamage(), failedStart)
  t.strictSame(await record.read(), found)
})

t.test('a damaged log is set aside only after the cluster has removed the node', async t => {
  const other = await serve(t)
  other.node.connected = false
  other.node.cutOff = true
  const disk = await stoppedNode()
  // The simulated disk cannot rename directories.
  for (const path of ['', '/7.snapshot', '/staging']) disk.lose(`/data/snapshots${path}`)
  const before = contents(disk)
  const { repair, failedStart, lines } = repairOn(disk, { agents: [other] })
  const repaired = repair.afterFailedStart(logDamage(), failedStart)
  while (
    !lines.some(line =>
      /^this node keeps asking to be removed from the cluster, and needs a majority of the voters to agree\. The cluster has not let go yet: .* answers 503: /.test(
        line,
      ),
    )
  )
    await pause()
  t.strictSame(contents(disk), before, 'nothing is moved without a majority')
  other.node.cutOff = false
  await repaired
  t.strictSame(other.node.changes, [{ kind: 'remove', id: 'node1', incarnation: 'one-1' }])
  const to = `${SET_ASIDE}-log-damaged`
  const stays = ['agent.json', 'kv.sqlite.lock', 'flight-node1-1.json', 'log/owner.lock']
  for (const [path, content] of Object.entries(before)) {
    const now = stays.includes(content) ? path : path.replace(DATA, to)
    t.equal(text(disk, now), content, now)
  }
  const address = `127.0.0.1:${other.http.port}`
  t.match(await readRejoin(disk, DATA), { via: [address], voter: true, former: 'one-1' })
})

t.test('a log outside the data directory is set aside next to it', async t => {
  const other = await serve(t)
  other.node.connected = false
  const disk = await stoppedNode()
  for (const path of ['', '/7.snapshot', '/staging']) disk.lose(`/data/snapshots${path}`)
  await disk.makeDirectory('/logs')
  disk.replace('/logs/0000000009.log', Buffer.from('elsewhere'))
  await disk.makeDirectory('/logs/damaged')
  disk.replace('/logs/damaged/of-before', Buffer.from('kept'))
  const paths = {
    dataDir: DATA,
    logDir: '/logs',
    stateMachineFiles: () => Promise.resolve('kv.sqlite'),
    foreignFiles: ['log'],
  }
  const { repair, failedStart } = repairOn(disk, { agents: [other], paths })
  await repair.afterFailedStart(logDamage(), failedStart)
  const name = '2026-01-02T03-04-05.000Z-log-damaged'
  t.equal(text(disk, `/logs/damaged/${name}/0000000009.log`), 'elsewhere')
  t.equal(text(disk, '/logs/damaged/of-before'), 'kept')
  t.equal(text(disk, `/data/damaged/${name}/identity.json`), 'identity.json')
  t.notOk(disk.paths().includes('/logs/0000000009.log'))
})

t.test('after a crash at any step of a repair, the next start finishes it', async t => {
  const plan = {
    moves: [
      { from: LOG, to: `${SET_ASIDE}/log`, names: ['0000000001.log', '0000000002.log'] },
      { from: DATA, to: SET_ASIDE, names: ['identity.json', 'kv.sqlite', 'gone.already'] },
    ],
    note: { name: 'rejoin.json', text: '{"a":1}' },
  }
  const whole = await stoppedNode()
  const first = whole.operations
  await setAside(whole, DATA, plan)
  const steps = whole.operations - first
  t.ok(steps > 10, `${steps} steps`)
  t.equal(await finishSetAside(whole, DATA), false, 'nothing is left to do')
  const expected = contents(whole)
  const before = contents(await stoppedNode())
  for (const crash of ['process died', 'power lost', 'power lost, names kept'] as const) {
    for (let step = 1; step <= steps; step++) {
      const disk = await stoppedNode()
      const start = disk.operations
      disk.plan = ({ number }) =>
        number === start + step ? { code: 'CRASH', keep: () => false } : null
      await t.rejects(setAside(disk, DATA, plan), /CRASH|crashed/)
      const next = disk.restarted(crash)
      const begun = await finishSetAside(next, DATA)
      const found = contents(next)
      for (const path of Object.keys(found)) if (path.endsWith('.tmp')) delete found[path]
      t.strictSame(
        found,
        begun || 'rejoin.json' in found ? expected : afterCrash(found),
        `${crash} at step ${step}`,
      )
    }
  }
  /** `finishSetAside` found no plan: either nothing was moved yet, or everything. */
  function afterCrash(found: Record<string, string>) {
    return `${SET_ASIDE}/kv.sqlite` in found ? expected : before
  }
})

t.test('with a damaged plan the node refuses to start, and says where the files are', async t => {
  const disk = await stoppedNode()
  disk.replace('/data/repair.json', Buffer.from('{"moves":'))
  const message = /repair.json is damaged.*The files it has moved are in \/data\/damaged\//
  await t.rejects(repairOn(disk).repair.beforeStart(), { reason: 'damage', message })
})

t.test(
  'a node rejoins by the members it knew last, then by its configuration; an edge stays an edge',
  async t => {
    const id = asNodeId
    const member = (name: string) => {
      return { id: id(name), address: `${name}:1`, raftBind: `${name}:2`, gateway: null }
    }
    const configuration = initialConfiguration(['a', 'b', 'c'].map(member))
    const nodes = ['a', 'b', 'd'].map(member)
    const known = { id: id('a'), configuration, nodes, join: null }
    t.strictSame(planRejoin(known), { via: ['b:1', 'c:1', 'd:1'], voter: true })
    const edge = { ...configuration.members[0], role: 'edge' as const }
    const asEdge = {
      outgoing: [],
      featureLevel: 0,
      members: [edge, ...configuration.members.slice(1)],
    }
    t.equal(planRejoin({ ...known, configuration: asEdge as Configuration }).voter, false)
    const none = { members: [], outgoing: [], featureLevel: 0 }
    const join = { via: ['e:1'], voter: false }
    const alone = planRejoin({ id: id('a'), configuration: none, nodes: [member('a')], join })
    t.strictSame(alone, { via: ['e:1'], voter: false })
  },
)

t.test('leaveCluster asks one agent after the other until a leader has agreed', async t => {
  const behind = await serve(t)
  const leader = await serve(t)
  for (const { node } of [behind, leader]) node.connected = false
  behind.node.leader = null
  leader.node.outcome = { kind: 'change-pending' }
  const leaderAddress = `127.0.0.1:${leader.http.port}`
  const lines: string[] = []
  const log = (_fields: object, line: string) => {
    lines.push(line)
    if (line.includes(leaderAddress)) leader.node.outcome = { kind: 'applied' }
  }
  await leaveCluster({
    id: IDENTITY.nodeId,
    incarnation: 'one 1/2',
    agents: ['127.0.0.1:1', `127.0.0.1:${behind.http.port}`, leaderAddress],
    clock: new SystemClock(),
    log: { info: log, warn: log, error: log },
    retryMs: 5,
  })
  t.match(leader.node.changes.at(-1), { kind: 'remove', id: 'node1', incarnation: 'one 1/2' })
  t.match(
    lines.join('\n'),
    /127.0.0.1:1 does not answer: .*\n.*answers 503: .*\n.*answers 503: an earlier/,
    'each refusal is logged',
  )
})

function pause(): Promise<void> {
  return new Promise(resolve => setTimeout(resolve, 5))
}
