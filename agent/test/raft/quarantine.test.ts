import t from 'tap'
import { remove } from './changes.ts'
import {
  candidate,
  ELECTION_TICKS,
  follower,
  HEARTBEAT_TICKS,
  leader,
  type Member,
} from './harness.ts'
import {
  appendEntries,
  appendReply,
  heartbeat,
  heartbeatReply,
  readIndexReply,
  readIndexRequest,
  timeoutNow,
  voteReply,
  voteRequest,
} from './messages.ts'

const quarantine = (a: Member): string[] => a.step({ kind: 'quarantine' })

/** Leads term 2 with 2@2* on all disks. */
function settledLeader(voters = ['a', 'b', 'c']): Member {
  const a = leader({ log: [1], term: 1, commit: 1 }, {}, voters)
  for (const peer of voters.slice(1)) a.receive(appendReply(peer, 2, 2))
  a.sent = []
  return a
}

t.test(
  'quarantine: a follower does not campaign, neither after a timeout nor after TimeoutNow',
  async t => {
    const a = follower({ log: [1], term: 1, commit: 1 })
    t.strictSame(quarantine(a), [])
    t.strictSame(a.tick(4 * ELECTION_TICKS), [])
    a.receive(heartbeat({ from: 'b', term: 1 }))
    t.strictSame(a.receive(timeoutNow('b', 1)), [])
    t.match(a.raft.state, { quarantined: true, term: 1, role: { kind: 'follower' } })
  },
)

t.test('quarantine: a cluster of one has no leader', async t => {
  const a = follower({ log: [1], term: 1, commit: 1 }, {}, ['a'])
  quarantine(a)
  t.strictSame(a.tick(4 * ELECTION_TICKS), [])
  t.equal(a.raft.state.leader, null)
})

t.test('quarantine: the node still stores entries, votes and applies', async t => {
  const a = follower({ log: [1], term: 1, commit: 1 })
  quarantine(a)
  t.strictSame(
    a.receive(appendEntries({ from: 'b', term: 1, prev: [1, 1], entries: [1], commit: 2 })),
    ['write t1 vote null commit 2 add 2@1 last 2@1', '  then a→b match t1 2'],
  )
  t.strictSame(a.fsync(), ['a→b match t1 2', 'apply 2..2: 2@1'])
  t.strictSame(a.receive(voteRequest({ from: 'c', term: 2, last: [2, 1], transfer: true })), [
    'write t2 vote c commit 2 last 2@1',
    '  then a→c vote t2 yes commit 2@1',
  ])
})

t.test('quarantine: a candidate gives up, whatever votes still arrive', async t => {
  const a = candidate({ log: [1], term: 1, commit: 1 })
  quarantine(a)
  t.equal(a.raft.state.role.kind, 'follower')
  a.receive(voteReply({ from: 'b', term: 2 }))
  a.receive(voteReply({ from: 'c', term: 2 }))
  t.equal(a.raft.state.role.kind, 'follower')
  const asking = follower({ log: [1], term: 1, commit: 1 })
  asking.tickUntilCampaign()
  quarantine(asking)
  asking.receive(voteReply({ from: 'b', term: 2, preVote: true }))
  t.match(asking.raft.state, { role: { kind: 'follower' }, term: 1 })
})

t.test('quarantine: a leader transfers its leadership to the most complete peer', async t => {
  const a = settledLeader()
  t.strictSame(quarantine(a), ['a→b timeout-now t2'])
  t.strictSame(a.propose('x'), ['reject no-leader: 0'])
  a.receive(voteRequest({ from: 'b', term: 3, last: [2, 2], transfer: true }))
  t.hasStrict(a.raft.state, { role: { kind: 'follower' }, term: 3, vote: 'b' })
})

t.test('quarantine: a leader steps down if its successor does not take over within E', async t => {
  const a = settledLeader()
  quarantine(a)
  for (let i = 0; i < ELECTION_TICKS / HEARTBEAT_TICKS; i++) {
    t.equal(a.raft.state.role.kind, 'leader')
    a.tick(HEARTBEAT_TICKS)
    for (const peer of 'bc') a.receive(heartbeatReply(peer, 2))
  }
  t.match(a.raft.state, { role: { kind: 'follower' }, leader: null, term: 2 })
  t.strictSame(a.tick(4 * ELECTION_TICKS), [])
})

t.test('quarantine: a leader without a successor steps down at once', async t => {
  const alone = settledLeader(['a'])
  quarantine(alone)
  t.match(alone.raft.state, { role: { kind: 'follower' }, leader: null })
  const a = settledLeader()
  for (const { from } of [heartbeatReply('b', 2), heartbeatReply('c', 2)])
    a.step({ kind: 'unreachable', peer: from })
  quarantine(a)
  t.equal(a.raft.state.role.kind, 'follower')
})

t.test('quarantine: a transfer that is under way continues', async t => {
  const a = settledLeader()
  a.transfer('c')
  t.strictSame(quarantine(a), [])
  t.hasStrict(a.raft.state.role, { transfer: { to: 'c' } })
})

t.test('quarantine: a leader steps down if its successor is removed', async t => {
  const a = settledLeader(['a', 'b', 'c', 'd'])
  a.change(remove('b'))
  quarantine(a)
  t.hasStrict(a.raft.state.role, { transfer: { to: 'b' } })
  a.fsync()
  for (const peer of 'cd') a.receive(appendReply(peer, 2, 3))
  t.equal(a.raft.state.applied, 3)
  t.equal(a.raft.state.role.kind, 'follower')
})

t.test('quarantine: reads are rejected, including those under way', async t => {
  const a = settledLeader()
  a.read(1)
  a.read(2)
  t.strictSame(quarantine(a)[0], 'reject no-leader: 1 2')
  t.strictSame(
    a.receive(heartbeatReply('b', 2, a.roundId)).filter(line => line.startsWith('read')),
    [],
  )
  t.strictSame(a.read(3), ['reject no-leader: 3'])

  const b = follower({ log: [1], term: 1, commit: 1 })
  b.receive(heartbeat({ from: 'b', term: 1, commit: 1 }))
  b.read(1)
  const { roundId } = b
  t.strictSame(quarantine(b), ['reject not-leader: 1'])
  t.strictSame(b.receive(readIndexReply({ from: 'b', term: 1, roundId, index: 1 })), [])
  t.strictSame(b.read(2), ['reject not-leader: 2'])
})

t.test('quarantine: followers still get a read index', async t => {
  const a = settledLeader(['a', 'b', 'c', 'd'])
  a.receive(readIndexRequest({ from: 'c', term: 2, roundId: 7 }))
  a.read(1)
  quarantine(a)
  a.receive(heartbeatReply('d', 2, a.roundId))
  t.ok(a.receive(heartbeatReply('b', 2, a.roundId)).includes('a→c read-index t2 2 round 7'))
})

t.test('quarantine: the core forgets it at a restart', async t => {
  const a = follower({ log: [1], term: 1, commit: 1 })
  quarantine(a)
  quarantine(a)
  a.restart()
  t.equal(a.raft.state.quarantined, false)
})
