import t from 'tap'
import { until } from '../../../../scripts/lib/until.ts'
import { InProcessCluster } from './in-process-cluster.ts'

const bytes = (text: string) => Buffer.from(text)

t.test('a write that arrives before the election is over gets the new leader', async t => {
  const cluster = await InProcessCluster.start(3, { leaderWaitMs: 60_000 })
  t.teardown(() => cluster.stop())
  const outcomes = await Promise.all(
    cluster.replicas.map(({ id, node }) => node.propose(bytes(id))),
  )
  const leader = await cluster.leader()
  const applied = cluster.replicas.filter((_, at) => outcomes[at]?.kind === 'applied')
  t.ok(applied.length <= 1)
  for (const outcome of outcomes) {
    if (outcome.kind !== 'applied') t.match(outcome, { kind: 'not-leader', leader: leader.id })
  }
  t.strictSame(
    await cluster.converged(applied.length),
    applied.map(({ id }) => id),
  )
})

t.test('a linearizable read that arrives before the election is over is answered', async t => {
  const cluster = await InProcessCluster.start(3, { leaderWaitMs: 60_000 })
  t.teardown(() => cluster.stop())
  const outcomes = await Promise.all(cluster.replicas.map(({ node }) => node.readBarrier(60_000)))
  t.strictSame(new Set(outcomes.map(({ kind }) => kind)), new Set(['ready']))
})

t.test('writes that wait for a leader are applied once, in their order', async t => {
  const cluster = await InProcessCluster.start(1, { leaderWaitMs: 60_000 })
  t.teardown(() => cluster.stop())
  const [only] = cluster.replicas
  const commands = Array.from({ length: 50 }, (_, at) => `c${at}`)
  // The node has just started, so the election is still to come.
  const outcomes = await Promise.all(commands.map(command => only?.node.propose(bytes(command))))
  t.ok(outcomes.every(outcome => outcome?.kind === 'applied'))
  t.strictSame(await cluster.converged(50), commands)
})

t.test('without a leader the wait ends, and the write did not happen', async t => {
  const cluster = await InProcessCluster.start(3, { leaderWaitMs: 100 })
  t.teardown(() => cluster.stop())
  await cluster.write('a')
  const leader = await cluster.leader()
  cluster.network.isolate(leader.id)
  await until('the leader steps down', () =>
    leader.node.status().role === 'leader' ? undefined : true,
  )
  t.strictSame(await leader.node.propose(bytes('b')), { kind: 'no-leader' })
  t.equal(leader.node.metrics().queued.proposals, 0)
  cluster.network.heal()
  await cluster.write('c')
  t.strictSame(await cluster.converged(2), ['a', 'c'])
})

t.test('a write waits no longer than its client', async t => {
  const cluster = await InProcessCluster.start(3, { leaderWaitMs: 3_600_000 })
  t.teardown(() => cluster.stop())
  const { id, node } = await cluster.leader()
  cluster.network.isolate(id)
  await until('nobody leads', () => node.status().leader === null)
  const connection = { destroyed: false }
  const write = (waitMs: number | null) => node.propose(bytes('a'), null, { waitMs, connection })
  t.strictSame(await write(0), { kind: 'no-leader' })
  t.strictSame(await write(30), { kind: 'no-leader' })

  const waiting = Array.from({ length: 2_000 }, () => write(null))
  await node.readBarrier(30)
  connection.destroyed = true
  const dropped = (await Promise.all(waiting)).filter(({ kind }) => kind === 'no-leader')
  t.equal(dropped.length, 2_000, 'the writes of a closed connection are dropped')

  const last = node.propose(bytes('b'))
  node.stopAwaitingLeader()
  t.strictSame(await last, { kind: 'no-leader' }, 'a stopping node keeps none')
})
