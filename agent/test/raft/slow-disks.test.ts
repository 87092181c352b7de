/** Rule B19: elections and transfers on disks whose writes take several election timeouts. */
import t from 'tap'
import { TRANSFER_TIMEOUTS_MAX } from '../../src/raft/leader.ts'
import { candidate, ELECTION_TICKS, follower, HEARTBEAT_TICKS, leader } from './harness.ts'
import {
  appendReply,
  heartbeat,
  heartbeatReply,
  timeoutNow,
  voteReply,
  voteRequest,
} from './messages.ts'

const LONG = 4 * ELECTION_TICKS
const FIVE = ['a', 'b', 'c', 'd', 'e']
const roleOf = node => node.raft.state.role.kind
const isTransferring = node => node.raft.state.role.transfer !== null
const preVote = (from, term) => voteRequest({ from, term, preVote: true })

/** Has voted for b in term 1. The write took so many ticks. */
function voter(ticks) {
  const a = follower()
  a.receive(voteRequest({ from: 'b', term: 1 }))
  a.tick(ticks)
  a.fsync()
  return a
}

/** Leads term 2, and all nodes have its log. */
function settledLeader(limits = {}) {
  const a = leader({ log: [1], term: 1, commit: 1 }, limits)
  for (const peer of 'bc') a.receive(appendReply(peer, 2, 2))
  return a
}

/** @returns the ticks until the transfer is given up, if `sign` is called after each */
function transferTicks(a, sign) {
  let ticks = 0
  for (; isTransferring(a) && ticks < 1_000 * ELECTION_TICKS; ticks++) {
    a.tick()
    a.receive(heartbeatReply('c', 2))
    sign()
  }
  return ticks
}

t.test('a candidate waits for its own disk, and as long again for the others', async t => {
  for (const [writeTicks, extraTicks] of [
    [0, 0],
    [3 * ELECTION_TICKS, 3 * ELECTION_TICKS],
    [100 * ELECTION_TICKS, 4 * ELECTION_TICKS],
  ]) {
    const a = follower()
    a.tickUntilCampaign()
    a.receive(voteReply({ from: 'b', term: 1, preVote: true }))
    t.strictSame(a.tick(writeTicks), [])
    a.fsync()
    t.strictSame(a.tick(extraTicks + ELECTION_TICKS - 1), [], `after ${writeTicks} ticks`)
    t.match(a.tick(ELECTION_TICKS + 1).join(), /pre-vote\?/, 'and no longer')
  }
})

t.test('votes count after any number of timeouts', async t => {
  const a = candidate({}, {}, FIVE)
  a.receive(voteReply({ from: 'b', term: 1 }))
  a.tick(LONG)
  t.hasStrict(a.raft.state, { term: 1, role: { preVote: true } })
  a.receive(voteReply({ from: 'c', term: 1 }))
  t.hasStrict(a.raft.state, { term: 1, role: { kind: 'leader' } })
})

t.test('late votes and pre-votes do not add up', async t => {
  const a = candidate({}, {}, FIVE)
  a.tickUntilCampaign()
  a.receive(voteReply({ from: 'b', term: 2, preVote: true }))
  a.receive(voteReply({ from: 'c', term: 1 }))
  t.hasStrict(a.raft.state, { term: 1, role: { kind: 'candidate', preVote: true } })
})

t.test('a vote of an earlier campaign does not count', async t => {
  const a = candidate({}, {}, FIVE)
  a.receive(voteReply({ from: 'b', term: 1 }))
  a.tickUntilCampaign()
  for (const from of 'cd') a.receive(voteReply({ from, term: 2, preVote: true }))
  a.fsync()
  a.tickUntilCampaign()
  a.receive(voteReply({ from: 'c', term: 1 }))
  a.receive(voteReply({ from: 'd', term: 2 }))
  t.hasStrict(a.raft.state, { term: 2, role: { kind: 'candidate' } })
})

t.test('a candidate that has restarted or seen a leader counts no late vote', async t => {
  for (const interrupt of [a => a.restart(), a => a.receive(heartbeat({ from: 'c', term: 1 }))]) {
    const a = candidate()
    interrupt(a)
    a.tickUntilCampaign()
    a.receive(voteReply({ from: 'b', term: 1 }))
    t.equal(roleOf(a), 'candidate')
  }
})

t.test('a voter neither campaigns nor grants a pre-vote while it writes its vote', async t => {
  const a = follower()
  a.receive(voteRequest({ from: 'b', term: 1 }))
  a.receive(preVote('c', 2))
  a.tick(LONG)
  t.strictSame(a.fsync(), ['a→b vote t1 yes', 'a→c pre-vote t1 no'])
})

t.test('after a slow vote, a voter grants pre-votes once it has had its own turn', async t => {
  t.strictSame(voter(1).receive(preVote('b', 2)), ['a→b pre-vote t2 yes'], 'a quick vote')
  const a = voter(LONG)
  t.strictSame(a.receive(preVote('b', 2)), ['a→b pre-vote t1 no'])
  a.tick(LONG + 2 * ELECTION_TICKS)
  t.strictSame(a.receive(preVote('b', 2)), ['a→b pre-vote t2 yes'])
})

t.test('a slow vote does not delay the next failover', async t => {
  const a = voter(LONG)
  a.receive(heartbeat({ from: 'b', term: 1 }))
  a.step({ kind: 'forget-leader' })
  t.strictSame(a.receive(preVote('c', 2)), ['a→c pre-vote t2 yes'])
  t.match(a.tick(ELECTION_TICKS / 2 + 1).join(), /pre-vote\?/)
})

t.test('the target of a transfer tells the leader that it is writing its vote', async t => {
  const a = follower({ term: 1 })
  a.receive(timeoutNow('b', 1))
  a.tick(2 * HEARTBEAT_TICKS)
  const sign = { kind: 'request-vote', to: 'b', preVote: true, transfer: true }
  t.match(a.sent, { length: 2, 0: sign, 1: sign })
  a.fsync()
  t.strictSame(a.tick(2 * HEARTBEAT_TICKS), [])
})

t.test('how long a leader waits for the target of a transfer', async t => {
  const longest = TRANSFER_TIMEOUTS_MAX * ELECTION_TICKS
  const writesVote = from => voteRequest({ from, term: 3, preVote: true, transfer: true })
  for (const [target, entries, message, ticks] of [
    ['writes its vote', 0, writesVote('b'), longest],
    ['stores an entry', 1, heartbeatReply('b', 2), longest],
    ['stores the first of many entries', 20, heartbeatReply('b', 2), longest],
    ['does not campaign', 0, heartbeatReply('b', 2), ELECTION_TICKS],
    ['is silent', 1, writesVote('c'), ELECTION_TICKS],
    ['is far behind', 20, heartbeatReply('b', 2), ELECTION_TICKS],
  ]) {
    const a = settledLeader({ window: { messagesMax: 1, bytesMax: 1 }, messageBytesMax: 1 })
    for (let left = entries; left > 0; left--) a.propose('x')
    a.transfer('b')
    if (target === 'is far behind') a.receive(appendReply('b', 2, 3))
    t.equal(
      transferTicks(a, () => a.receive(message)),
      ticks,
      `the target ${target}`,
    )
    t.hasStrict(a.raft.state, { term: 2, role: { kind: 'leader' } })
  }
})
