import t from 'tap'
import { until } from '../../../../scripts/lib/until.ts'
import { asLogIndex, asNodeId } from '../../../src/raft/types.ts'
import type { WriteOutcome } from '../../../src/store/api/node-api.ts'
import { LeadershipTransfers } from '../../../src/store/node/leadership-transfer.ts'
import { InProcessCluster } from './in-process-cluster.ts'

const bytes = (text: string) => Buffer.from(text)

t.test('writes are applied on every node, in the same order, once', async t => {
  const cluster = await InProcessCluster.start(3)
  t.teardown(() => cluster.stop())
  const { node } = await cluster.leader()
  const commands = Array.from({ length: 300 }, (_, at) => `c${at}`)
  const outcomes = await Promise.all(commands.map(command => node.propose(bytes(command))))
  t.ok(outcomes.every(({ kind }) => kind === 'applied'))
  t.strictSame(await cluster.converged(300), commands)
})

t.test('proposals of one tick share a write to the log', async t => {
  const cluster = await InProcessCluster.start(1)
  t.teardown(() => cluster.stop())
  const { node, log } = await cluster.leader()
  let writes = 0
  const persist = log.persist.bind(log)
  log.persist = batch => {
    writes++
    return persist(batch)
  }
  await Promise.all(Array.from({ length: 200 }, (_, at) => node.propose(bytes(`${at}`))))
  t.ok(writes <= 3, `${writes} writes`)
})

t.test('a follower rejects a write and names the leader', async t => {
  const cluster = await InProcessCluster.start(3)
  t.teardown(() => cluster.stop())
  const leader = await cluster.leader()
  const follower = cluster.replicas.find(({ id }) => id !== leader.id)
  const refused = await until('the follower knows its leader', async () => {
    const outcome = await follower?.node.propose(bytes('x'))
    return outcome?.kind === 'not-leader' ? outcome : undefined
  })
  t.strictSame(refused, { kind: 'not-leader', leader: leader.id })
  await cluster.write('y')
  t.strictSame(await cluster.converged(1), ['y'])
})

t.test('a disconnected leader never acknowledges a write, and its entry is replaced', async t => {
  const cluster = await InProcessCluster.start(3)
  t.teardown(() => cluster.stop())
  const old = await cluster.leader()
  cluster.network.isolate(old.id)
  const lost = old.node.propose(bytes('lost'))
  await until('another leader', async () => {
    const other = cluster.replicas.find(
      ({ id, node }) => id !== old.id && node.status().role === 'leader',
    )
    const outcome = await other?.node.propose(bytes('kept'))
    return outcome?.kind === 'applied' ? outcome : undefined
  })
  cluster.network.heal()
  t.not((await lost).kind, 'applied')
  t.strictSame(await cluster.converged(1), ['kept'])
})

t.test('without a majority a write is rejected or unknown, and local reads go on', async t => {
  const cluster = await InProcessCluster.start(3)
  t.teardown(() => cluster.stop())
  await cluster.write('a')
  await cluster.converged(1)
  const leader = await cluster.leader()
  cluster.network.isolate(leader.id)
  await until('the leader steps down', () =>
    leader.node.status().role === 'leader' ? undefined : true,
  )
  t.strictSame(await leader.node.propose(bytes('b')), { kind: 'no-leader' })
  t.strictSame(await leader.node.query(null), ['a'])
  t.notOk(leader.node.status().ready)
})

t.test('waitApplied resolves when the entry is applied, or to false after its timeout', async t => {
  const cluster = await InProcessCluster.start(3)
  t.teardown(() => cluster.stop())
  const outcome = await cluster.write('a')
  if (outcome.kind !== 'applied') throw new Error('unreachable')
  for (const { node, machine } of cluster.replicas) {
    t.equal(await node.waitApplied(outcome.position.index, 5_000), true)
    t.strictSame(machine.commands, ['a'])
  }
  const beyond = asLogIndex(outcome.position.index + 100)
  t.equal(await (await cluster.leader()).node.waitApplied(beyond, 50), false)
})

t.test('a failed write stops the node, and nothing is acknowledged', async t => {
  const cluster = await InProcessCluster.start(1)
  const { node, log, fatal } = await cluster.leader()
  log.persist = () => Promise.reject(new Error('EIO'))
  const outcome = await node.propose(bytes('a'))
  t.strictSame(outcome, { kind: 'unknown' })
  t.match(fatal, [{ message: 'EIO' }])
  t.strictSame(await node.propose(bytes('b')), { kind: 'no-leader' })
})

t.test('a state machine that cannot be read stops the node', async t => {
  const cluster = await InProcessCluster.start(1)
  const { node, machine, fatal } = await cluster.leader()
  machine.query = () => {
    throw new Error('damaged')
  }
  await t.rejects(node.query(null), /damaged/)
  t.match(fatal, [{ message: 'damaged' }])
  t.notOk(node.status().ready)
})

t.test('a node is ready when it has caught up with a known leader', async t => {
  const cluster = await InProcessCluster.start(3)
  t.teardown(() => cluster.stop())
  await cluster.write('a')
  for (const { node } of cluster.replicas) {
    await until('all nodes are ready', () => node.status().ready)
  }
  const staleness = await until('each has proven how old it is', () => {
    const all = cluster.replicas.map(({ node }) => node.status().stalenessMs)
    return all.includes(null) ? undefined : all
  })
  t.ok(
    staleness.every(ms => ms !== null && ms < 10_000),
    staleness.join(),
  )
})

t.test('no node is ready before a new leader has committed an entry', async t => {
  const cluster = await InProcessCluster.start(3)
  t.teardown(() => cluster.stop())
  let resumeDisks = () => {}
  const disks = new Promise<void>(resolve => {
    resumeDisks = resolve
  })
  for (const { log } of cluster.replicas) {
    const persist = log.persist.bind(log)
    log.persist = async batch => {
      if (batch.entries.length > 0) await disks
      return persist(batch)
    }
  }
  const statuses = () => cluster.replicas.map(({ node }) => node.status())
  const waiting = await until('a follower has the first entry of the leader', () =>
    statuses().find(
      ({ role, lastIndex, commitIndex }) => role === 'follower' && lastIndex > commitIndex,
    ),
  ).finally(resumeDisks)
  t.notOk(waiting.ready)
  await until('all nodes are ready', () => statuses().every(({ ready }) => ready))
})

t.test(
  'a linearizable read on any node shows all writes that were acknowledged before',
  async t => {
    const cluster = await InProcessCluster.start(3)
    t.teardown(() => cluster.stop())
    for (let round = 0; round < 20; round++) {
      await cluster.write(`w${round}`)
      for (const { node, machine } of cluster.replicas) {
        t.equal((await node.readBarrier(5_000)).kind, 'ready')
        t.equal(machine.commands.at(-1), `w${round}`)
      }
    }
  },
)

t.test('a disconnected leader answers no linearizable read', async t => {
  const cluster = await InProcessCluster.start(3)
  t.teardown(() => cluster.stop())
  await cluster.write('a')
  const old = await cluster.leader()
  cluster.network.isolate(old.id)
  t.strictSame(await old.node.readBarrier(5_000), { kind: 'no-leader' })
})

t.test('resigning the leadership loses no write and costs no election timeout', async t => {
  const cluster = await InProcessCluster.start(3)
  t.teardown(() => cluster.stop())
  const old = await cluster.leader()
  const before = Array.from({ length: 50 }, (_, at) => old.node.propose(bytes(`before ${at}`)))
  await cluster.write('appended')
  const handedOver = old.node.resignLeadership(5_000)
  const during = Array.from({ length: 50 }, (_, at) => old.node.propose(bytes(`during ${at}`)))
  await handedOver
  t.not(old.node.status().role, 'leader')
  t.not(old.node.status().leader, null)
  const kinds = (outcomes: WriteOutcome[]) => new Set(outcomes.map(({ kind }) => kind))
  t.strictSame(kinds(await Promise.all(before)), new Set(['applied']))
  t.strictSame(kinds(await Promise.all(during)), new Set(['no-leader']))
  t.equal((await cluster.converged(51)).length, 51)
})

t.test('a leader that resigns asks again after a transfer has failed', async t => {
  const self = asNodeId('n1')
  const other = asNodeId('n2')
  const members = [self, other].map(id => ({ id, role: 'voter' }))
  const leading = { role: { kind: 'leader' }, configuration: { members, outgoing: [] } }
  const options = { identity: { nodeId: self }, clock: { now: () => 0 }, electionTimeoutMs: 100 }
  let requests = 0
  const transfers = new LeadershipTransfers(options as never, () => requests++)
  const resigned = transfers.resign(leading as never, 1_000)
  for (const now of [50, 100, 120]) transfers.tick(now, self, 0)
  transfers.tick(200, other, 0)
  await resigned
  t.equal(requests, 2)
})

t.test('a burst of writes waits, and is applied in its order', async t => {
  const cluster = await InProcessCluster.start(3)
  t.teardown(() => cluster.stop())
  await cluster.write('first')
  const { node } = await cluster.leader()
  const commands = Array.from({ length: 3_000 }, (_, at) => `${at}`)
  const outcomes = await Promise.all(commands.map(command => node.propose(bytes(command))))
  t.strictSame(new Set(outcomes.map(({ kind }) => kind)), new Set(['applied']))
  t.strictSame(await cluster.converged(3_001), ['first', ...commands])
})
