import t from 'tap'
import { EMPTY_CONFIGURATION } from '../../src/raft/configuration.ts'
import { members } from './changes.ts'
import { ELECTION_TICKS, follower, HEARTBEAT_TICKS, leader } from './harness.ts'
import { appendEntries, heartbeat, timeoutNow, voteReply, voteRequest } from './messages.ts'

t.test('etcd#10998 learners and edges never campaign, but answer vote requests', async t => {
  for (const role of ['learner', 'edge'] as const) {
    const configuration = members('abc', { a: role })
    const a = follower({ log: [1], term: 1, commit: 1, configuration })
    t.strictSame(a.tick(5 * ELECTION_TICKS), [])
    t.strictSame(a.receive(timeoutNow('b', 1)), [])
    t.strictSame(a.receive(voteRequest({ from: 'b', term: 2, last: [1, 1], commit: [1, 1] })), [
      'write t2 vote b commit 1 last 1@1',
      '  then a→b vote t2 yes commit 1@1',
    ])
    t.strictSame(a.receive(voteRequest({ from: 'c', term: 3, last: [0, 0] })), [
      'write t3 vote null commit 1 last 1@1',
      '  then a→c vote t3 no commit 1@1',
    ])
  }
})

t.test('a node that has not joined yet does not campaign, but accepts entries', async t => {
  const a = follower({ configuration: EMPTY_CONFIGURATION })
  t.strictSame(a.tick(5 * ELECTION_TICKS), [])
  a.receive(appendEntries({ from: 'b', term: 3, entries: [1, 2] }))
  t.strictSame(a.fsync(), ['a→b match t3 2'])
})

t.test('in joint consensus a candidate needs a majority of both halves', async t => {
  const joint = members('abcde', { b: 'leaving', c: 'leaving' }, 'abc')
  const a = follower({ log: [1], term: 1, commit: 1, configuration: joint })
  t.strictSame(
    a.tickUntilCampaign().map(line => line.slice(0, 'a→b'.length)),
    ['a→b', 'a→c', 'a→d', 'a→e'],
  )
  a.receive(voteReply({ from: 'd', term: 2, preVote: true }))
  t.equal(a.raft.state.term, 1, 'a majority of one half is not enough')
  a.receive(voteReply({ from: 'c', term: 2, preVote: true }))
  t.equal(a.raft.state.term, 2)
  a.fsync()
  a.receive(voteReply({ from: 'b', term: 2 }))
  a.receive(voteReply({ from: 'c', term: 2 }))
  t.equal(a.raft.state.role.kind, 'candidate')
  a.receive(voteReply({ from: 'e', term: 2 }))
  t.equal(a.raft.state.role.kind, 'leader')
})

t.test(
  'etcd#12133, raft#469: a node does not campaign before it has applied a committed change',
  async t => {
    const a = follower({ log: [1], term: 1, commit: 1 })
    const configuration = members('ab')
    a.receive(
      appendEntries({ from: 'b', term: 1, prev: [1, 1], entries: [1], configuration, commit: 1 }),
    )
    a.fsync()
    // The state machine is slow: the apply does not complete yet.
    const { raft } = a
    const told = raft.step({
      kind: 'receive',
      message: heartbeat({ from: 'b', term: 1, commit: 2 }),
    })
    t.equal(told.find(({ kind }) => kind === 'apply')?.kind, 'apply')
    t.strictSame(raft.step({ kind: 'receive', message: timeoutNow('b', 1) }), [])
    for (let i = 0; i < 4 * ELECTION_TICKS; i++) t.strictSame(raft.step({ kind: 'tick' }), [])
    t.equal(raft.state.term, 1)
    raft.step({ kind: 'applied', position: raft.last, configuration })
    t.match(a.tickUntilCampaign(), [/^a→b pre-vote\? t2/], 'c is no longer a member')
  },
)

t.test(
  'committed entries found at start may be changes: a node applies them before it campaigns',
  async t => {
    const a = follower({ log: [1, 1, 1], term: 1, commit: 1 })
    const { raft } = a
    t.ok(a.tickUntilCampaign().length > 0, 'they are not known to be committed')
    raft.step({ kind: 'receive', message: heartbeat({ from: 'b', term: 1, commit: 3 }) })
    t.strictSame(raft.step({ kind: 'receive', message: timeoutNow('b', 1) }), [])
    raft.step({ kind: 'applied', position: raft.last, configuration: null })
    t.equal(raft.step({ kind: 'receive', message: timeoutNow('b', 1) }).length, 1)
  },
)

t.test('an applied configuration must be reported to the core', async t => {
  const { raft } = follower({ log: [1], term: 1, commit: 1 })
  const change = { entries: [1], configuration: members('ab') }
  const message = appendEntries({ from: 'b', term: 1, prev: [1, 1], ...change, commit: 2 })
  for (const effect of raft.step({ kind: 'receive', message })) {
    if (effect.kind === 'persist') raft.step({ kind: 'persisted', receipt: effect.receipt })
  }
  const applied = { kind: 'applied', position: raft.last, configuration: null } as const
  t.throws(() => raft.step(applied), /is reported to the core/)
})

t.test(
  'B13, etcd#12359: a node commits an entry that another node knows to be committed',
  async t => {
    const a = follower({ log: [1, 1], term: 1, commit: 1 })
    t.ok(
      a
        .receive(voteRequest({ from: 'b', term: 2, last: [2, 1], commit: [2, 1] }))
        .includes('apply 2..2: from disk'),
    )
    const b = follower({ log: [1, 1, 1], term: 1, commit: 1 })
    b.tickUntilCampaign()
    const refused = { from: 'b', term: 1, preVote: true, granted: false }
    b.receive(voteReply({ ...refused, commit: [3, 2] }))
    t.equal(b.raft.state.commit, 1, 'the entry at that index has another term')
    b.receive(voteReply({ ...refused, commit: [9, 1] }))
    t.equal(b.raft.state.commit, 1, 'the log does not have that entry')
    b.receive(voteReply({ ...refused, commit: [2, 1] }))
    t.equal(b.raft.state.commit, 2)
  },
)

t.test('B16 after the connection to the leader broke, a follower grants pre-votes', async t => {
  const a = follower({ log: [1], term: 1, commit: 1 })
  a.receive(heartbeat({ from: 'b', term: 1, commit: 1 }))
  a.tick(3)
  const asked = voteRequest({ from: 'c', term: 2, preVote: true, last: [1, 1] })
  t.strictSame(a.receive(asked), ['a→c pre-vote t1 no commit 1@1'])
  t.strictSame(a.step({ kind: 'forget-leader' }), [])
  t.match(a.raft.state, { term: 1, leader: null, electionElapsed: 3 })
  t.strictSame(a.receive(asked), ['a→c pre-vote t2 yes commit 1@1'])
  const stale = voteRequest({ from: 'c', term: 2, preVote: true })
  t.strictSame(a.receive(stale), ['a→c pre-vote t1 no commit 1@1'], 'an older log still loses')
  a.receive(heartbeat({ from: 'b', term: 1, commit: 1 }))
  t.equal(a.raft.state.leader, 'b', 'the leader was alive')
  const b = leader()
  b.step({ kind: 'forget-leader' })
  t.hasStrict(b.raft.state, { leader: 'a', role: { kind: 'leader' } })
})

t.test(
  'B16 after the connection to the leader broke, followers campaign soon and at different times',
  async t => {
    const waits = new Set<number>()
    for (let seed = 1; seed <= 40; seed++) {
      const a = follower({ log: [1], term: 1, commit: 1 }, { seed })
      a.receive(heartbeat({ from: 'b', term: 1, commit: 1 }))
      a.step({ kind: 'forget-leader' })
      a.step({ kind: 'forget-leader' })
      const { electionTimeout } = a.raft.state
      t.ok(electionTimeout >= HEARTBEAT_TICKS && electionTimeout <= ELECTION_TICKS / 2 + 1)
      waits.add(electionTimeout)
      t.equal(a.tickUntilCampaign().length, 2, 'asks for pre-votes')
      t.ok(a.raft.state.electionTimeout >= ELECTION_TICKS, 'the next timeout is a normal one')
    }
    t.ok(waits.size > 2, 'the waits differ')
    const b = follower({ log: [1], term: 1, commit: 1 })
    const { electionTimeout } = b.raft.state
    b.step({ kind: 'forget-leader' })
    t.equal(b.raft.state.electionTimeout, electionTimeout, 'there was no leader')
  },
)

t.test('B16 a follower uses its turn to campaign only while it knows no leader', async t => {
  const a = follower({ log: [1], term: 1, commit: 1 })
  a.receive(heartbeat({ from: 'b', term: 1, commit: 1 }))
  t.strictSame(a.step({ kind: 'campaign' }), [])
  a.step({ kind: 'forget-leader' })
  t.equal(a.step({ kind: 'campaign' }).length, 2, 'asks for pre-votes')
  t.match(a.raft.state, { term: 1, role: { kind: 'candidate', preVote: true } })
  t.strictSame(leader().step({ kind: 'campaign' }), [])
})

t.test('B16 reads that wait for a lost leader are rejected at once', async t => {
  const a = follower({ log: [1], term: 1, commit: 1 })
  a.receive(heartbeat({ from: 'b', term: 1, commit: 1 }))
  a.read(1)
  t.strictSame(a.step({ kind: 'forget-leader' }), ['reject no-leader: 1'])
})

t.test(
  'B13 a candidate that learns of a committed change applies it before it campaigns again',
  async t => {
    const a = follower({ log: [1], term: 1, commit: 1 })
    const configuration = members('ab')
    a.receive(appendEntries({ from: 'b', term: 1, prev: [1, 1], entries: [1], configuration }))
    a.fsync()
    a.tickUntilCampaign()
    const { raft } = a
    const refused = voteReply({ from: 'b', term: 1, preVote: true, granted: false, commit: [2, 1] })
    const told = raft.step({ kind: 'receive', message: refused })
    t.equal(told.find(({ kind }) => kind === 'apply')?.kind, 'apply')
    t.equal(raft.state.role.kind, 'follower')
    raft.step({ kind: 'receive', message: voteReply({ from: 'c', term: 2, preVote: true }) })
    t.equal(raft.state.term, 1, 'c has no vote any more')
  },
)
