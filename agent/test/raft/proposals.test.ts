import t from 'tap'
import { asNodeId } from '../../src/raft/types.ts'
import { Cluster, equalNodes } from './cluster.ts'
import { candidate, follower, leader } from './harness.ts'
import { appendReply, heartbeat, heartbeatReply } from './messages.ts'

t.test('not-leader: a follower rejects proposals and appends nothing', async t => {
  const a = follower({ term: 1, vote: 'b' })
  a.receive(heartbeat({ from: 'b', term: 1 }))
  t.strictSame(a.propose('x', 'y'), ['reject not-leader: 0 1'])
  t.equal(a.raft.last.index, 0)
})

t.test('no-leader: without a known leader, proposals are rejected', async t => {
  t.strictSame(follower({ term: 1 }).propose('x'), ['reject no-leader: 0'])
  t.strictSame(candidate({ term: 1 }).propose('x'), ['reject no-leader: 0'])
})

t.test('B5 proposals above the limit of entries are rejected, the others accepted', async t => {
  const a = leader({ term: 1 }, { uncommittedEntriesMax: 3 })
  t.strictSame(
    a.propose('x', 'y', 'z').filter(line => !line.startsWith('write')),
    ['reject overloaded: 2', 'accepted 2@2: 0 1'],
    'the no-op is the first of three',
  )
  t.equal(a.raft.last.index, 3)
  t.strictSame(a.propose('z'), ['reject overloaded: 0'])
  a.fsync()
  a.receive(appendReply('b', 2, 3))
  t.equal(a.propose('z')[0], 'accepted 4@2: 0', 'a commit frees capacity')
})

t.test('B5 proposals above the limit of bytes are rejected', async t => {
  const a = leader({ term: 1 }, { uncommittedBytesMax: 50 })
  a.fsync()
  a.receive(appendReply('b', 2, 1))
  t.equal(a.propose('0123456789')[0], 'accepted 2@2: 0')
  t.strictSame(a.propose('0123456789'), ['reject overloaded: 0'], '31 of 50 are taken')
  a.fsync()
  a.receive(appendReply('b', 2, 2))
  t.equal(a.propose('0123456789')[0], 'accepted 3@2: 0')
})

t.test('B5 a proposal above the limit is accepted if nothing is uncommitted', async t => {
  const a = leader({ term: 1 }, { uncommittedBytesMax: 5 })
  t.strictSame(a.propose('0123456789'), ['reject overloaded: 0'], 'the no-op is uncommitted')
  a.fsync()
  a.receive(appendReply('b', 2, 1))
  t.equal(a.propose('0123456789')[0], 'accepted 2@2: 0')
})

t.test('B5 proposals that arrive together share one write', async t => {
  const a = leader({ term: 1 })
  const writes = a.propose('x', 'y', 'z').filter(line => line.startsWith('write'))
  t.strictSame(writes, ['write t2 vote a commit 0 add 2@2=x 3@2=y 4@2=z last 4@2'])
})

t.test('without connections to a majority, a leader rejects proposals at once', async t => {
  const a = leader({ term: 1 })
  a.step({ kind: 'unreachable', peer: asNodeId('b') })
  t.equal(a.propose('x')[0], 'accepted 2@2: 0', 'a and c are a majority')
  a.step({ kind: 'unreachable', peer: asNodeId('c') })
  t.strictSame(a.propose('y'), ['reject no-leader: 0'])
  t.equal(a.raft.last.index, 2)
  a.receive(heartbeatReply('c', 2))
  t.equal(a.propose('y')[0], 'accepted 3@2: 0')
})

t.test('a lost connection matters only to a leader, and only to its peers', async t => {
  t.strictSame(follower().step({ kind: 'unreachable', peer: asNodeId('b') }), [])
  t.strictSame(leader({ term: 1 }).step({ kind: 'unreachable', peer: asNodeId('z') }), [])
})

t.test('an entry that a later leader replaced is applied on no node', async t => {
  const cluster = new Cluster(equalNodes(3))
  cluster.elect('a')
  cluster.isolate('a')
  cluster.propose('a', 'x')
  cluster.settle()
  cluster.elect('b')
  cluster.propose('b', 'y')
  cluster.settle()
  cluster.heal()
  cluster.run(10)
  for (const log of Object.values(cluster.logs())) t.equal(log, '1@1* 2@2* 3@2=y')
})

t.test('an old leader steps down when any peer replies with a newer term', async t => {
  const cluster = new Cluster(equalNodes(3))
  cluster.elect('a')
  cluster.isolate('a')
  cluster.elect('b')
  cluster.heal()
  cluster.tick('a', 2)
  cluster.deliver(/a→. heartbeat t/)
  cluster.deliver(/heartbeat-reply t2/)
  t.match(cluster.node('a').raft.state, { term: 2, role: { kind: 'follower' } })
})
