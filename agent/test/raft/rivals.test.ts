/** Rule B21: of two nodes whose requests for pre-votes cross, only one campaigns. */
import t from 'tap'
import { Cluster, equalNodes } from './cluster.ts'
import { candidate, ELECTION_TICKS, follower } from './harness.ts'
import { voteReply, voteRequest } from './messages.ts'

/** The node under test is a. Only 0 sorts before it. */
const FIVE = ['0', 'a', 'b', 'c', 'd']
const asks = (from, term, last) => voteRequest({ from, term, preVote: true, last })
const grants = (from, term) => voteReply({ from, term, preVote: true })

/** Only so many nodes run that each vote is needed. */
function bareMajority(count) {
  const cluster = new Cluster(equalNodes(count))
  for (const name of [...cluster.nodes.keys()].slice((count + 1) / 2)) cluster.crash(name)
  return cluster
}

t.test('nodes whose requests cross elect the first of them in one term', async t => {
  for (const [count, rivals] of [
    [3, 'ab'],
    [3, 'ba'],
    [5, 'cb'],
    [5, 'cab'],
    [7, 'dbca'],
  ]) {
    const cluster = bareMajority(count)
    for (const name of rivals) cluster.startCampaign(name)
    cluster.settle()
    const [first] = [...rivals].sort()
    t.strictSame([cluster.leader, cluster.term(first)], [first, 1], `${rivals} of ${count}`)
  }
})

t.test('to whom a node gives way', async t => {
  const same = [1, 1]
  const shorter = [0, 0]
  for (const [rival, request, campaigns] of [
    ['sorts first', asks('0', 2, same), false],
    ['sorts later', asks('b', 2, same), true],
    ['has a shorter log', asks('0', 2, shorter), true],
    ['plans an earlier term', asks('0', 1, same), true],
    ['plans a later term', asks('0', 3, same), true],
  ]) {
    const a = follower({ log: [1] }, {}, FIVE)
    a.tickUntilCampaign()
    for (const message of [request, grants('c', 2), grants('d', 2)]) a.receive(message)
    t.equal(a.raft.state.term, campaigns ? 2 : 1, `the rival ${rival}`)
  }
})

t.test('a rival that asks in every attempt costs one attempt in each term', async t => {
  const a = follower({}, {}, FIVE)
  const terms = []
  for (let attempt = 0; attempt < 4; attempt++) {
    a.tickUntilCampaign()
    const planned = a.raft.state.term + 1
    t.strictSame(a.receive(asks('0', planned)), [`a→0 pre-vote t${planned} yes`])
    for (const from of 'cd') a.receive(grants(from, planned))
    a.fsync()
    terms.push(a.raft.state.term)
  }
  t.strictSame(terms, [0, 1, 1, 2])
})

t.test('a rival does not restart the timer', async t => {
  const a = follower({}, {}, FIVE)
  a.tickUntilCampaign()
  a.tick(ELECTION_TICKS - 1)
  a.receive(asks('0', 1))
  t.equal(a.raft.state.electionElapsed, ELECTION_TICKS - 1)
})

t.test('late votes still elect a node that has given way (B19)', async t => {
  const a = candidate({}, {}, FIVE)
  a.tickUntilCampaign()
  a.receive(asks('0', 2))
  for (const from of 'cd') a.receive(voteReply({ from, term: 1 }))
  t.hasStrict(a.raft.state, { term: 1, role: { kind: 'leader' } })
})
