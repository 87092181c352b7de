import { once } from 'node:events'
import t, { type Test } from 'tap'
import { type JobLease, startClusterJob } from '../../src/platform/cluster-job.ts'
import { operation } from '../../src/store/api/kv/transaction.ts'
import { SimulatedNode } from '../server/http/simulated-node.ts'
import { ManualClock } from '../store/node/manual-clock.ts'

const SILENT = { info() {}, warn() {}, error() {} }
const KEY = Buffer.from('k')

/** A member whose job runs until `finish`, or until it loses the lock. */
function startMember(t: Test, node: SimulatedNode) {
  const clock = new ManualClock()
  const member = {
    isWanted: true,
    leases: [] as JobLease[],
    finish: (): void => {},
    async tick(ms = 250): Promise<void> {
      clock.advance(ms)
      for (let turn = 0; turn < 20; turn++) await new Promise(setImmediate)
    },
  }
  const run = (lease: JobLease) =>
    new Promise<void>(resolve => {
      member.leases.push(lease)
      member.finish = resolve
      void once(lease.signal, 'abort').then(() => resolve())
    })
  const isWanted = () => member.isWanted
  t.teardown(startClusterJob({ name: 'job', node, clock, logger: SILENT, isWanted, run }))
  return member
}

t.test('the lock is held only while there is work', async t => {
  const node = new SimulatedNode()
  const member = startMember(t, node)
  member.isWanted = false
  await member.tick()
  t.equal(node.proposals, 0)
  member.isWanted = true
  await member.tick()
  t.match(node.machine.query({ kind: 'sessions', id: null }).sessions, [{ node: 'node0' }])
  t.same(await member.leases[0]?.write([operation('get', KEY)]), {
    kind: 'failures',
    failures: [{ operationIndex: 0, reason: 'no-key' }],
  })
  member.isWanted = false
  member.finish()
  await member.tick()
  t.same(node.machine.query({ kind: 'sessions', id: null }).sessions, [])
})

t.test('a paused holder can write nothing after another has taken over', async t => {
  const node = new SimulatedNode()
  const paused = startMember(t, node)
  const next = startMember(t, node)
  await paused.tick()
  await next.tick()
  const old = paused.leases[0] as JobLease
  const current = next.leases[0] as JobLease
  t.ok(current.token > old.token)
  await t.rejects(old.write([operation('set', KEY)]), /no longer holds the lock/)
  t.ok(old.signal.aborted)
  t.equal(node.machine.query({ kind: 'get', key: KEY }).row, null)
  t.match(await current.write([operation('set', KEY)]), { rows: { length: 1 } })
  node.leader = 'node1'
  await next.tick()
  t.ok(current.signal.aborted, 'the job ends with the leadership')
})
