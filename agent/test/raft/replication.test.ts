import t from 'tap'
import { asLogIndex, asNodeId } from '../../src/raft/types.ts'
import { Cluster, equalNodes } from './cluster.ts'
import { candidate, follower, leader, type Member } from './harness.ts'
import { appendEntries, appendRefusal, appendReply, heartbeatReply, voteReply } from './messages.ts'

/** A leader of term 2 whose followers have all entries. */
function settled(limits: Parameters<typeof leader>[1] = {}): Member {
  const a = leader({ term: 1 }, limits)
  a.receive(appendReply('b', 2, 1))
  a.receive(appendReply('c', 2, 1))
  return a
}

const toB = (lines: readonly string[]): string[] => lines.filter(line => line.startsWith('a→b'))

t.test('a full window of messages stops the stream until a reply arrives', async t => {
  const a = settled({ window: { messagesMax: 2, bytesMax: 1000 } })
  t.strictSame(toB(a.propose('x')), ['a→b append t2 after 1@2: 2@2=x commit 1'])
  t.strictSame(toB(a.propose('y')), ['a→b append t2 after 2@2: 3@2=y commit 1'])
  t.strictSame(toB(a.propose('z')), [], 'two messages are unacknowledged')
  t.strictSame(a.receive(appendReply('b', 2, 2)), ['a→b append t2 after 3@2: 4@2=z commit 1'])
  t.strictSame(a.receive(appendReply('b', 2, 4)), [])
})

t.test('a full window of bytes stops the stream', async t => {
  const a = settled({ window: { messagesMax: 100, bytesMax: 40 } })
  t.equal(toB(a.propose('x')).length, 1)
  t.equal(toB(a.propose('y')).length, 1, '22 of 40 bytes')
  t.strictSame(toB(a.propose('z')), [], '44 bytes')
  t.strictSame(a.receive(appendReply('b', 2, 2)), ['a→b append t2 after 3@2: 4@2=z commit 1'])
})

t.test('a message carries entries up to its limit, and at least one', async t => {
  const a = settled({ messageBytesMax: 45 })
  t.strictSame(toB(a.propose('x', 'y', 'z', '0123456789012345678901234567890123456789')), [
    'a→b append t2 after 1@2: 2@2=x 3@2=y commit 1',
    'a→b append t2 after 3@2: 4@2=z commit 1',
    'a→b append t2 after 4@2: 5@2=0123456789012345678901234567890123456789 commit 1',
  ])
})

t.test(
  'etcd#14633, B4: an empty append follows a heartbeat reply even if the window is full',
  async t => {
    const a = settled({ window: { messagesMax: 1, bytesMax: 1000 } })
    a.propose('x')
    a.propose('y')
    t.strictSame(a.receive(heartbeatReply('b', 2)), ['a→b append t2 after 2@2: commit 1'])
  },
)

t.test('a lost append is sent again after the next heartbeat reply', async t => {
  const cluster = new Cluster(equalNodes(3))
  cluster.elect('a')
  cluster.propose('a', 'x')
  t.equal(cluster.drop(/a→. append/).length, 2)
  cluster.propose('a', 'y')
  t.equal(cluster.drop(/a→. append/).length, 2)
  cluster.settle()
  t.equal(cluster.node('a').raft.state.commit, 1)
  cluster.run(2)
  t.equal(cluster.node('a').raft.state.commit, 3)
  for (const log of Object.values(cluster.logs())) t.equal(log, '1@1* 2@1=x 3@1=y')
})

t.test('a lost acknowledgement is asked for again after the next heartbeat reply', async t => {
  const cluster = new Cluster(equalNodes(3))
  cluster.elect('a')
  cluster.propose('a', 'x')
  cluster.deliver(/a→. append/)
  for (const name of 'abc') cluster.fsync(name)
  t.equal(cluster.drop(/match/).length, 2)
  cluster.run(2)
  t.equal(cluster.node('a').raft.state.commit, 2)
  t.equal(cluster.node('c').raft.state.commit, 2)
})

t.test('the next heartbeat repeats a commit index that was lost', async t => {
  const cluster = new Cluster(equalNodes(3))
  cluster.elect('a')
  cluster.propose('a', 'x')
  cluster.fsync('a')
  cluster.deliver(/a→. append/)
  for (const name of 'bc') cluster.fsync(name)
  cluster.deliver(/match/)
  t.ok(cluster.drop(/append t1 after 2@1: commit 2/).length >= 1)
  cluster.run(2)
  t.equal(cluster.node('b').raft.state.commit, 2)
  t.equal(cluster.node('c').raft.state.commit, 2)
})

t.test('idle followers learn the commit index at once, before the next heartbeat', async t => {
  const cluster = new Cluster(equalNodes(3))
  cluster.elect('a')
  cluster.propose('a', 'x')
  cluster.settle()
  for (const { raft } of cluster.nodes.values()) t.equal(raft.state.applied, 2)
})

t.test('B4 a silent peer gets only heartbeats', async t => {
  const a = leader({ term: 1 })
  a.receive(appendReply('b', 2, 1))
  a.receive(appendReply('c', 2, 1))
  a.step({ kind: 'unreachable', peer: asNodeId('c') })
  const sent: string[] = []
  for (let i = 0; i < 6; i++) {
    sent.push(...a.propose(`${i}`), ...a.tick(2))
    a.receive(heartbeatReply('b', 2))
  }
  t.strictSame(
    sent.filter(line => line.startsWith('a→c')),
    ['a→c append t2 after 1@2: 2@2=0 commit 1', ...Array(6).fill('a→c heartbeat t2 commit 1')],
    'after one probe without a reply',
  )
})

t.test('B4 a lost probe is repeated after a heartbeat reply', async t => {
  const a = leader({ term: 1 })
  t.strictSame(a.receive(heartbeatReply('b', 2)), ['a→b append t2 after 0@0: 1@2* commit 0'])
})

t.test(
  'etcd heartbeat_resp_recovers_from_probing: one reply ends the probing of a complete peer',
  async t => {
    const a = settled()
    a.step({ kind: 'unreachable', peer: asNodeId('b') })
    t.strictSame(a.receive(heartbeatReply('b', 2)), ['a→b append t2 after 1@2: commit 0'])
    t.strictSame(a.receive(appendReply('b', 2, 1)), ['a→b append t2 after 1@2: commit 1'])
    t.strictSame(toB(a.propose('x')), ['a→b append t2 after 1@2: 2@2=x commit 1'])
    t.strictSame(toB(a.propose('y')), ['a→b append t2 after 2@2: 3@2=y commit 1'], 'a stream again')
  },
)

t.test('a probe carries no commit index, so that the follower always replies', async t => {
  const a = settled()
  a.propose('x')
  a.receive(appendReply('b', 2, 2))
  a.step({ kind: 'unreachable', peer: asNodeId('b') })
  a.fsync()
  t.equal(a.raft.state.commit, 2)
  t.strictSame(a.receive(heartbeatReply('b', 2)), ['a→b append t2 after 2@2: commit 0'])
  const probed = follower({ log: [2, 2], term: 2, vote: 'b', commit: 1 })
  const probe = appendEntries({ from: 'b', term: 2, prev: [2, 2] })
  const answer = probed.receive(probe).at(-1)
  t.equal(answer, 'a→b match t2 2')
  t.strictSame(probed.receive(probe), [answer], 'although it has acknowledged this before')
  const told = 'a→b append t2 after 2@2: commit 2'
  t.strictSame(a.receive(appendReply('b', 2, 2)), [told], 'the commit index follows')
})

t.test('after a lost connection, unacknowledged entries are sent again', async t => {
  const a = settled()
  a.propose('x')
  a.propose('y')
  a.step({ kind: 'unreachable', peer: asNodeId('b') })
  t.strictSame(a.receive(heartbeatReply('b', 2)), ['a→b append t2 after 1@2: 2@2=x 3@2=y commit 1'])
})

t.test('§5.3 a refusal starts a probe; duplicates and late refusals are ignored', async t => {
  const a = settled()
  a.propose('x')
  a.propose('y')
  const lost = appendRefusal({ from: 'b', term: 2, prevIndex: 2, hint: [1, 2] })
  t.strictSame(a.receive(lost), ['a→b append t2 after 1@2: 2@2=x 3@2=y commit 1'])
  t.strictSame(a.receive(lost), [])
  a.receive(appendReply('b', 2, 3))
  t.strictSame(a.receive(lost), [], 'the peer is known to have this entry')
})

t.test('etcd/raft: duplicated heartbeat replies do not multiply messages', async t => {
  const a = settled()
  a.propose('x')
  for (let i = 0; i < 5; i++) {
    t.strictSame(a.receive(heartbeatReply('b', 2)), ['a→b append t2 after 2@2: commit 1'])
    t.strictSame(a.receive(appendReply('b', 2, 1)), [], 'its reply causes no further message')
  }
})

t.test(
  'scylladb#10578, A6: a follower never commits stale entries that the leader has not replaced yet',
  async t => {
    const cluster = new Cluster(
      {
        a: { log: [1, 1, 2], term: 2 },
        b: { log: [1, 1, 1], term: 2 },
        c: { log: [1, 1, 2], term: 2 },
      },
      { messageBytesMax: 1 },
    )
    cluster.cut('a', 'b')
    cluster.elect('a')
    cluster.settle()
    t.equal(cluster.node('a').raft.state.commit, 4)
    cluster.heal()
    cluster.tick('a', 2)
    const commits: number[] = []
    for (let i = 0; i < 20; i++) {
      cluster.deliver(/./)
      for (const name of 'abc') cluster.fsync(name)
      if (cluster.node('a').loads.length > 0) cluster.node('a').load()
      commits.push(cluster.node('b').raft.state.commit)
      t.ok(cluster.node('b').log().startsWith('1@1 2@1'))
    }
    t.equal(commits.at(-1), 4)
    t.equal(cluster.node('b').log(), '1@1 2@1 3@2 4@3*')
  },
)

t.test('scylladb#10578, A6: an empty append commits nothing after `prev`', async t => {
  const a = follower({ log: [1, 1, 1], term: 2, vote: 'b' })
  a.receive(appendEntries({ from: 'b', term: 2, prev: [1, 1], commit: 3 }))
  t.equal(a.raft.state.commit, 1)
})

t.test(
  'a follower acknowledges a new commit index only if it has not acknowledged the same entries in this term',
  async t => {
    const acceptance = ['a→b match t2 3']
    const newCommit = (commit: number) =>
      appendEntries({ from: 'b', term: 2, prev: [3, 1], commit })
    const a = follower({ log: [1, 1, 1], term: 2, vote: 'b' })
    const sentAfter = (commit: number) =>
      a.receive(newCommit(commit)).filter(line => line.includes('→'))
    t.strictSame(sentAfter(1), acceptance, 'the new leader has no acknowledgement yet')
    t.strictSame(sentAfter(2), [], 'now it has one')
    t.strictSame(
      a.receive(newCommit(2)),
      acceptance,
      'the same commit index again: the leader asks',
    )
    t.strictSame(a.receive(appendEntries({ from: 'b', term: 2, prev: [3, 1], entries: [2] })), [
      'write t2 vote b commit 2 add 4@2 last 4@2',
      '  then a→b match t2 4',
    ])
    t.strictSame(a.fsync(), ['a→b match t2 4'])
    t.strictSame(sentAfter(3), acceptance, 'not the last acknowledged position')
  },
)

t.test('a leader repeats a probe after each heartbeat reply until it is answered', async t => {
  const a = settled()
  a.propose('x')
  a.fsync()
  a.receive(appendReply('c', 2, 2))
  a.raft.step({ kind: 'unreachable', peer: asNodeId('b') })
  const probe = ['a→b append t2 after 1@2: 2@2=x commit 2']
  t.strictSame(toB(a.receive(heartbeatReply('b', 2))), probe)
  t.strictSame(a.tick(1), [], 'one at a time')
  t.strictSame(toB(a.receive(heartbeatReply('b', 2))), probe)
  t.strictSame(toB(a.receive(appendReply('b', 2, 2))), [], 'then it stops')
})

t.test('A6 a heartbeat carries at most the match of its peer as commit index', async t => {
  const a = settled()
  a.propose('x')
  a.fsync()
  a.receive(appendReply('b', 2, 2))
  t.strictSame(a.tick(2), ['a→b heartbeat t2 commit 2', 'a→c heartbeat t2 commit 1'])
})

t.test('A8 a late append below the commit index is acknowledged and changes nothing', async t => {
  const a = follower({ log: [1, 1, 1, 1], term: 1, vote: 'b', commit: 3 })
  t.strictSame(a.receive(appendEntries({ from: 'b', term: 1, prev: [0, 0], entries: [1, 1] })), [
    'a→b match t1 3',
  ])
  t.equal(a.raft.last.index, 4)
})

t.test('A8 entries that the log already has are skipped', async t => {
  const a = follower({ log: [1, 1, 1], term: 1, vote: 'b' })
  t.strictSame(a.receive(appendEntries({ from: 'b', term: 1, prev: [1, 1], entries: [1, 1] })), [
    'a→b match t1 3',
  ])
})

t.test('A9 entries that are not cached are read from disk before they are sent', async t => {
  const a = leader({ log: [1, 1, 1], term: 1 }, { messageBytesMax: 50 })
  t.strictSame(a.receive(appendRefusal({ from: 'b', term: 2, prevIndex: 3, hint: [1, 1] })), [
    'load for b t2 2..4 max 50',
  ])
  t.strictSame(a.receive(heartbeatReply('b', 2)), [], 'one load at a time')
  t.strictSame(a.load(), ['a→b append t2 after 1@1: 2@1 3@1 commit 0'])
  t.strictSame(a.receive(appendReply('b', 2, 3)), ['a→b append t2 after 3@1: 4@2* commit 0'])
})

t.test('A9, openraft#1795: loaded entries with a wrong first index stop the node', async t => {
  const a = leader({ log: [1, 1, 1], term: 1 })
  a.receive(appendRefusal({ from: 'b', term: 2, prevIndex: 3, hint: [1, 1] }))
  const load = a.loads[0]
  const loaded = { kind: 'loaded', to: asNodeId('b'), term: a.raft.state.term } as const
  t.ok(load)
  t.throws(
    () => a.step({ ...loaded, entries: a.image.slice(asLogIndex(3), asLogIndex(3)) }),
    /begin at the requested index/,
  )
  t.throws(() => a.step({ ...loaded, entries: [] }), /begin at the requested index/)
})

t.test('A9 entries loaded for an earlier term are ignored', async t => {
  const a = leader({ log: [1, 1, 1], term: 1 })
  const refused = { from: 'b', prevIndex: 3, hint: [0, 0] } as const
  a.receive(appendRefusal({ ...refused, term: 2 }))
  a.receive(appendEntries({ from: 'b', term: 3, prev: [1, 1], entries: [3, 3] }))
  a.tickUntilCampaign()
  a.receive(voteReply({ from: 'c', term: 4, preVote: true }))
  a.fsync()
  a.receive(voteReply({ from: 'c', term: 4 }))
  a.receive(appendRefusal({ ...refused, term: 4 }))
  t.match(a.loads, [
    { from: 1, term: 2 },
    { from: 1, term: 4 },
  ])
  t.strictSame(a.load(), [])
  t.strictSame(a.load(), ['a→b append t4 after 0@0: 1@1 2@3 3@3 commit 0'])
})

t.test('A9 applied entries are cached up to a limit', async t => {
  const a = settled({ cacheBytesMax: 60 })
  for (const text of ['v', 'w', 'x', 'y', 'z']) {
    a.propose(text)
    a.fsync()
  }
  a.receive(appendReply('c', 2, 6))
  t.equal(a.raft.state.applied, 6)
  a.step({ kind: 'unreachable', peer: asNodeId('b') })
  t.strictSame(toB(a.receive(heartbeatReply('b', 2))), [])
  t.hasStrict(a.loads, [{ to: 'b', from: 2, upTo: 6 }])
  t.strictSame(a.load(), ['a→b append t2 after 1@2: 2@2=v 3@2=w 4@2=x 5@2=y 6@2=z commit 6'])
})

t.test('A9 entries that are not applied stay cached, whatever the limit', async t => {
  const a = settled({ cacheBytesMax: 0 })
  a.propose('x')
  a.propose('y', 'z')
  a.fsync()
  a.receive(appendReply('c', 2, 2))
  t.equal(a.raft.state.applied, 2)
  a.step({ kind: 'unreachable', peer: asNodeId('c') })
  t.strictSame(a.receive(heartbeatReply('c', 2)), ['a→c append t2 after 2@2: 3@2=y 4@2=z commit 2'])
})

t.test('messages lost before a probe do not count towards the window', async t => {
  const a = settled({ window: { messagesMax: 1, bytesMax: 1000 } })
  a.propose('x')
  a.step({ kind: 'unreachable', peer: asNodeId('b') })
  a.receive(heartbeatReply('b', 2))
  t.strictSame(
    a.receive(appendReply('b', 2, 1)),
    ['a→b append t2 after 1@2: 2@2=x commit 1'],
    'a late reply ends the probe, and the stream starts with an empty window',
  )
})

t.test('A9 only durable entries are read from disk', async t => {
  const a = candidate({ log: [1, 1, 1], term: 1 }, { messageBytesMax: 50 })
  a.receive(voteReply({ from: 'b', term: 2 }))
  t.equal(a.raft.state.role.kind, 'leader')
  t.ok(a.raft.durable < a.raft.last.index, 'the no-op is not durable yet')
  t.strictSame(a.receive(appendRefusal({ from: 'b', term: 2, prevIndex: 3, hint: [1, 1] })), [
    'load for b t2 2..3 max 50',
  ])
})
