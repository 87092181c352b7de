import t from 'tap'
import { Cluster, equalNodes } from './cluster.ts'
import { ELECTION_TICKS } from './harness.ts'

const E = ELECTION_TICKS

/** Runs for `ticks`. Returns how often the leader changed and by how much the highest term rose. */
function watch(cluster: Cluster, ticks: number): { changes: number; terms: number } {
  const highest = (): number =>
    Math.max(...[...cluster.nodes.keys()].map(name => cluster.term(name)))
  const start = highest()
  let changes = 0
  let leader = cluster.leader
  for (let i = 0; i < ticks; i++) {
    cluster.run(1)
    if (cluster.leader !== leader) changes++
    leader = cluster.leader
  }
  return { changes, terms: highest() - start }
}

t.test(
  'OmniPaxos, quorum loss: a node that reaches a majority replaces a leader that does not',
  async t => {
    const cluster = new Cluster(equalNodes(5))
    cluster.elect('c')
    cluster.connectOnly('ac', 'ab', 'ad', 'ae')
    cluster.run(10 * E)
    t.equal(cluster.leader, 'a')
    cluster.propose('a', 'x')
    cluster.settle()
    t.equal(cluster.node('a').applied.at(-1)?.term, cluster.term('a'))
    t.strictSame(watch(cluster, 50 * E), { changes: 0, terms: 0 })
  },
)

t.test(
  'OmniPaxos, chained: a leader that reaches a majority stays, and the term does not rise',
  async t => {
    const cluster = new Cluster(equalNodes(3))
    cluster.elect('c')
    cluster.run(3)
    cluster.connectOnly('ab', 'ac')
    t.strictSame(watch(cluster, 50 * E), { changes: 0, terms: 0 })
    t.equal(cluster.leader, 'c')
  },
)

t.test(
  'OmniPaxos, constrained election: without a possible leader the term stays, and the cluster recovers later',
  async t => {
    const cluster = new Cluster(equalNodes(5))
    cluster.elect('c')
    cluster.isolate('a')
    cluster.propose('c', 'x')
    cluster.settle()
    cluster.crash('c')
    cluster.connectOnly('ab', 'ad', 'ae')
    t.strictSame(watch(cluster, 2 * E).terms, 0)
    t.strictSame(watch(cluster, 50 * E), { changes: 0, terms: 0 })
    t.equal(cluster.leader, null)
    cluster.connectOnly('ab', 'ad', 'ae', 'bd')
    cluster.run(10 * E)
    t.ok(['b', 'd'].includes(cluster.leader ?? ''))
    cluster.heal()
    cluster.restart('c')
    cluster.run(10 * E)
    for (const log of Object.values(cluster.logs())) t.match(log, /^1@1\* 2@1=x /)
  },
)

t.test('the partition of the Cloudflare outage of 2020-11-02 leaves one stable leader', async t => {
  for (const first of 'abcde') {
    const cluster = new Cluster(equalNodes(5))
    cluster.elect(first)
    cluster.connectOnly('ab', 'ac', 'bc', 'bd', 'ce')
    cluster.run(10 * E)
    t.ok('abc'.includes(cluster.leader ?? 'z'), `${first} led`)
    t.strictSame(watch(cluster, 50 * E), { changes: 0, terms: 0 })
    cluster.heal()
    t.strictSame(
      watch(cluster, 50 * E),
      { changes: 0, terms: 0 },
      'the leader also stays when the partition heals',
    )
  }
})

t.test(
  'a leader that is cut off steps down, and the others elect a new one within 10 E',
  async t => {
    const cluster = new Cluster(equalNodes(3))
    cluster.elect('a')
    cluster.isolate('a')
    cluster.run(2 * E)
    t.equal(cluster.node('a').raft.state.role.kind === 'leader', false)
    cluster.run(8 * E)
    t.ok('bc'.includes(cluster.leader ?? 'z'))
  },
)
