import t from 'tap'
import { Cluster, equalNodes } from './cluster.ts'
import { candidate, ELECTION_TICKS, follower, leader } from './harness.ts'
import {
  appendEntries,
  appendReply,
  heartbeat,
  heartbeatReply,
  voteReply,
  voteRequest,
} from './messages.ts'
import { show } from './show.ts'

const FIVE = ['a', 'b', 'c', 'd', 'e']

t.test('§5.2 each wait draws a new election timeout from [E, 2E)', async t => {
  const seen = new Set<number>()
  for (let seed = 0; seed < 200; seed++) {
    const { state } = follower({}, { seed }).raft
    t.ok(state.electionTimeout >= ELECTION_TICKS && state.electionTimeout < 2 * ELECTION_TICKS)
    seen.add(state.electionTimeout)
  }
  t.equal(seen.size, ELECTION_TICKS)
  const a = follower()
  const drawn = new Set<number>()
  for (let i = 0; i < 50; i++) {
    a.receive(heartbeat({ from: 'b', term: 1 }))
    drawn.add(a.raft.state.electionTimeout)
  }
  t.ok(drawn.size > 5)
})

t.test('§5.2 nodes that start together elect a leader within 10 E', async t => {
  for (const count of [3, 5, 7]) {
    for (let seed = 0; seed < 30; seed++) {
      const cluster = new Cluster(equalNodes(count), { seed })
      cluster.run(10 * ELECTION_TICKS)
      t.not(cluster.leader, null, `${count} nodes, seed ${seed}`)
    }
  }
})

t.test('§5.2 a split vote is followed by another election', async t => {
  const cluster = new Cluster(equalNodes(4))
  cluster.startCampaign('a')
  cluster.startCampaign('b')
  cluster.drop(/a→b|b→a/)
  cluster.deliver(/pre-vote\?/)
  cluster.deliver(/pre-vote t/)
  for (const name of ['a', 'b']) cluster.fsync(name)
  cluster.deliver(/a→c vote|b→d vote/)
  cluster.settle()
  t.equal(cluster.leader, null)
  t.strictSame(
    [...'abcd'].map(name => cluster.node(name).raft.state.vote),
    [...'abab'],
  )
  cluster.run(10 * ELECTION_TICKS)
  t.not(cluster.leader, null)
})

const COMPARISONS = [
  { voter: [], candidate: [0, 0], granted: true },
  { voter: [], candidate: [1, 1], granted: true },
  { voter: [1], candidate: [0, 0], granted: false },
  { voter: [1], candidate: [1, 1], granted: true },
  { voter: [1], candidate: [2, 1], granted: true },
  { voter: [1, 1], candidate: [1, 1], granted: false },
  { voter: [1, 1], candidate: [1, 2], granted: true },
  { voter: [1, 2], candidate: [2, 1], granted: false },
  { voter: [1, 2], candidate: [9, 1], granted: false },
  { voter: [1, 1, 1, 1], candidate: [1, 3], granted: true },
] as const

for (const preVote of [false, true]) {
  t.test(
    `§5.4.1 the later last term wins, then the longer log: ${preVote ? 'pre-' : ''}vote`,
    async t => {
      for (const { voter, candidate: last, granted } of COMPARISONS) {
        const a = follower({ log: voter, term: 4 })
        a.receive(voteRequest({ from: 'b', term: 5, preVote, last }))
        a.fsync()
        t.match(a.sent, [{ kind: 'request-vote-reply', granted }], `${voter} and ${last}`)
      }
    },
  )
}

t.test('§6 a follower that hears its leader ignores vote requests of a higher term', async t => {
  const a = follower({ term: 1, vote: 'b' })
  a.receive(heartbeat({ from: 'b', term: 1 }))
  a.tick(ELECTION_TICKS - 1)
  t.strictSame(a.receive(voteRequest({ from: 'c', term: 7, last: [9, 6] })), [])
  t.equal(a.raft.state.term, 1)
  t.strictSame(a.receive(voteRequest({ from: 'c', term: 2, preVote: true, last: [9, 6] })), [
    'a→c pre-vote t1 no',
  ])
})

t.test('§6 a follower that has not heard its leader for E grants votes', async t => {
  const a = follower({ term: 1, vote: 'b' })
  a.receive(heartbeat({ from: 'b', term: 1 }))
  a.tick(ELECTION_TICKS)
  a.receive(voteRequest({ from: 'c', term: 7, last: [9, 6] }))
  t.strictSame(a.fsync(), ['a→c vote t7 yes'])
})

t.test('§6 a leader ignores vote requests of a higher term', async t => {
  const a = leader({ term: 1 })
  t.strictSame(a.receive(voteRequest({ from: 'c', term: 9, last: [9, 8] })), [])
  t.equal(a.raft.state.role.kind, 'leader')
})

t.test('§6, thesis 9.6: a higher term in a reply still deposes a leader', async t => {
  const a = leader({ term: 1 })
  a.receive(heartbeatReply('b', 9))
  t.match(a.raft.state, { term: 9, role: { kind: 'follower' } })
})

t.test(
  'thesis 6.2 a leader that hears no majority for E steps down and keeps its term',
  async t => {
    const a = leader({ term: 1 }, {}, FIVE)
    // The first check always succeeds: every peer counts as recently active.
    a.tick(ELECTION_TICKS)
    t.equal(a.raft.state.role.kind, 'leader')
    a.receive(appendReply('b', 2, 1))
    a.tick(ELECTION_TICKS)
    t.match(a.raft.state, { term: 2, leader: null, role: { kind: 'follower' } })
    t.strictSame(a.propose('x'), ['reject no-leader: 0'])
  },
)

t.test('thesis 6.2 a leader that hears a majority stays', async t => {
  const a = leader({ term: 1 }, {}, FIVE)
  for (let i = 0; i < 10; i++) {
    a.receive(heartbeatReply('b', 2))
    a.receive(heartbeatReply('c', 2))
    a.tick(ELECTION_TICKS)
  }
  t.equal(a.raft.state.role.kind, 'leader')
})

t.test('thesis 9.6 granting a pre-vote changes neither term nor vote', async t => {
  const a = follower({ term: 3 })
  t.strictSame(a.receive(voteRequest({ from: 'b', term: 4, preVote: true })), [
    'a→b pre-vote t4 yes',
  ])
  t.strictSame(a.receive(voteRequest({ from: 'c', term: 4, preVote: true })), [
    'a→c pre-vote t4 yes',
  ])
  t.match(a.raft.state, { term: 3, vote: null })
  t.strictSame(a.writes, [])
})

t.test('thesis 9.6 unanswered pre-votes are repeated after another election timeout', async t => {
  const a = follower({ term: 3 })
  const asked = ['a→b pre-vote? t4 last 0@0', 'a→c pre-vote? t4 last 0@0']
  t.strictSame(a.tickUntilCampaign(), asked)
  t.strictSame(a.tick(ELECTION_TICKS - 1), [])
  t.strictSame(a.tickUntilCampaign(), asked)
})

t.test('thesis 9.6 the refusal of a pre-vote brings a candidate to the current term', async t => {
  const a = follower({ term: 3 })
  a.tickUntilCampaign()
  t.strictSame(a.receive(voteReply({ from: 'b', term: 8, preVote: true, granted: false })), [
    'write t8 vote null commit 0 last 0@0',
  ])
  t.equal(a.raft.state.role.kind, 'follower')
})

t.test('thesis 9.6 pre-votes of another election do not count', async t => {
  const a = follower({ term: 3 })
  a.tickUntilCampaign()
  a.receive(voteReply({ from: 'b', term: 3, preVote: true }))
  a.receive(voteReply({ from: 'b', term: 3 }))
  a.receive(voteReply({ from: 'c', term: 5, preVote: true }))
  t.match(a.raft.state, { term: 3, role: { kind: 'candidate', preVote: true } })
})

t.test(
  'thesis 9.6 a node that was cut off for 50 E comes back without raising the term',
  async t => {
    for (const log of ['equal', 'old']) {
      const cluster = new Cluster(equalNodes(3))
      cluster.elect('a')
      cluster.run(3)
      cluster.isolate('c')
      if (log === 'old') cluster.propose('a', 'x')
      cluster.run(50 * ELECTION_TICKS)
      cluster.heal()
      cluster.run(10 * ELECTION_TICKS)
      t.equal(cluster.leader, 'a', `${log} log`)
      t.strictSame(
        [...'abc'].map(name => cluster.term(name)),
        [1, 1, 1],
      )
    }
  },
)

t.test(
  'thesis 9.6 a node that comes back just as the leader crashes costs no extra election',
  async t => {
    const cluster = new Cluster(equalNodes(3))
    cluster.elect('a')
    cluster.isolate('c')
    cluster.propose('a', 'x')
    cluster.run(20 * ELECTION_TICKS)
    cluster.heal()
    cluster.crash('a')
    cluster.run(10 * ELECTION_TICKS)
    t.equal(cluster.leader, 'b')
    t.equal(cluster.term('b'), 2)
  },
)

t.test('etcd#8501 nodes with different terms elect a leader within 10 E', async t => {
  const cluster = new Cluster({
    a: { log: [1, 1], term: 1 },
    b: { log: [1], term: 6, vote: 'b' },
    c: { log: [1, 1], term: 3 },
  })
  cluster.run(10 * ELECTION_TICKS)
  t.not(cluster.leader, null)
  t.not(cluster.leader, 'b')
})

t.test('openraft#1220, A7: only distinct voters that granted their vote are counted', async t => {
  const a = candidate({ term: 1 }, {}, FIVE)
  for (let i = 0; i < 3; i++) {
    a.receive(voteReply({ from: 'b', term: 2 }))
    a.receive(voteReply({ from: 'c', term: 2, granted: false }))
    a.receive(voteReply({ from: 'z', term: 2 }))
    a.receive(voteReply({ from: 'd', term: 1 }))
    a.receive(voteReply({ from: 'd', term: 3, preVote: true }))
  }
  t.equal(a.raft.state.role.kind, 'candidate')
  a.receive(voteReply({ from: 'd', term: 2 }))
  t.equal(a.raft.state.role.kind, 'leader')
})

t.test('A7 a duplicated pre-vote counts once', async t => {
  const a = follower({ term: 1 }, {}, FIVE)
  a.tickUntilCampaign()
  for (let i = 0; i < 3; i++) a.receive(voteReply({ from: 'b', term: 2, preVote: true }))
  t.equal(a.raft.state.term, 1)
})

t.test('A4 a candidate counts its own vote only once it is durable', async t => {
  const a = follower({ term: 1 })
  a.tickUntilCampaign()
  a.receive(voteReply({ from: 'b', term: 2, preVote: true }))
  a.receive(voteReply({ from: 'b', term: 2 }))
  t.equal(a.raft.state.role.kind, 'candidate')
  a.fsync()
  t.equal(a.raft.state.role.kind, 'leader')
})

t.test(
  'B11 a restarted node does not campaign before it has applied its committed entries',
  async t => {
    const { raft } = follower({ log: [1, 1], term: 1, commit: 2, applied: 0 })
    const ticks = (): Set<string> => {
      const lines = new Set<string>()
      for (let i = 0; i < 4 * ELECTION_TICKS; i++) {
        for (const line of show(raft.step({ kind: 'tick' }))) lines.add(line)
      }
      return lines
    }
    t.strictSame([...ticks()], ['apply 1..2: from disk'])
    raft.step({ kind: 'applied', position: raft.last, configuration: null })
    t.strictSame(
      [...ticks()],
      ['a→b', 'a→c'].map(way => `${way} pre-vote? t2 last 2@1 commit 2@1`),
    )
  },
)

t.test('a candidate follows the leader whose heartbeat it receives', async t => {
  const a = candidate({ term: 1 })
  a.receive(heartbeat({ from: 'b', term: 2 }))
  t.hasStrict(a.raft.state, { role: { kind: 'follower' }, leader: 'b', vote: 'a' })
  t.throws(() => a.receive(appendEntries({ from: 'c', term: 2 })), /at most one leader/)
})
