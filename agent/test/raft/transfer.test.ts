import t from 'tap'
import { asNodeId, ZERO_POSITION } from '../../src/raft/types.ts'
import { Cluster, equalNodes } from './cluster.ts'
import { candidate, ELECTION_TICKS, follower, leader, type Member } from './harness.ts'
import {
  appendEntries,
  appendReply,
  heartbeat,
  heartbeatReply,
  timeoutNow,
  voteRequest,
} from './messages.ts'

/** Leads term 2. All nodes have its only entry, 2@2*. */
function settledLeader(): Member {
  const a = leader({ log: [1], term: 1, commit: 1 })
  for (const peer of 'bc') a.receive(appendReply(peer, 2, 2))
  a.sent = []
  return a
}

function transferOf(a: Member): unknown {
  const { role } = a.raft.state
  return role.kind === 'leader' ? role.transfer : 'does not lead'
}

t.test('thesis §3.10 a target with the whole log is told to campaign at once', async t => {
  const a = settledLeader()
  t.strictSame(a.transfer('b'), ['a→b timeout-now t2'])
})

t.test('thesis §3.10 proposals are rejected during a transfer', async t => {
  const a = settledLeader()
  a.transfer('b')
  t.strictSame(a.propose('x'), ['reject no-leader: 0'])
})

t.test('thesis §3.10 a target first gets the entries that it lacks', async t => {
  const a = settledLeader()
  a.propose('x')
  a.fsync()
  t.strictSame(a.transfer('b'), [])
  t.strictSame(
    a.receive(heartbeatReply('b', 2)).filter(line => line.includes('timeout')),
    [],
  )
  t.ok(a.receive(appendReply('b', 2, 3)).includes('a→b timeout-now t2'))
})

t.test('a lost TimeoutNow is repeated after the next reply', async t => {
  const a = settledLeader()
  a.transfer('b')
  t.ok(a.receive(heartbeatReply('b', 2)).includes('a→b timeout-now t2'))
  t.notOk(a.receive(heartbeatReply('c', 2)).includes('a→c timeout-now t2'), 'to the target only')
})

t.test(
  'thesis §3.10 the target skips the pre-vote, and voters that hear the leader still vote for it',
  async t => {
    const a = follower({ log: [1], term: 1, commit: 1 })
    a.receive(heartbeat({ from: 'b', term: 1, commit: 1 }))
    t.strictSame(a.receive(timeoutNow('b', 1)), [
      'write t2 vote a commit 1 last 1@1',
      '  then a→b vote-at-once? t2 last 1@1 commit 1@1',
      '  then a→c vote-at-once? t2 last 1@1 commit 1@1',
    ])
    const c = follower({ log: [1], term: 1, commit: 1 })
    c.receive(heartbeat({ from: 'b', term: 1, commit: 1 }))
    t.strictSame(
      c.receive(voteRequest({ from: 'c', term: 2, last: [1, 1] })),
      [],
      'it hears its leader',
    )
    t.strictSame(c.receive(voteRequest({ from: 'c', term: 2, last: [1, 1], transfer: true })), [
      'write t2 vote c commit 1 last 1@1',
      '  then a→c vote t2 yes commit 1@1',
    ])
  },
)

t.test('§5.4.1 a target with an older log gets no votes', async t => {
  const a = follower({ log: [1, 1], term: 1, commit: 1 })
  a.receive(heartbeat({ from: 'b', term: 1, commit: 1 }))
  const lines = a.receive(voteRequest({ from: 'c', term: 2, last: [1, 1], transfer: true }))
  t.ok(lines.includes('  then a→c vote t2 no commit 1@1'), lines.join('; '))
})

t.test('an ordinary campaign begins with pre-votes', async t => {
  const a = follower({ log: [1], term: 1, commit: 1 })
  t.strictSame(a.tickUntilCampaign(), [
    'a→b pre-vote? t2 last 1@1 commit 1@1',
    'a→c pre-vote? t2 last 1@1 commit 1@1',
  ])
})

t.test('thesis §3.10 a transfer takes one election and loses no write', async t => {
  const cluster = new Cluster(equalNodes(3))
  cluster.elect('a')
  cluster.propose('a', 'x')
  cluster.transfer('a', 'c')
  cluster.settle()
  t.equal(cluster.leader, 'c')
  t.equal(cluster.term('a'), 2)
  t.strictSame(new Set(Object.values(cluster.logs())), new Set(['1@1* 2@1=x 3@2*']))
})

t.test('hashicorp/raft#413, #493 a transfer to a crashed peer is given up after E', async t => {
  const cluster = new Cluster(equalNodes(3))
  cluster.elect('a')
  cluster.crash('b')
  cluster.transfer('a', 'b')
  t.strictSame(cluster.propose('a', 'x'), ['reject no-leader: 0'])
  cluster.run(ELECTION_TICKS)
  t.equal(cluster.leader, 'a')
  t.match(cluster.propose('a', 'y'), [/^accepted /])
  cluster.settle()
  cluster.restart('b')
  cluster.run(ELECTION_TICKS)
  t.equal(cluster.leader, 'a', 'the transfer is not resumed')
  t.equal(cluster.term('a'), 1)
})

t.test('repeated requests for a transfer do not block writes for longer than E', async t => {
  const cluster = new Cluster(equalNodes(3))
  cluster.elect('a')
  cluster.crash('b')
  cluster.transfer('a', 'b')
  for (let tick = 1; tick < ELECTION_TICKS; tick++) {
    cluster.run(1)
    cluster.transfer('a', 'b')
  }
  cluster.run(1)
  t.match(cluster.propose('a', 'x'), [/^accepted /])
})

t.test(
  'a transfer to the leader itself, to an unknown node or by a follower changes nothing',
  async t => {
    const a = settledLeader()
    for (const to of ['a', 'z']) {
      t.strictSame(a.transfer(to), [])
      t.equal(transferOf(a), null)
    }
    t.match(a.propose('x'), [/^accepted/, /^a→b/, /^a→c/, /^write/])
    const b = follower({ log: [1], term: 1 })
    t.strictSame(b.transfer('b'), [])
    t.strictSame(candidate().transfer('b'), [])
    const alone = leader({}, {}, ['a'])
    t.strictSame(alone.transfer(null), [])
    t.equal(transferOf(alone), null)
  },
)

t.test('without a target, the reachable peer with the most complete log takes over', async t => {
  const a = settledLeader()
  a.propose('x')
  a.fsync()
  a.receive(appendReply('c', 2, 3))
  t.strictSame(a.transfer(null), ['a→c timeout-now t2'])
  const b = settledLeader()
  b.step({ kind: 'unreachable', peer: asNodeId('b') })
  t.strictSame(b.transfer(null), ['a→c timeout-now t2'])
})

t.test('hashicorp/raft#487 an append of the old leader does not end the campaign', async t => {
  const a = follower({ log: [1], term: 1, commit: 1 })
  a.receive(heartbeat({ from: 'b', term: 1, commit: 1 }))
  a.receive(timeoutNow('b', 1))
  a.fsync()
  const late = appendEntries({ from: 'b', term: 1, prev: [1, 1], entries: [1], commit: 1 })
  t.strictSame(a.receive(late), ['a→b heartbeat-reply t2'])
  t.hasStrict(a.raft.state, { term: 2, vote: 'a', role: { kind: 'candidate', preVote: false } })

  const cluster = new Cluster(equalNodes(3))
  cluster.elect('a')
  cluster.transfer('a', 'b')
  cluster.deliver(/timeout-now/)
  cluster.tick('a', ELECTION_TICKS - 1)
  cluster.settle()
  t.equal(cluster.leader, 'b')
})

t.test('hashicorp/raft#696 a transfer does not outlive its term', async t => {
  const a = settledLeader()
  a.transfer('b')
  a.receive(heartbeat({ from: 'c', term: 3 }))
  a.fsync()
  a.tickUntilCampaign()
  const { term } = a.raft.state
  for (const preVote of [true, false]) {
    a.receive({
      kind: 'request-vote-reply',
      from: asNodeId('b'),
      to: a.options.id,
      term: (term + 1) as typeof term,
      preVote,
      granted: true,
      commit: ZERO_POSITION,
    })
    a.fsync()
  }
  t.equal(transferOf(a), null)
  t.match(a.propose('x').at(0), /^accepted/)
})

t.test('a late or duplicated TimeoutNow changes nothing', async t => {
  const a = follower({ log: [1], term: 1, commit: 1 })
  a.receive(timeoutNow('b', 1))
  a.fsync()
  a.sent = []
  t.strictSame(a.receive(timeoutNow('b', 1)), [], 'from an older term')
  t.strictSame(a.receive(timeoutNow('b', 2)), [], 'a candidate already')
  t.equal(a.raft.state.term, 2)
})

t.test(
  'a restarted node does not campaign before it has applied its committed entries',
  async t => {
    const a = follower({ log: [1, 1], term: 1, commit: 2, applied: 1 })
    t.equal(a.raft.state.applied, 1)
    t.strictSame(a.receive(timeoutNow('b', 1)), ['apply 2..2: from disk'])
    t.match(a.raft.state, { term: 1, role: { kind: 'follower' } })
  },
)
