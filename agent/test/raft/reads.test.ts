import t from 'tap'
import type { NodeId } from '../../src/raft/types.ts'
import { Cluster, equalNodes } from './cluster.ts'
import { ELECTION_TICKS, follower, HEARTBEAT_TICKS, leader, type Member } from './harness.ts'
import {
  appendEntries,
  appendReply,
  heartbeat,
  heartbeatReply,
  readIndexReply,
  readIndexRequest,
} from './messages.ts'

/** Leads term 2 with 2@2* committed; b and c know it. */
function settledLeader(voters?: string[]): Member {
  const a = leader({ log: [1], term: 1, commit: 1 }, {}, voters)
  for (const peer of (voters ?? ['a', 'b', 'c']).slice(1)) a.receive(appendReply(peer, 2, 2))
  a.sent = []
  return a
}

/** Follows b in term 2 and holds 1@1 and 2@2. */
function settledFollower(): Member {
  const a = follower({ log: [1], term: 1, commit: 1 })
  a.receive(appendEntries({ from: 'b', term: 2, prev: [1, 1], entries: [2], commit: 2 }))
  a.fsync()
  a.sent = []
  return a
}

const led = (cluster: Cluster) => cluster.node('a').raft.state.role.kind === 'leader'

t.test('thesis §6.4 a majority of heartbeat replies confirms the read index', async t => {
  const a = settledLeader()
  t.strictSame(a.read(1), [
    'a→b heartbeat t2 commit 2 round 1',
    'a→c heartbeat t2 commit 2 round 1',
  ])
  t.strictSame(a.receive(heartbeatReply('c', 2, a.roundId)), ['read at 2: 1'])
  t.strictSame(a.receive(heartbeatReply('b', 2, a.roundId)), [], 'once')
})

t.test('thesis §6.4 in a cluster of five, two followers must confirm', async t => {
  const a = settledLeader(['a', 'b', 'c', 'd', 'e'])
  a.read(1)
  t.strictSame(a.receive(heartbeatReply('b', 2, a.roundId)), [])
  t.strictSame(a.receive(heartbeatReply('b', 2, a.roundId)), [], 'a duplicated reply counts once')
  t.strictSame(a.receive(heartbeatReply('e', 2, a.roundId)), ['read at 2: 1'])
})

t.test('thesis §6.4 the read index is the commit index at the start of the round', async t => {
  const a = settledLeader()
  a.read(1)
  a.propose('x')
  a.fsync()
  a.receive(appendReply('b', 2, 3))
  t.equal(a.raft.state.commit, 3)
  t.strictSame(a.receive(heartbeatReply('b', 2, a.roundId)).at(0), 'read at 2: 1')
})

t.test(
  'thesis §6.4 a new leader answers no reads before it has committed in its own term',
  async t => {
    const a = leader({ log: [1, 1], term: 1, commit: 1 })
    t.strictSame(a.read(1), [])
    t.strictSame(
      a.receive(heartbeatReply('b', 2, 0)).filter(line => /round|read/.test(line)),
      [],
    )
    const lines = a.receive(appendReply('b', 2, 3))
    t.equal(a.raft.state.commit, 3)
    t.ok(lines.includes('a→b heartbeat t2 commit 3 round 1'), 'the round begins with the commit')
    t.strictSame(a.receive(heartbeatReply('b', 2, a.roundId)), ['read at 3: 1'])
  },
)

t.test('thesis §6.4 one round serves all waiting reads', async t => {
  const a = settledLeader()
  a.read(1)
  const first = a.roundId
  t.strictSame(a.read(2), [], 'one round at a time')
  t.strictSame(a.read(3, 4), [])
  t.strictSame(a.receive(heartbeatReply('b', 2, first)), [
    'read at 2: 1',
    'a→b heartbeat t2 commit 2 round 2',
  ])
  t.strictSame(a.receive(heartbeatReply('c', 2, first)), [], 'a late reply to the previous round')
  t.strictSame(a.receive(heartbeatReply('b', 2, a.roundId)), ['read at 2: 2 3 4'])
})

t.test('thesis §6.4 a heartbeat sent before the read does not confirm it', async t => {
  const a = settledLeader()
  a.tick(HEARTBEAT_TICKS)
  a.read(1)
  for (const peer of 'bc') t.strictSame(a.receive(heartbeatReply(peer, 2, 0)), [])
  t.strictSame(a.tick(HEARTBEAT_TICKS), [
    'a→b heartbeat t2 commit 2 round 1',
    'a→c heartbeat t2 commit 2 round 1',
  ])
  t.strictSame(a.receive(heartbeatReply('b', 2, a.roundId)), ['read at 2: 1'])
})

t.test('etcd#20418 a round id is never reused, not even after a restart', async t => {
  const a = settledLeader()
  const seen = new Set<number>()
  for (let boot = 0; boot < 5; boot++) {
    for (let read = 0; read < 5; read++) {
      a.read(read)
      if (a.raft.state.role.kind === 'leader') a.receive(heartbeatReply('b', 2, a.roundId))
      else a.receive(heartbeat({ from: 'b', term: 2 + boot }))
      seen.add(a.roundId)
    }
    a.restart()
    t.notOk(seen.has(a.roundId + 1))
    a.receive(heartbeat({ from: 'b', term: 3 + boot }))
    a.fsync()
  }
})

t.test('thesis §6.4 a deposed leader rejects its waiting reads', async t => {
  const a = settledLeader()
  a.read(1)
  a.read(2)
  const { roundId } = a
  const lines = a.receive(heartbeatReply('b', 3, roundId))
  t.ok(lines.includes('reject no-leader: 1 2'), lines.join('; '))
  t.strictSame(a.receive(heartbeatReply('c', 2, roundId)), [])
})

t.test('go-dqlite#207 a leader that is cut off answers no reads', async t => {
  const cluster = new Cluster(equalNodes(3))
  cluster.elect('a')
  cluster.isolate('a')
  cluster.read('a', 1)
  for (const name of 'bc') cluster.tick(name, ELECTION_TICKS)
  cluster.drop(/pre-vote/)
  cluster.startCampaign('b')
  cluster.settle()
  t.equal(cluster.leader, 'b')
  cluster.propose('b', 'new')
  cluster.settle()
  t.ok(led(cluster), 'it does not know that it was deposed')
  t.strictSame(cluster.read('a', 2), [])
  const lines = cluster.node('a').tick(2 * ELECTION_TICKS)
  t.ok(lines.includes('reject no-leader: 1 2'), lines.join('; '))
})

t.test('etcd#7331 a new leader with an old commit index waits before it answers reads', async t => {
  // b has the committed entry 2@1, but does not know that it is committed.
  const cluster = new Cluster({
    a: { log: [1, 1], term: 1, commit: 2 },
    b: { log: [1, 1], term: 1, commit: 1 },
    c: { log: [1], term: 1, commit: 1 },
  })
  cluster.crash('a')
  cluster.campaign('b')
  cluster.deliver(/pre-vote\?/)
  cluster.deliver(/pre-vote t/)
  cluster.fsync('b')
  cluster.deliver(/vote\?/)
  cluster.fsync('c')
  cluster.deliver(/vote t/)
  t.equal(cluster.leader, 'b')
  t.strictSame(cluster.read('b', 1), [])
  cluster.fsync('b')
  const b = cluster.node('b')
  const state = b.raft.state.reads
  t.match(state, { round: null, waiting: { length: 1 } })
  cluster.settle()
  t.equal(b.raft.state.commit, 3)
  t.equal(b.raft.state.reads.waiting.length, 0)
})

t.test(
  'thesis §6.4 a follower asks the leader only for the read index, and answers the read itself',
  async t => {
    const a = settledFollower()
    t.strictSame(a.read(1, 2), ['a→b read-index? t2 round 1'])
    t.strictSame(a.read(3), [], 'it waits for the next request')
    t.strictSame(a.receive(readIndexReply({ from: 'b', term: 2, roundId: a.roundId, index: 7 })), [
      'read at 7: 1 2',
      'a→b read-index? t2 round 2',
    ])
  },
)

t.test('a leader confirms its leadership before it sends a follower the read index', async t => {
  const a = settledLeader(['a', 'b', 'c', 'd', 'e'])
  const lines = a.receive(readIndexRequest({ from: 'c', term: 2, roundId: 77 }))
  t.strictSame(
    lines,
    ['b', 'c', 'd', 'e'].map(id => `a→${id} heartbeat t2 commit 2 round 1`),
  )
  t.strictSame(a.receive(heartbeatReply('d', 2, a.roundId)), [])
  t.strictSame(a.receive(heartbeatReply('b', 2, a.roundId)), ['a→c read-index t2 2 round 77'])
})

t.test("among three voters, a follower's request is the confirmation", async t => {
  const request = readIndexRequest({ from: 'c', term: 2, roundId: 77 })
  const a = settledLeader()
  t.strictSame(a.receive(request), ['a→c read-index t2 2 round 77'])
  t.strictSame(
    a.receive(readIndexRequest({ from: 'c', term: 1, roundId: 78 })),
    [],
    'an older term',
  )
  const elected = leader({ log: [1], term: 1, commit: 1 })
  t.strictSame(elected.receive(request), [], 'not before an entry of its own term is committed')
})

t.test('a follower without a reply asks again with a new round id', async t => {
  const a = settledFollower()
  a.read(1)
  const first = a.roundId
  const lines: string[] = []
  for (let tick = 0; tick < ELECTION_TICKS; tick++) {
    lines.push(...a.tick())
    a.receive(heartbeat({ from: 'b', term: 2, commit: 2 }))
  }
  t.strictSame(lines, ['a→b read-index? t2 round 2'])
  t.strictSame(
    a.receive(readIndexReply({ from: 'b', term: 2, roundId: first, index: 1 })),
    [],
    'a late reply to an earlier attempt is ignored',
  )
  t.strictSame(a.receive(readIndexReply({ from: 'b', term: 2, roundId: a.roundId, index: 2 })), [
    'read at 2: 1',
  ])
})

t.test('a follower does not retry before a slow reply can arrive', async t => {
  // The leader may first finish another round: in all, up to three round trips.
  const trip = HEARTBEAT_TICKS + 1
  const a = settledFollower()
  a.read(1)
  const { roundId } = a
  for (let tick = 0; tick < 3 * trip; tick++) {
    a.tick()
    a.receive(heartbeat({ from: 'b', term: 2, commit: 2 }))
  }
  t.strictSame(a.receive(readIndexReply({ from: 'b', term: 2, roundId, index: 2 })), [
    'read at 2: 1',
  ])
})

t.test('a follower asks the new leader again after an election', async t => {
  const a = settledFollower()
  a.read(1)
  const { roundId } = a
  const lines = a.receive(heartbeat({ from: 'c', term: 3, commit: 2 }))
  t.ok(lines.includes('  then a→c read-index? t3 round 2'), lines.join('; '))
  a.fsync()
  t.strictSame(a.receive(readIndexReply({ from: 'b', term: 2, roundId, index: 2 })), [])
})

t.test('reads are rejected if there is no leader, or if the leader is lost meanwhile', async t => {
  const a = follower({ log: [1], term: 1, commit: 1 })
  t.strictSame(a.read(1), ['reject no-leader: 1'])
  const b = settledFollower()
  b.read(2)
  t.ok(b.tickUntilCampaign().includes('a→b read-index? t2 round 2'))
  const lines = b.tick(2 * ELECTION_TICKS)
  t.ok(lines.includes('reject no-leader: 2'), lines.join('; '))
})

t.test('a follower ignores requests for a read index', async t => {
  const a = settledFollower()
  t.strictSame(a.receive(readIndexRequest({ from: 'c', term: 2, roundId: 5 })), [])
  t.strictSame(a.raft.state.reads.waiting, [])
})

t.test('a cluster of one answers reads once it has committed in its own term', async t => {
  const a = follower({ log: [1], term: 1, commit: 1 }, {}, ['a'])
  a.tick()
  t.strictSame(a.read(0), ['reject no-leader: 0'], 'not before its vote is durable')
  a.fsync(1)
  t.equal(a.raft.state.role.kind, 'leader')
  t.strictSame(a.read(1), [], 'the no-op is not durable')
  t.ok(a.fsync().includes('read at 2: 1'))
  t.strictSame(a.read(2), ['read at 2: 2'])
})

t.test('etcd#9566 a read lost in an election does not block later reads', async t => {
  const cluster = new Cluster(equalNodes(3))
  cluster.elect('a')
  cluster.read('c', 1)
  cluster.crash('a')
  cluster.run(4 * ELECTION_TICKS)
  t.not(cluster.leader, null)
  cluster.read('c', 2)
  cluster.settle()
  const { round, waiting } = cluster.node('c').raft.state.reads
  t.strictSame({ round, waiting }, { round: null, waiting: [] })
})

t.test('a busy leader asks only the quorum of its last round', async t => {
  const a = settledLeader()
  a.read(1, 2)
  a.receive(heartbeatReply('c', 2, a.roundId))
  t.strictSame(a.read(3, 4), ['a→c heartbeat t2 commit 2 round 2'])
  const later = Array.from({ length: HEARTBEAT_TICKS }, () => a.step({ kind: 'tick' })).flat()
  t.ok(later.includes('a→b heartbeat t2 commit 2 round 2'), 'c is silent: the heartbeat asks b')
  t.match(a.receive(heartbeatReply('b', 2, a.roundId)), [/^read at 2: 3/])
  t.strictSame(a.read(5, 6), ['a→b heartbeat t2 commit 2 round 3'])
  a.receive(heartbeatReply('b', 2, a.roundId))
  a.step({ kind: 'unreachable', peer: 'b' as NodeId })
  t.equal(a.read(7, 8).length, 2, 'all, if a peer of that quorum is unreachable')
})
