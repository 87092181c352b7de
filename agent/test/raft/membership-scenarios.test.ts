import t from 'tap'
import type { MembershipChange } from '../../src/raft/configuration.ts'
import { add, addLearners, grow, promote, reconfigure, remove } from './changes.ts'
import { Cluster, equalNodes } from './cluster.ts'
import { ELECTION_TICKS } from './harness.ts'

const E = ELECTION_TICKS

/** Nodes a, b, c …: the first ones vote, the others have not joined yet. */
function clusterOf(voters: number, waiting: number): Cluster {
  const starts = equalNodes(voters + waiting)
  return new Cluster(starts, {}, Object.keys(starts).slice(0, voters))
}

/** The configuration in force on each of these nodes. */
function inForce(cluster: Cluster, names: string): Record<string, string> {
  return Object.fromEntries([...names].map(name => [name, cluster.members(name)]))
}

const sameOn = (names: string, what: string): Record<string, string> =>
  Object.fromEntries([...names].map(name => [name, what]))

interface SingleServerCase {
  readonly title: string
  /** the change of the first leader, which reaches only its own log */
  readonly lost: MembershipChange
  /** the change of the second leader */
  readonly made: MembershipChange
  readonly after: string
}

const SINGLE_SERVER_CASES: readonly SingleServerCase[] = [
  { title: 'one add, one remove', lost: add('e'), made: remove('a'), after: 'b c d' },
  { title: 'two adds', lost: add('e'), made: add('f'), after: 'a b c d f+' },
  { title: 'two removes', lost: remove('b'), made: remove('a'), after: 'b c d' },
]

for (const { title, lost, made, after } of SINGLE_SERVER_CASES) {
  t.test(`Ongaro, raft-dev 2015, single-server changes: ${title}`, async t => {
    const cluster = clusterOf(4, 2)
    cluster.elect('a')
    cluster.isolate('a')
    t.match(cluster.change('a', lost)[0], /^accepted 2@1/)
    cluster.settle()
    cluster.campaign('b')
    cluster.deliver(/b→[cd] pre-vote\?/)
    cluster.deliver(/→b pre-vote/)
    for (const name of 'bcd') cluster.fsync(name)
    cluster.deliver(/b→[cd] vote\?/)
    for (const name of 'cd') cluster.fsync(name)
    cluster.deliver(/→b vote/)
    t.equal(cluster.leader, 'b')
    t.strictSame(
      cluster.change('b', made),
      ['reject change-pending: 0'],
      'no entry of term 2 is committed yet',
    )
    cluster.settle()
    t.match(cluster.change('b', made)[0], /^accepted 3@2/)
    // b and c have the change: a majority of b, c and d.
    cluster.deliver(/b→c append/)
    cluster.heal()
    cluster.campaign('a')
    cluster.settle()
    for (let i = 0; i < 3; i++) {
      cluster.campaign('a')
      cluster.settle()
    }
    t.not(cluster.leader, 'a', 'd has an entry of term 2 and refuses its vote')
    cluster.run(10 * E)
    t.strictSame(inForce(cluster, 'bcd'), sameOn('bcd', after))
    t.notOk(cluster.node('a').raft.state.role.kind === 'leader')
    if (after.includes('a')) t.equal(cluster.members('a'), after, 'no change had to be rolled back')
  })
}

t.test(
  'replacing two of three voters needs both majorities, and joint consensus ends by itself',
  async t => {
    const cluster = clusterOf(3, 2)
    cluster.elect('a')
    addLearners(cluster, 'a', 'de')
    t.equal(cluster.members('a'), 'a b c d+ e+')
    t.match(cluster.change('a', reconfigure('ade'))[0], /^accepted/)
    // a alone is a majority of neither half: not of a, b and c, nor of a, d and e.
    cluster.isolate('b')
    cluster.isolate('c')
    cluster.settle()
    t.equal(
      cluster.members('a'),
      'a b c d+ e+',
      'until the change is applied, the old voters decide',
    )
    cluster.heal()
    for (const other of 'acde') cluster.cut('b', other)
    cluster.run(2)
    t.strictSame(inForce(cluster, 'acde'), sameOn('acde', 'a d e'), 'a and c, then a and d')
    t.match(cluster.node('a').log(), /6@1\[a b- c- d e \(a b c\)\] 7@1\[a d e\]$/)
    cluster.propose('a', 'x')
    cluster.isolate('c')
    cluster.settle()
    t.equal(cluster.node('d').raft.last.index, cluster.node('a').raft.state.commit)
  },
)

t.test('in joint consensus neither half commits alone', async t => {
  for (const [cut, half] of [
    ['bc', 'the new'],
    ['de', 'the old'],
  ] as const) {
    const cluster = clusterOf(3, 2)
    cluster.elect('a')
    addLearners(cluster, 'a', 'de')
    cluster.change('a', reconfigure('ade'))
    // The joint configuration is applied; the messages that end it are not delivered yet.
    cluster.fsync('a')
    for (const name of 'bc') {
      cluster.deliver(new RegExp(`a→${name} append`))
      cluster.fsync(name)
    }
    cluster.deliver(/→a match/)
    t.equal(cluster.members('a'), 'a b- c- d e (a b c)')
    for (const name of cut) cluster.isolate(name)
    const { commit } = cluster.node('a').raft.state
    cluster.propose('a', 'x')
    cluster.settle()
    t.equal(cluster.node('a').raft.state.commit, commit, `${half} half alone`)
    cluster.heal()
    cluster.run(2)
    t.equal(cluster.members('a'), 'a d e')
  }
})

t.test('a new leader ends joint consensus that it finds', async t => {
  const cluster = clusterOf(3, 2)
  cluster.elect('a')
  addLearners(cluster, 'a', 'de')
  cluster.change('a', reconfigure('ade'))
  cluster.fsync('a')
  cluster.deliver(/a→. append/)
  for (const name of 'bcde') cluster.fsync(name)
  cluster.deliver(/→a match/)
  t.equal(cluster.members('a'), 'a b- c- d e (a b c)')
  cluster.drop(/./)
  cluster.crash('a')
  cluster.run(10 * E)
  const leader = cluster.leader ?? ''
  t.ok('de'.includes(leader), `${leader} leads`)
  t.strictSame(inForce(cluster, 'de'), sameOn('de', 'a d e'))
  cluster.restart('a')
  cluster.run(2 * E)
  t.equal(cluster.members('a'), 'a d e')
})

t.test('canonical/raft#250: an overwritten joint configuration has no effect', async t => {
  const cluster = clusterOf(3, 2)
  cluster.elect('a')
  addLearners(cluster, 'a', 'de')
  cluster.isolate('a')
  cluster.change('a', reconfigure('ade'))
  cluster.settle()
  cluster.elect('b')
  cluster.propose('b', 'x')
  cluster.heal()
  cluster.run(E)
  t.equal(cluster.leader, 'b')
  t.strictSame(new Set(Object.values(cluster.logs())).size, 1)
  t.notMatch(cluster.node('a').log(), /\(a b c\)/)
  t.match(cluster.members('a'), /^a b c d/)
  t.match(cluster.change('b', remove('c'))[0], /^accepted/)
})

t.test(
  'thesis §4.2.2 a leader that is asked to remove itself is removed by the next leader',
  async t => {
    const cluster = new Cluster(equalNodes(3))
    cluster.elect('a')
    t.ok(cluster.change('a', remove('a')).includes('reject no-leader: 0'))
    cluster.settle()
    const next = cluster.leader ?? ''
    t.ok('bc'.includes(next))
    t.match(cluster.change(next, remove('a'))[0], /^accepted/)
    cluster.run(E)
    t.strictSame(inForce(cluster, 'bc'), sameOn('bc', 'b c'))
    cluster.isolate('b')
    cluster.propose(next, 'x')
    const { commit } = cluster.node(next).raft.state
    cluster.settle()
    t.equal(cluster.node(next).raft.state.commit, commit, 'both voters are needed')
  },
)

t.test('§6 a node that does not know of its removal does not raise the term', async t => {
  for (const away of [2, 50 * E]) {
    const cluster = new Cluster(equalNodes(4))
    cluster.elect('a')
    cluster.run(2)
    cluster.isolate('d')
    t.match(cluster.change('a', remove('d'))[0], /^accepted/)
    cluster.run(away)
    cluster.heal()
    t.equal(cluster.members('d'), 'a b c d')
    cluster.run(20 * E)
    t.equal(cluster.leader, 'a')
    t.equal(cluster.term('a'), 1)
  }
})

t.test(
  '§6 a removed node that comes back just as the leader crashes does not raise the term',
  async t => {
    const terms = [true, false].map(back => {
      const cluster = new Cluster(equalNodes(4))
      cluster.elect('a')
      cluster.run(2)
      cluster.isolate('d')
      cluster.change('a', remove('d'))
      cluster.run(50 * E)
      if (back) cluster.heal()
      cluster.crash('a')
      cluster.run(20 * E)
      t.ok('bc'.includes(cluster.leader ?? 'z'))
      return cluster.term('b')
    })
    t.equal(terms[0], terms[1], 'as many terms as without it')
  },
)

t.test('thesis §4.2.1 nodes that join one by one become voters by themselves', async t => {
  const cluster = clusterOf(1, 4)
  cluster.elect('a')
  cluster.propose('a', 'x')
  cluster.settle()
  grow(cluster, 'a', 'bcde')
  t.strictSame(inForce(cluster, 'abcde'), sameOn('abcde', 'a b c d e'))
  cluster.crash('a')
  cluster.run(10 * E)
  t.ok('bcde'.includes(cluster.leader ?? 'z'))
  for (const [name, log] of Object.entries(cluster.logs())) {
    if (name !== 'a') t.match(log, /^1@1\* 2@1=x /)
  }
})

t.test('etcd#10998: a node that does not know of its promotion still votes', async t => {
  const cluster = clusterOf(2, 1)
  cluster.elect('a')
  addLearners(cluster, 'a', 'c')
  // c has the entry of its promotion, but does not know that it is committed. b stays down, a restarts.
  cluster.change('a', promote('c'))
  cluster.settle()
  t.equal(cluster.members('a'), 'a b c')
  const aware = cluster.node('c')
  cluster.crash('b')
  cluster.crash('a')
  aware.applied.length = 0
  cluster.restart('a')
  cluster.restart('c')
  cluster.run(10 * E)
  t.not(cluster.leader, null, 'a and c are a majority of three')
})

t.test('the vote of a learner that has not applied its promotion counts', async t => {
  const cluster = clusterOf(1, 1)
  cluster.elect('a')
  addLearners(cluster, 'a', 'b')
  cluster.change('a', promote('b'))
  cluster.fsync('a')
  cluster.deliver(/a→b append/)
  cluster.fsync('b')
  cluster.drop(/./)
  t.equal(cluster.members('a'), 'a b')
  t.equal(cluster.members('b'), 'a b+')
  cluster.crash('a')
  cluster.restart('a')
  cluster.campaign('a')
  cluster.settle()
  t.equal(cluster.leader, 'a')
  t.equal(cluster.members('b'), 'a b')
})

t.test(
  'etcd#12359, example 1: a node learns from vote requests that a change is committed',
  async t => {
    const cluster = new Cluster(equalNodes(2))
    cluster.elect('a')
    cluster.run(2)
    // a has applied the removal of b; b has the entry, but does not know that it is committed. So a sees one voter, b sees two.
    cluster.change('a', remove('b'))
    cluster.fsync('a')
    cluster.deliver(/a→b append/)
    cluster.fsync('b')
    cluster.deliver(/b→a match/)
    cluster.drop(/./)
    t.equal(cluster.members('a'), 'a')
    t.equal(cluster.members('b'), 'a b')
    cluster.run(5 * E)
    t.equal(cluster.leader, 'a')
    t.equal(cluster.term('a'), 1, 'b does not depose it')
  },
)

t.test(
  'B13: a leader is elected although only one node knows that a removal is committed',
  async t => {
    const cluster = new Cluster(equalNodes(4))
    cluster.elect('a')
    cluster.run(2)
    // a, b and c have the removal of d; only a knows that it is committed.
    cluster.isolate('d')
    cluster.change('a', remove('d'))
    cluster.fsync('a')
    for (const name of 'bc') {
      cluster.deliver(new RegExp(`a→${name} append`))
      cluster.fsync(name)
    }
    cluster.deliver(/[bc]→a match/)
    cluster.drop(/./)
    t.equal(cluster.members('a'), 'a b c')
    t.equal(cluster.members('b'), 'a b c d')
    cluster.crash('a')
    cluster.restart('a')
    // a needs two votes of a, b and c; b needs three of a, b, c and d. c and d are down.
    cluster.crash('c')
    cluster.campaign('b')
    cluster.settle()
    t.equal(cluster.members('b'), 'a b c', 'b learned it from the reply of a')
    cluster.run(10 * E)
    t.ok('ab'.includes(cluster.leader ?? 'z'), 'two of three votes are enough')
  },
)
