import t from 'tap'
import { until } from '../../../../scripts/lib/until.ts'
import { asNodeId } from '../../../src/raft/types.ts'
import { NodeCounters } from '../../../src/store/node/metrics.ts'
import { InProcessCluster } from './in-process-cluster.ts'

const A = asNodeId('a')
const B = asNodeId('b')
const follower = { kind: 'follower' } as const
const candidate = (preVote: boolean) =>
  ({ kind: 'candidate', preVote, granted: new Set([A]) }) as const

t.test('a pre-vote is no election, and the same leader again is no leader change', async t => {
  const counters = new NodeCounters()
  counters.onRoleChange(candidate(true), null)
  counters.onRoleChange(candidate(false), null)
  counters.onRoleChange(follower, A)
  counters.onRoleChange(follower, null)
  counters.onRoleChange(follower, A)
  counters.onRoleChange(follower, B)
  t.match(counters.values(), { campaigns: 1, leaderChanges: 2 })
})

t.test(
  'writes and batches are measured, queues run empty, and a disconnected follower lags',
  async t => {
    const cluster = await InProcessCluster.start(3)
    t.teardown(() => cluster.stop())
    const leader = await cluster.leader()
    await cluster.identified()
    const write = (text: string) => leader.node.propose(Buffer.from(text))
    await write('one')
    const { node } = leader
    t.equal(node.metrics().campaigns, 1)
    t.equal(node.metrics().leaderChanges, 1)
    const timed = () => {
      const { persistSeconds, applySeconds } = node.metrics()
      return [persistSeconds, applySeconds].map(each => each.view().buckets.at(-1)?.count ?? 0)
    }
    const [persists = 0, applies = 0] = timed()
    t.ok(persists > 0 && applies > 0)
    await write('two')
    const [later = 0, appliesLater = 0] = timed()
    t.ok(later > persists && appliesLater > applies, 'each write counts')
    const kinds = ['proposals', 'uncommitted', 'reads', 'indexes', 'persists']
    t.strictSame(Object.keys(node.metrics().queued), kinds)
    // The node regularly begins a read of its own to prove how fresh it is.
    await until('the queues are empty', () =>
      Object.values(node.metrics().queued).every(waiting => waiting === 0),
    )
    const peers = cluster.replicas.map(({ id }) => id).filter(id => id !== leader.id)
    await until('no follower lags', () => node.metrics().peers.every(({ lag }) => lag === 0))
    t.strictSame(
      node
        .metrics()
        .peers.map(({ peer }) => peer)
        .sort(),
      peers,
    )

    const [cut = A] = peers
    cluster.network.isolate(cut)
    await write('three')
    t.match(
      node.metrics().peers.find(({ peer }) => peer === cut),
      { lag: 1 },
    )
    const other = cluster.replicas.find(({ id }) => id !== leader.id)
    t.strictSame(other?.node.metrics().peers, [], 'only the leader knows the lag')
    const waiting = [node.waitApplied(node.status().lastIndex, 1), write('four'), write('five')]
    t.equal(node.metrics().queued.proposals, 2)
    await Promise.all(waiting)
  },
)
