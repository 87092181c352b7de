/** B17 for a node that a voter has refused for its incarnation. */
import t from 'tap'
import { encodeConfiguration } from '../../src/raft/codec.ts'
import { configurationOf, ELECTION_TICKS, follower, type Member } from './harness.ts'
import { appendEntries, heartbeat, readIndexReply, timeoutNow, voteRequest } from './messages.ts'

function wiped(): Member {
  const a = follower({ term: 1 })
  a.step({ kind: 'wiped' })
  return a
}

function recording(incarnation: string) {
  const initial = configurationOf(['a', 'b', 'c'])
  const members = initial.members.map(each => (each.id === 'a' ? { ...each, incarnation } : each))
  return { ...initial, members }
}

const PROOF = readIndexReply({ from: 'b', term: 1, roundId: 0, index: 1 })

t.test('a wiped node does not vote, campaign, take over or store entries', async t => {
  const a = wiped()
  const alone = encodeConfiguration(configurationOf(['a']))
  const lines = [
    ...a.receive(voteRequest({ from: 'b', term: 2, preVote: true })),
    ...a.receive(voteRequest({ from: 'b', term: 2 })),
    ...a.receive(appendEntries({ from: 'b', term: 1, entries: [1] })),
    ...a.step({ kind: 'take-over', after: a.raft.last, configuration: alone }),
    ...a.receive(PROOF),
    ...a.receive(timeoutNow('b', 1)),
    ...a.step({ kind: 'campaign' }),
    ...a.tick(3 * ELECTION_TICKS),
  ]
  t.strictSame(lines, [])
})

t.test('it follows a leader that has proved a quorum without it, in that term', async t => {
  const a = wiped()
  const leaderAfterHeartbeat = (term: number) => {
    a.receive(heartbeat({ from: 'b', term }))
    return a.raft.state.leader
  }
  t.equal(leaderAfterHeartbeat(1), null)
  a.receive(PROOF)
  t.equal(leaderAfterHeartbeat(1), 'b')
  t.equal(leaderAfterHeartbeat(2), null)
})

t.test('it elects and follows a candidate whose configuration has its incarnation', async t => {
  const a = wiped()
  t.match(a.receive(voteRequest({ from: 'b', term: 2, incarnation: 'i-a' })).join(), 'vote t2 yes')
  a.receive(heartbeat({ from: 'b', term: 2 }))
  t.equal(a.raft.state.leader, 'b')
  t.not(a.raft.state.wiped, null, 'its log is still empty')
})

t.test('only a committed configuration with its incarnation makes it a member again', async t => {
  const CASES = [
    ['i-a', 1, false],
    ['i-a', 0, true],
    ['i-old', 1, true],
    ['', 1, true],
  ] as const
  for (const [incarnation, commit, staysWiped] of CASES) {
    const a = wiped()
    a.receive(PROOF)
    const configuration = recording(incarnation)
    a.receive(appendEntries({ from: 'b', term: 1, entries: [1], configuration, commit }))
    a.fsync()
    t.equal(a.raft.state.wiped !== null, staysWiped, `"${incarnation}", commit ${commit}`)
  }
})
