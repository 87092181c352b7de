import t from 'tap'
import { Cluster, equalNodes } from './cluster.ts'
import { follower, leader } from './harness.ts'
import { appendEntries, appendReply, heartbeat, voteReply, voteRequest } from './messages.ts'

t.test('A1 no RequestVote is sent before term and vote are durable', async t => {
  const cluster = new Cluster(equalNodes(3, { log: [1], term: 1, commit: 1 }))
  cluster.slowDisk('a')
  cluster.startCampaign('a')
  cluster.deliver(/./)
  cluster.deliver(/./)
  t.hasStrict(cluster.node('a').raft.state, { term: 2, vote: 'a' })
  // With a vote request sent by now, a could win term 2 before its disk knows of that term.
  cluster.settle()
  t.equal(cluster.leader, null)
  t.strictSame(
    [...'bc'].map(name => cluster.term(name)),
    [1, 1],
  )
  cluster.crash('a')
  cluster.restart('a')
  cluster.fastDisk('a')
  t.equal(cluster.term('a'), 1)
  cluster.elect('a')
  t.equal(cluster.term('a'), 2, 'term 2 has one leader')
})

t.test('A1 after a crash, a former leader campaigns in a later term', async t => {
  const cluster = new Cluster(equalNodes(3, { log: [1], term: 1, commit: 1 }))
  cluster.elect('a')
  cluster.slowDisk('a')
  cluster.cut('a', 'c')
  cluster.propose('a', 'lost')
  cluster.deliver(/a→b/)
  cluster.crash('a')
  cluster.restart('a')
  cluster.fastDisk('a')
  cluster.heal()
  t.equal(cluster.term('a'), 2)
  cluster.run(30)
  const [first] = Object.values(cluster.logs())
  for (const log of Object.values(cluster.logs())) t.equal(log, first)
})

t.test('A1 every reply in a new term waits until the term is durable', async t => {
  const cases = [
    { message: voteRequest({ from: 'b', term: 5, last: [0, 0] }), answer: 'a→b vote t5 no' },
    {
      message: appendEntries({ from: 'b', term: 5, prev: [9, 4] }),
      answer: 'a→b refuse t5 prev 9 hint 1@1',
    },
    { message: appendEntries({ from: 'b', term: 5, prev: [1, 1] }), answer: 'a→b match t5 1' },
    { message: heartbeat({ from: 'b', term: 5 }), answer: 'a→b heartbeat-reply t5' },
  ]
  for (const { message, answer } of cases) {
    const a = follower({ log: [1], term: 1 })
    t.strictSame(a.receive(message), ['write t5 vote null commit 0 last 1@1', `  then ${answer}`])
    t.strictSame(a.receive(message), ['await t5 vote null commit 0 last 1@1', `  then ${answer}`])
    t.strictSame(a.fsync(), [answer, answer])
    t.strictSame(a.receive(message), [answer], 'the term is durable now')
  }
})

t.test('A1 a node that crashes while it votes does not vote twice', async t => {
  const a = follower({ term: 1 })
  a.receive(voteRequest({ from: 'b', term: 2 }))
  a.restart()
  t.match(a.raft.state, { term: 1, vote: null })
  t.strictSame(a.sent, [])
  a.receive(voteRequest({ from: 'c', term: 2 }))
  t.strictSame(a.fsync(), ['a→c vote t2 yes'])
  a.restart()
  t.strictSame(a.receive(voteRequest({ from: 'b', term: 2 })), ['a→b vote t2 no'])
})

t.test('A2, etcd#14370: a cluster of one commits and applies only after its own fsync', async t => {
  const a = follower({}, {}, ['a'])
  t.strictSame(a.tick(), ['write t1 vote a commit 0 last 0@0'])
  t.strictSame(a.fsync(1), ['write t1 vote a commit 0 add 1@1* last 1@1'])
  t.strictSame(a.fsync(1), ['apply 1..1: 1@1*'])
  t.strictSame(a.propose('x'), ['accepted 2@1: 0', 'write t1 vote a commit 1 add 2@1=x last 2@1'])
  t.equal(a.raft.state.commit, 1)
  t.strictSame(a.fsync(1), ['apply 2..2: 2@1=x'])
})

t.test('A2 a follower applies a committed entry only once its own copy is durable', async t => {
  const a = follower({ term: 1, vote: 'b' })
  const lines = a.receive(appendEntries({ from: 'b', term: 1, entries: [1], commit: 1 }))
  t.notOk(lines.some(line => line.startsWith('apply')))
  t.equal(a.raft.state.commit, 1)
  t.strictSame(a.fsync(), ['a→b match t1 1', 'apply 1..1: 1@1'])
})

t.test(
  'A3 the completion of an old write does not cover an entry that was replaced and received again',
  async t => {
    const a = follower({ log: [1], term: 3, vote: 'b' }, {}, ['a', 'b', 'c', 'd', 'e'])
    a.receive(appendEntries({ from: 'b', term: 3, prev: [1, 1], entries: [3] }))
    a.receive(appendEntries({ from: 'c', term: 4, prev: [1, 1], entries: [4] }))
    a.receive(heartbeat({ from: 'd', term: 5 }))
    const again = appendEntries({ from: 'd', term: 5, prev: [1, 1], entries: [3] })
    a.receive(again)
    a.fsync(3)
    t.equal(a.log(), '1@1 2@4', 'this is what a crash would leave')
    t.strictSame(a.receive(again), [
      'await t5 vote null commit 0 last 2@3',
      '  then a→d match t5 2',
    ])
    t.equal(a.raft.durable, 1)
    t.strictSame(a.fsync(1), ['a→d match t5 2'])
    t.equal(a.log(), '1@1 2@3')
  },
)

t.test('A3 the completion of a write of an earlier term does not make entries durable', async t => {
  const a = follower({ log: [1], term: 1, vote: 'b' })
  a.receive(appendEntries({ from: 'b', term: 1, prev: [1, 1], entries: [1] }))
  a.tickUntilCampaign()
  a.receive(voteReply({ from: 'b', term: 2, preVote: true }))
  a.fsync(1)
  t.equal(a.raft.durable, 1, 'written in term 1, completed in term 2')
  a.fsync(1)
  t.equal(a.raft.durable, 2, 'the next write covers it again')
})

t.test('A4, thesis 10.2.1: a leader sends entries before its own write is complete', async t => {
  const a = leader({ term: 1 })
  a.receive(appendReply('b', 2, 1))
  a.receive(appendReply('c', 2, 1))
  t.strictSame(a.propose('x'), [
    'accepted 2@2: 0',
    'a→b append t2 after 1@2: 2@2=x commit 1',
    'a→c append t2 after 1@2: 2@2=x commit 1',
    'write t2 vote a commit 1 add 2@2=x last 2@2',
  ])
})

t.test(
  'A4, thesis 10.2.1: followers alone can commit an entry; the leader applies it once it is durable there too',
  async t => {
    const a = leader({ term: 1 })
    a.receive(appendReply('b', 2, 1))
    a.receive(appendReply('c', 2, 1))
    a.propose('x')
    a.receive(appendReply('b', 2, 2))
    t.equal(a.raft.state.commit, 1, 'one copy')
    t.strictSame(a.receive(appendReply('c', 2, 2)), [
      'a→b append t2 after 2@2: commit 2',
      'a→c append t2 after 2@2: commit 2',
    ])
    t.equal(a.raft.state.commit, 2)
    t.equal(a.raft.state.applied, 1)
    t.strictSame(a.fsync(), ['apply 2..2: 2@2=x'])
  },
)

t.test('A5 the commit index is written at once if it may cover a change of membership', async t => {
  const a = follower({ log: [1, 1], term: 1, vote: 'b' })
  t.strictSame(a.receive(heartbeat({ from: 'b', term: 1, commit: 2 })), [
    'apply 1..2: from disk',
    'a→b heartbeat-reply t1',
    'write t1 vote b commit 2 last 2@1',
  ])
})

t.test(
  'A5 a write of entries includes the commit index, which is not written by itself',
  async t => {
    const a = follower({ log: [], term: 1, vote: 'b' })
    a.receive(appendEntries({ from: 'b', term: 1, prev: [0, 0], entries: [1, 1] }))
    a.fsync()
    t.notMatch(a.receive(heartbeat({ from: 'b', term: 1, commit: 2 })).join(), 'write')
    t.strictSame(a.receive(appendEntries({ from: 'b', term: 1, prev: [2, 1], entries: [1] })), [
      'write t1 vote b commit 2 add 3@1 last 3@1',
      '  then a→b match t1 3',
    ])
  },
)

t.test('a deposed leader keeps its entries until the next leader replaces them', async t => {
  const a = leader({ term: 1 })
  a.propose('x')
  a.receive(heartbeat({ from: 'b', term: 3 }))
  t.equal(a.raft.last.index, 2)
  t.strictSame(a.receive(appendEntries({ from: 'b', term: 3, entries: [3] })), [
    'write t3 vote null commit 0 cut 1 add 1@3 last 1@3',
    '  then a→b match t3 1',
  ])
  a.fsync()
  t.equal(a.log(), '1@3')
})

t.test('committed entries survive a crash of all nodes', async t => {
  const cluster = new Cluster(equalNodes(3))
  cluster.elect('a')
  cluster.propose('a', 'x')
  cluster.settle()
  for (const name of 'abc') cluster.crash(name)
  for (const name of 'abc') cluster.restart(name)
  cluster.run(100)
  t.not(cluster.leader, null)
  for (const log of Object.values(cluster.logs())) t.match(log, /^1@1\* 2@1=x 3@/)
})
