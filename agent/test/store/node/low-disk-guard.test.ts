import t from 'tap'
import { asNodeId, type NodeId } from '../../../src/raft/types.ts'
import type { TransferOutcome } from '../../../src/store/api/node-api.ts'
import { DiskSpaceMonitor, LowDiskGuard } from '../../../src/store/node/low-disk-guard.ts'
import { MEMBERS, SimulatedNode } from '../../server/http/simulated-node.ts'
import { ManualClock } from './manual-clock.ts'

const MB = 1024 * 1024
const LOG = '/log'
const DATA = '/data'

/** A monitor for two directories with the free space of `free`; `reports` has all calls of `onChange`. */
function monitorOf(free: Map<string, number>, whole: number) {
  const clock = new ManualClock()
  const reports: (boolean | string)[] = []
  const measure = async (directory: string) => {
    const found = free.get(directory)
    if (found === undefined) throw new Error('no such directory')
    return { free: found, whole }
  }
  const onChange = (isLow: boolean, why: string) => reports.push(isLow, why)
  const monitor = new DiskSpaceMonitor({ directories: [LOG, DATA], clock, onChange, measure })
  return { monitor, reports, clock }
}

t.test('a disk is low below the reserve, until it has 25 % more than that', async t => {
  const free = new Map([
    [LOG, 64 * MB],
    [DATA, 64 * MB],
  ])
  const { monitor, reports } = monitorOf(free, 100_000 * MB)
  await monitor.check()
  t.equal(monitor.isLow, false)
  free.set(DATA, 64 * MB - 1)
  await monitor.check()
  t.equal(monitor.isLow, true)
  t.strictSame(reports, [true, `${64 * MB - 1} bytes free at /data, ${64 * MB} needed`])
  free.set(DATA, 80 * MB - 1)
  await monitor.check()
  t.equal(monitor.isLow, true, 'the state does not flap')
  free.set(DATA, 80 * MB)
  await monitor.check()
  t.equal(monitor.isLow, false)
  t.equal(reports.length, 4, 'each change is reported once')
})

t.test('one low disk is enough, and both must have enough space again', async t => {
  const free = new Map([
    [LOG, 1],
    [DATA, 1],
  ])
  const { monitor, reports } = monitorOf(free, 100_000 * MB)
  await monitor.check()
  free.set(LOG, 100 * MB)
  await monitor.check()
  t.equal(monitor.isLow, true)
  free.set(DATA, 100 * MB)
  await monitor.check()
  t.equal(monitor.isLow, false)
  t.strictSame([reports[0], reports[2], reports.length], [true, false, 4])
})

t.test(
  'a small disk has a smaller reserve; a disk that cannot be read keeps its state',
  async t => {
    const free = new Map([
      [LOG, 5 * MB],
      [DATA, 5 * MB],
    ])
    const { monitor } = monitorOf(free, 100 * MB)
    await monitor.check()
    t.equal(monitor.isLow, false)
    free.set(LOG, 5 * MB - 1)
    await monitor.check()
    t.equal(monitor.isLow, true)
    free.clear()
    await monitor.check()
    t.equal(monitor.isLow, true)
  },
)

t.test('checks once a second until it is stopped', async t => {
  const free = new Map([
    [LOG, 1],
    [DATA, 1],
  ])
  const { monitor, clock } = monitorOf(free, 100 * MB)
  const end = monitor.start()
  clock.advance(999)
  t.equal(monitor.isLow, false)
  clock.advance(1)
  await monitor.check()
  await new Promise(resolve => setImmediate(resolve))
  t.equal(monitor.isLow, true)
  end()
  t.equal(clock.pending, 0)
})

/** A leader that is connected to `linked`, and records the targets of leadership transfers. */
class LeadingNode extends SimulatedNode {
  readonly targets: (NodeId | null)[] = []
  linked = ['node1', 'node2']

  override async transferLeadership(to: NodeId | null = null): Promise<TransferOutcome> {
    this.targets.push(to)
    return { kind: 'failed' }
  }

  override status() {
    const status = super.status()
    const [first] = status.links
    if (first === undefined) throw new Error('a link is shown')
    return { ...status, links: this.linked.map(id => ({ ...first, peer: asNodeId(id) })) }
  }
}

function guardedLeader() {
  const node = new LeadingNode()
  const clock = new ManualClock()
  const diskSpace = { isLow: false }
  return { node, clock, diskSpace, guard: new LowDiskGuard(node, { clock, diskSpace }) }
}

t.test(
  'a leader with a low disk rejects writes and offers the leadership to one voter after the other',
  async t => {
    const { node, clock, diskSpace, guard } = guardedLeader()
    await guard.check()
    t.strictSame(node.targets, [], 'enough space')
    diskSpace.isLow = true
    t.strictSame(await guard.propose(Buffer.from('x')), { kind: 'no-room' })
    t.equal(node.proposals, 0)
    const checkAfter = async (ms: number) => {
      clock.advance(ms)
      await guard.check()
    }
    await checkAfter(0)
    t.strictSame(node.targets, ['node1'])
    await checkAfter(29_999)
    t.equal(node.targets.length, 1, 'at most one transfer in 30 s')
    await checkAfter(1)
    await checkAfter(30_000)
    t.strictSame(node.targets, ['node1', 'node2', 'node1'])
    node.linked = ['node2']
    await checkAfter(30_000)
    t.equal(node.targets.at(-1), 'node2', 'only connected voters are asked')
    diskSpace.isLow = false
    await checkAfter(30_000)
    t.equal(node.targets.length, 4)
  },
)

t.test(
  'a follower answers as usual; edges are never asked, nor is anyone if there is no other voter',
  async t => {
    const { node, clock, diskSpace, guard } = guardedLeader()
    diskSpace.isLow = true
    node.leader = 'node1'
    t.strictSame(await guard.propose(Buffer.from('x')), { kind: 'not-leader', leader: 'node1' })
    await guard.check()
    t.strictSame(node.targets, [])
    node.leader = 'node0'
    node.members = MEMBERS.map(member => ({
      ...member,
      role: member.id === 'node0' ? 'voter' : 'edge',
    }))
    await guard.check()
    t.strictSame(node.targets, [])
    node.members = MEMBERS
    const end = guard.start()
    clock.advance(500)
    t.strictSame(node.targets, ['node1'], 'checks by itself')
    end()
    t.equal(clock.pending, 0)
  },
)

t.test('all other calls go to the node', async t => {
  const { node, diskSpace, guard } = guardedLeader()
  diskSpace.isLow = true
  t.strictSame(guard.status(), node.status())
  t.strictSame(guard.metrics().campaigns, node.metrics().campaigns)
  t.strictSame(await guard.readBarrier(1), await node.readBarrier())
  const prefix = new Uint8Array(0)
  t.strictSame(
    await guard.query({ kind: 'keys', prefix, separator: prefix }),
    await node.query({ kind: 'keys', prefix, separator: prefix }),
  )
  t.equal(await guard.waitApplied(node.status().appliedIndex, 1), true)
  const change = { kind: 'remove', id: asNodeId('node2') } as const
  t.strictSame(await guard.transferLeadership(null), { kind: 'failed' })
  t.strictSame(await guard.changeMembership(change), { kind: 'applied' })
  t.equal(node.changes.length, 1, 'the membership can change: a new member may have a larger disk')
})
