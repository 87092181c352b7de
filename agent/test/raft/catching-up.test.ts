import t from 'tap'
import { grow, remove } from './changes.ts'
import { Cluster, equalNodes } from './cluster.ts'
import { ELECTION_TICKS } from './harness.ts'

const E = ELECTION_TICKS

/** Writes entries one by one, then compacts the logs of the nodes `on`. */
function writeAndCompact(cluster: Cluster, leader: string, on: string, count: number): void {
  for (let i = 0; i < count; i++) {
    cluster.propose(leader, `x${i}`)
    cluster.run(1)
  }
  for (const name of on) cluster.node(name).compact(cluster.node(name).raft.state.applied)
}

/** Whether all state machines have applied the same entries. */
function equalMachines(cluster: Cluster): boolean {
  const texts = [...cluster.nodes.values()].map(({ applied }) =>
    applied.map(({ index, term, payload }) => `${index}@${term}=${payload}`).join(' '),
  )
  return new Set(texts).size === 1
}

t.test('a follower that needs compacted entries catches up by a snapshot', async t => {
  const cluster = new Cluster(equalNodes(3))
  cluster.elect('a')
  cluster.isolate('c')
  writeAndCompact(cluster, 'a', 'ab', 20)
  cluster.heal()
  cluster.run(3)
  t.equal(cluster.node('c').raft.base.index, cluster.node('a').raft.base.index)
  cluster.propose('a', 'y')
  cluster.run(E)
  t.ok(equalMachines(cluster))
  t.equal(cluster.leader, 'a')
  t.equal(cluster.term('c'), 1)
})

t.test(
  'hashicorp/raft#697: a snapshot replaces the uncommitted entries of a former leader',
  async t => {
    const cluster = new Cluster(equalNodes(3))
    cluster.elect('c')
    cluster.isolate('c')
    for (let i = 0; i < 30; i++) cluster.propose('c', `lost${i}`)
    cluster.settle()
    cluster.elect('a')
    writeAndCompact(cluster, 'a', 'ab', 5)
    t.ok(cluster.node('c').raft.last.index > cluster.node('a').raft.last.index)
    cluster.heal()
    cluster.run(E)
    cluster.propose('a', 'y')
    cluster.run(E)
    t.ok(equalMachines(cluster))
    t.equal(cluster.node('c').log(), '8@2=y')
  },
)

t.test(
  'hashicorp/raft#212: a slow follower catches up while writes and compactions go on',
  async t => {
    const cluster = new Cluster(equalNodes(3), { cacheBytesMax: 0 })
    cluster.elect('a')
    cluster.isolate('c')
    writeAndCompact(cluster, 'a', 'ab', 5)
    cluster.heal()
    for (let i = 0; i < 20; i++) writeAndCompact(cluster, 'a', 'ab', 2)
    cluster.run(E)
    t.ok(equalMachines(cluster))
  },
)

t.test('a new member joins a compacted cluster by a snapshot and becomes a voter', async t => {
  const cluster = new Cluster(equalNodes(4), {}, ['a', 'b', 'c'])
  cluster.elect('a')
  writeAndCompact(cluster, 'a', 'abc', 10)
  grow(cluster, 'a', 'd')
  cluster.run(E)
  t.equal(cluster.members('d'), 'a b c d')
  t.ok(cluster.node('d').raft.base.index > 0)
  t.ok(equalMachines(cluster))
  // With b removed and c down, a needs the vote of d.
  cluster.change('a', remove('b'))
  cluster.run(2)
  cluster.crash('c')
  cluster.propose('a', 'y')
  cluster.run(2)
  t.equal(cluster.node('a').raft.state.commit, cluster.node('a').raft.last.index)
})

t.test(
  'if the acknowledgement of a snapshot is lost, the leader probes and sends no second one',
  async t => {
    const cluster = new Cluster(equalNodes(3))
    cluster.elect('a')
    cluster.isolate('c')
    writeAndCompact(cluster, 'a', 'ab', 5)
    const a = cluster.node('a')
    const c = cluster.node('c')
    cluster.tick('a', 2)
    cluster.deliver(/a→c heartbeat t/)
    cluster.deliver(/c→a heartbeat-reply/)
    cluster.deliver(/a→c append/)
    cluster.deliver(/c→a refuse/)
    t.strictSame(a.snapshotRequests.splice(0), ['c'])
    const envelope = { from: a.options.id, to: c.options.id, term: a.raft.state.term }
    c.receive({ kind: 'install-snapshot', ...envelope, header: a.snapshot() })
    a.step({ kind: 'snapshot-sent', to: c.options.id, ok: true })
    t.strictSame(c.install(), ['c→a match t1 6'])
    cluster.fsync('c')
    t.strictSame(cluster.drop(/c→a match/), ['c→a match t1 6'])
    cluster.heal()
    cluster.tick('a', 2)
    cluster.settle()
    t.strictSame(a.snapshotRequests, [], 'no second snapshot')
    cluster.propose('a', 'y')
    cluster.run(2)
    t.equal(c.applied.length, 7)
  },
)

t.test(
  'a crash during an install leaves the old state, and the snapshot is sent again',
  async t => {
    const cluster = new Cluster(equalNodes(3))
    cluster.elect('a')
    cluster.isolate('c')
    writeAndCompact(cluster, 'a', 'ab', 5)
    const header = cluster.node('a').snapshot()
    const c = cluster.node('c')
    const { id: from } = cluster.node('a').options
    c.receive({ kind: 'install-snapshot', from, to: c.options.id, term: c.raft.state.term, header })
    t.equal(c.installs.length, 1)
    cluster.crash('c')
    cluster.heal()
    cluster.restart('c')
    t.match(c.raft.state, { install: null, applied: 1 })
    cluster.run(E)
    t.ok(equalMachines(cluster))
  },
)

t.test('a new leader sends the snapshot that a peer was waiting for', async t => {
  const cluster = new Cluster(equalNodes(3))
  cluster.elect('a')
  cluster.isolate('c')
  writeAndCompact(cluster, 'a', 'ab', 5)
  cluster.heal()
  cluster.crash('a')
  cluster.run(10 * E)
  t.equal(cluster.leader, 'b', 'c lacks committed entries')
  cluster.restart('a')
  cluster.run(E)
  t.ok(equalMachines(cluster))
})
