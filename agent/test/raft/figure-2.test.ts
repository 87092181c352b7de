import t from 'tap'
import { asNodeId } from '../../src/raft/types.ts'
import { candidate, follower, leader } from './harness.ts'
import {
  appendEntries,
  appendRefusal,
  appendReply,
  heartbeat,
  heartbeatReply,
  voteReply,
  voteRequest,
} from './messages.ts'

t.test(
  'Figure 2, persistent state: term, vote and entries are durable before the reply',
  async t => {
    const a = follower({ term: 1 })
    t.strictSame(a.receive(voteRequest({ from: 'b', term: 2 })), [
      'write t2 vote b commit 0 last 0@0',
      '  then a→b vote t2 yes',
    ])
    t.strictSame(a.receive(appendEntries({ from: 'b', term: 2, entries: [2] })), [
      'write t2 vote b commit 0 add 1@2 last 1@2',
      '  then a→b match t2 1',
    ])
    t.strictSame(a.fsync(1), ['a→b vote t2 yes'])
    t.strictSame(a.fsync(1), ['a→b match t2 1'])
    t.equal(a.log(), '1@2')
  },
)

t.test('Figure 2, persistent state: term, vote and entries survive a crash', async t => {
  const a = follower({ term: 1 })
  a.receive(voteRequest({ from: 'b', term: 2 }))
  a.receive(appendEntries({ from: 'b', term: 2, entries: [2, 2] }))
  a.fsync()
  a.restart()
  t.hasStrict(a.raft.state, {
    term: 2,
    vote: 'b',
    commit: 0,
    applied: 0,
    role: { kind: 'follower' },
  })
  t.strictSame(a.raft.last, { index: 2, term: 2 })
  t.strictSame(a.receive(voteRequest({ from: 'c', term: 2, last: [9, 2] })), ['a→c vote t2 no'])
})

t.test('Figure 2, AppendEntries 1: an old leader is answered with the current term', async t => {
  const a = follower({ term: 3 })
  t.strictSame(a.receive(appendEntries({ from: 'b', term: 2, entries: [2] })), [
    'a→b heartbeat-reply t3',
  ])
  t.strictSame(a.receive(heartbeat({ from: 'b', term: 2 })), ['a→b heartbeat-reply t3'])
  t.equal(a.raft.state.leader, null)
  t.equal(a.raft.last.index, 0)
})

t.test(
  'Figure 2, AppendEntries 2: refused without an entry at prevLogIndex with prevLogTerm',
  async t => {
    const a = follower({ log: [1, 1, 2], term: 3, vote: 'b' })
    t.strictSame(
      a.receive(appendEntries({ from: 'b', term: 3, prev: [4, 3], entries: [3] })),
      ['a→b refuse t3 prev 4 hint 3@2'],
      'the log is too short',
    )
    t.strictSame(
      a.receive(appendEntries({ from: 'b', term: 3, prev: [3, 1], entries: [3] })),
      ['a→b refuse t3 prev 3 hint 2@1'],
      'the entry has another term',
    )
    t.equal(a.log(), '1@1 2@1 3@2')
  },
)

t.test(
  'Figure 2, AppendEntries 3: a conflicting entry and all that follow it are deleted',
  async t => {
    const a = follower({ log: [1, 2, 2, 2], term: 3, vote: 'b' })
    t.strictSame(a.receive(appendEntries({ from: 'b', term: 3, prev: [1, 1], entries: [3] })), [
      'write t3 vote b commit 0 cut 2 add 2@3 last 2@3',
      '  then a→b match t3 2',
    ])
    a.fsync()
    t.equal(a.log(), '1@1 2@3')
  },
)

t.test('Figure 2, AppendEntries 4: only entries that are not in the log are appended', async t => {
  const a = follower({ log: [1, 1], term: 2, vote: 'b' })
  t.strictSame(a.receive(appendEntries({ from: 'b', term: 2, prev: [0, 0], entries: [1, 1, 2] })), [
    'write t2 vote b commit 0 add 3@2 last 3@2',
    '  then a→b match t2 3',
  ])
})

t.test('Figure 2, AppendEntries 4: a shorter, late message deletes nothing', async t => {
  const a = follower({ log: [1, 1, 1], term: 1, vote: 'b' })
  t.strictSame(a.receive(appendEntries({ from: 'b', term: 1, prev: [0, 0], entries: [1] })), [
    'a→b match t1 1',
  ])
  t.equal(a.raft.last.index, 3)
})

t.test(
  'Figure 2, AppendEntries 5: commitIndex = min(leaderCommit, index of last new entry)',
  async t => {
    const a = follower({ log: [1, 1, 1], term: 2, vote: 'b' })
    t.strictSame(
      a.receive(appendEntries({ from: 'b', term: 2, prev: [1, 1], entries: [1], commit: 3 })),
      ['apply 1..2: from disk', 'a→b match t2 2', 'write t2 vote b commit 2 last 3@1'],
      'the third entry may conflict with the leader',
    )
    t.equal(a.raft.state.commit, 2)
    a.receive(appendEntries({ from: 'b', term: 2, prev: [2, 1], entries: [2, 2], commit: 3 }))
    t.equal(a.raft.state.commit, 3)
  },
)

t.test('Figure 2, RequestVote 1: a candidate of an older term is refused', async t => {
  const a = follower({ term: 3 })
  t.strictSame(a.receive(voteRequest({ from: 'b', term: 2, last: [9, 9] })), ['a→b vote t3 no'])
})

t.test('Figure 2, RequestVote 2: a node votes for one candidate per term', async t => {
  const a = follower({ term: 1 })
  a.receive(voteRequest({ from: 'b', term: 2 }))
  a.fsync()
  t.strictSame(a.receive(voteRequest({ from: 'c', term: 2 })), ['a→c vote t2 no'])
  t.strictSame(a.receive(voteRequest({ from: 'b', term: 2 })), ['a→b vote t2 yes'])
})

t.test('Figure 2, all servers: committed entries are applied once, in order', async t => {
  const a = follower({ log: [1], term: 1, vote: 'b' })
  a.receive(appendEntries({ from: 'b', term: 1, prev: [1, 1], entries: [1, 1], commit: 2 }))
  t.strictSame(a.fsync(), ['a→b match t1 3', 'apply 2..2: 2@1'])
  t.strictSame(a.receive(appendEntries({ from: 'b', term: 1, prev: [3, 1], commit: 3 })), [
    'apply 3..3: 3@1',
  ])
  t.strictSame(a.receive(heartbeat({ from: 'b', term: 1, commit: 3 })), ['a→b heartbeat-reply t1'])
})

t.test('Figure 2, all servers: a higher term in any message makes any node a follower', async t => {
  const makers = [follower, candidate, leader] as const
  const messages = [
    appendEntries({ from: 'b', term: 9 }),
    heartbeat({ from: 'b', term: 9 }),
    heartbeatReply('b', 9),
    appendReply('b', 9, 0),
    voteReply({ from: 'b', term: 9, granted: false }),
    voteReply({ from: 'b', term: 9, granted: false, preVote: true }),
  ]
  for (const make of makers) {
    for (const message of messages) {
      const a = make({ term: 1 })
      a.receive(message)
      t.match(a.raft.state, { term: 9, vote: null, role: { kind: 'follower' } }, message.kind)
    }
  }
})

t.test('Figure 2, followers: heartbeats and granted votes postpone an election', async t => {
  const a = follower({ term: 1 })
  for (let i = 0; i < 10; i++) {
    a.tick(9)
    a.receive(heartbeat({ from: 'b', term: 1 }))
  }
  t.equal(a.raft.state.role.kind, 'follower')
  const b = follower({ term: 1 })
  b.tick(9)
  b.receive(voteRequest({ from: 'c', term: 2 }))
  t.strictSame(b.tick(9), [])
})

t.test('Figure 2, followers: refusing a vote does not postpone an election', async t => {
  const a = follower({ log: [1], term: 1 })
  a.tick(9)
  a.receive(voteRequest({ from: 'b', term: 2 }))
  a.fsync()
  t.ok(a.tick(10).length > 0)
})

t.test('Figure 2, candidates: term + 1, own vote, fresh timer, RequestVote to all', async t => {
  const a = follower({ log: [1], term: 1 })
  t.strictSame(a.tickUntilCampaign(), ['a→b pre-vote? t2 last 1@1', 'a→c pre-vote? t2 last 1@1'])
  t.strictSame(a.receive(voteReply({ from: 'b', term: 2, preVote: true })), [
    'write t2 vote a commit 0 last 1@1',
    '  then a→b vote? t2 last 1@1',
    '  then a→c vote? t2 last 1@1',
  ])
  t.hasStrict(a.raft.state, { term: 2, vote: 'a', electionElapsed: 0, leader: null })
})

t.test('Figure 2, candidates: votes of a majority make a leader', async t => {
  const a = candidate({ term: 1 })
  t.strictSame(a.receive(voteReply({ from: 'c', term: 2 })), [
    'a→b append t2 after 0@0: 1@2* commit 0',
    'a→c append t2 after 0@0: 1@2* commit 0',
    'write t2 vote a commit 0 add 1@2* last 1@2',
  ])
  t.equal(a.raft.state.role.kind, 'leader')
})

t.test(
  'Figure 2, candidates: AppendEntries of the current term makes a candidate a follower',
  async t => {
    const a = candidate({ term: 1 })
    t.strictSame(a.receive(appendEntries({ from: 'b', term: 2, entries: [2] })), [
      'write t2 vote a commit 0 add 1@2 last 1@2',
      '  then a→b match t2 1',
    ])
    t.hasStrict(a.raft.state, { term: 2, vote: 'a', leader: 'b', role: { kind: 'follower' } })
  },
)

t.test('Figure 2, candidates: after another timeout a new election begins', async t => {
  const a = candidate({ term: 1 })
  t.strictSame(a.tick(9), [], 'not earlier')
  t.strictSame(a.tickUntilCampaign(), ['a→b pre-vote? t3 last 0@0', 'a→c pre-vote? t3 last 0@0'])
  t.equal(a.raft.state.term, 2, 'a pre-vote does not raise the term')
})

t.test('Figure 2, leaders: heartbeats are sent regularly', async t => {
  const a = leader({ term: 1 })
  t.strictSame(a.tick(), [])
  t.strictSame(a.tick(), ['a→b heartbeat t2 commit 0', 'a→c heartbeat t2 commit 0'])
})

t.test('Figure 2, leaders: a command is appended and answered when it is applied', async t => {
  const a = leader({ term: 1 })
  a.receive(appendReply('b', 2, 1))
  t.strictSame(a.propose('x', 'y'), [
    'accepted 2@2: 0 1',
    'a→b append t2 after 1@2: 2@2=x 3@2=y commit 1',
    'write t2 vote a commit 1 add 2@2=x 3@2=y last 3@2',
  ])
  t.strictSame(a.receive(appendReply('b', 2, 3)), [], "the leader's own copy is not durable yet")
  t.strictSame(a.fsync(), ['a→b append t2 after 3@2: commit 3', 'apply 2..3: 2@2=x 3@2=y'])
})

t.test('Figure 2, leaders: a refusal lowers nextIndex, a success raises both indexes', async t => {
  const a = leader({ term: 1 })
  a.receive(appendReply('b', 2, 1))
  a.propose('x', 'y')
  const { role } = a.raft.state
  const progress = role.kind === 'leader' ? role.progress.get(asNodeId('b')) : undefined
  t.match(progress, { match: 1, next: 4 })
  a.receive(appendRefusal({ from: 'b', term: 2, prevIndex: 3, hint: [2, 2] }))
  t.match(progress, { match: 1, next: 3, state: 'probe' })
  a.receive(appendReply('b', 2, 3))
  t.match(progress, { match: 3, next: 4, state: 'replicate' })
})

t.test('Figure 2, leaders: an entry of the current term on a majority is committed', async t => {
  const a = leader({ log: [1], term: 1 }, {}, ['a', 'b', 'c', 'd', 'e'])
  t.strictSame(a.receive(appendReply('b', 2, 2)), [])
  t.equal(a.raft.state.commit, 0)
  a.receive(appendReply('c', 2, 2))
  t.equal(a.raft.state.commit, 2)
})
