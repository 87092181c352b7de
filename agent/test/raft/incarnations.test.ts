import t from 'tap'
import { asNodeId } from '../../src/raft/types.ts'
import { configurationOf, ELECTION_TICKS, follower, type Start } from './harness.ts'
import { timeoutNow, voteRequest } from './messages.ts'

/** A configuration of a, b and c that records this incarnation for `a`. */
function known(incarnation: string): Start {
  const initial = configurationOf(['a', 'b', 'c'])
  const { members } = initial
  const named = members.map(each => ({
    ...each,
    incarnation: each.id === asNodeId('a') ? incarnation : `i-${each.id}`,
  }))
  return { log: [1], term: 1, commit: 1, configuration: { ...initial, members: named } }
}

t.test(
  'B17 a node does not campaign under a configuration that records another data directory for it',
  async t => {
    const former = follower(known('i-old'))
    t.strictSame(former.tick(5 * ELECTION_TICKS), [])
    t.strictSame(former.receive(timeoutNow('b', 1)), [])
    const unnamed = follower(known(''), { isInitialMember: false })
    t.strictSame(unnamed.tick(5 * ELECTION_TICKS), [], 'its incarnation is not recorded yet')
    t.not(follower(known('')).tickUntilCampaign().length, 0, 'an initial member needs no record')
    t.not(follower(known('i-a'), { isInitialMember: false }).tickUntilCampaign().length, 0)
  },
)

t.test('B17 a node ignores vote requests that mean another data directory', async t => {
  const founder = follower(known('i-a'))
  for (const preVote of [true, false]) {
    const request = { from: 'b', term: 2, preVote, last: [1, 1] as const }
    t.strictSame(founder.receive(voteRequest({ ...request, incarnation: 'i-old' })), [])
    const joined = follower({}, { isInitialMember: false })
    t.strictSame(joined.receive(voteRequest({ ...request, incarnation: '' })), [])
    t.equal(joined.raft.state.term, 0, 'nor does it raise the term')
  }
})

t.test(
  'etcd#10998, B17 a node that is asked by its incarnation votes, even if it does not know that it is a voter',
  async t => {
    const joined = follower({}, { isInitialMember: false })
    t.strictSame(
      joined.receive(voteRequest({ from: 'b', term: 2, last: [1, 1], incarnation: 'i-a' })),
      ['write t2 vote b commit 0 last 0@0', '  then a→b vote t2 yes'],
    )
  },
)
