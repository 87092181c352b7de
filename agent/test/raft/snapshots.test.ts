import t from 'tap'
import { asLogIndex, type SnapshotHeader } from '../../src/raft/types.ts'
import { members } from './changes.ts'
import { entriesOf } from './entries.ts'
import { ELECTION_TICKS, follower, type Member, snapshotOf } from './harness.ts'
import { appendEntries, heartbeat, snapshot, timeoutNow, voteRequest } from './messages.ts'
import { showConfiguration } from './show.ts'

const ABC = members('abc')

/** A snapshot of entries with these terms. */
const covering = (...terms: number[]): SnapshotHeader => snapshotOf(entriesOf(terms), ABC)

t.test('a snapshot at or below the commit index is acknowledged but not installed', async t => {
  for (const terms of [[1], [1, 1]]) {
    const a = follower({ log: [1, 1, 1], term: 2, commit: 2 })
    t.strictSame(a.receive(snapshot('b', 2, covering(...terms))), ['a→b match t2 2'])
    t.equal(a.raft.state.install, null)
    t.equal(a.raft.last.index, 3)
  }
})

t.test('a snapshot whose last entry is in the log only raises the commit index', async t => {
  const a = follower({ log: [1, 1, 1, 1], term: 2, commit: 1 })
  t.strictSame(a.receive(snapshot('b', 2, covering(1, 1, 1))), [
    'apply 2..3: from disk',
    'a→b match t2 3',
    'write t2 vote null commit 3 last 4@1',
  ])
  t.match(a.raft.state, { install: null, commit: 3 })
  t.equal(a.log(), '1@1 2@1 3@1 4@1')
})

t.test('a snapshot is acknowledged only once the same entries are durable in the log', async t => {
  const a = follower({ log: [1], term: 1, commit: 1 })
  a.receive(appendEntries({ from: 'b', term: 1, prev: [1, 1], entries: [1, 1], commit: 1 }))
  t.strictSame(a.receive(snapshot('b', 1, covering(1, 1, 1))), [
    'await t1 vote null commit 3 last 3@1',
    '  then a→b match t1 3',
  ])
  t.ok(a.fsync().includes('a→b match t1 3'))
})

t.test('a snapshot beyond the end of the log replaces log, state machine and members', async t => {
  const a = follower({ log: [1], term: 1, commit: 1, configuration: members('ab') })
  t.strictSame(a.receive(snapshot('b', 3, covering(1, 2, 3))), [
    'write t3 vote null commit 1 last 1@1',
  ])
  t.strictSame(a.fsync(), ['install 3@3', '  then a→b match t3 3'])
  t.strictSame(a.install(), ['a→b match t3 3'])
  t.match(a.raft.state, { install: null, commit: 3, applying: 3, applied: 3 })
  t.match(a.raft.base, { index: 3, term: 3 })
  t.match(a.raft.last, { index: 3, term: 3 })
  t.equal(showConfiguration(a.raft.state.configuration), 'a b c')
  const next = appendEntries({ from: 'b', term: 3, prev: [3, 3], entries: [3], commit: 4 })
  t.strictSame(a.receive(next), [
    'write t3 vote null commit 4 add 4@3 last 4@3',
    '  then a→b match t3 4',
  ])
  t.ok(a.fsync().includes('apply 4..4: 4@3'))
})

for (const [title, log] of [
  ['a longer', [1, 2, 2, 2, 2]],
  ['a conflicting', [1, 2, 2]],
] as const) {
  t.test(
    `hashicorp/raft#697, #704: a snapshot replaces ${title} log of another history completely`,
    async t => {
      const a = follower({ log, term: 3, commit: 1 })
      a.receive(snapshot('b', 3, covering(1, 3, 3)))
      t.equal(a.raft.last.index, log.length, 'the log stays until the install is complete')
      a.install()
      t.match(a.raft.last, { index: 3, term: 3 })
      t.match(a.raft.base, { index: 3, term: 3 })
      t.equal(a.log(), '')
      const late = appendEntries({ from: 'b', term: 3, prev: [4, 3], entries: [3] })
      t.strictSame(a.receive(late), ['a→b refuse t3 prev 4 hint 3@3'], 'M16')
      a.restart()
      t.match(a.raft.last, { index: 3, term: 3 })
      t.equal(a.raft.state.applied, 3)
    },
  )
}

t.test('a snapshot of an older leader is answered with the current term', async t => {
  const a = follower({ log: [1], term: 5, commit: 1 })
  t.strictSame(a.receive(snapshot('b', 2, covering(1, 2))), ['a→b heartbeat-reply t5'])
  t.equal(a.raft.state.install, null)
})

t.test('a snapshot from a future term, or against committed entries, stops the node', async t => {
  const a = follower({ log: [1, 1], term: 2, commit: 2 })
  t.throws(() => a.receive(snapshot('b', 2, covering(1, 2, 3))), /future term/)
  t.throws(() => a.receive(snapshot('b', 2, covering(1, 2))), /contradicts/)
})

t.test('A10 an install waits for writes and applies under way', async t => {
  const a = follower({ log: [1], term: 3, commit: 1 })
  const { raft } = a
  // 2@1 is committed, and its write is under way.
  const message = appendEntries({ from: 'b', term: 3, prev: [1, 1], entries: [1, 1], commit: 2 })
  const [write] = raft.step({ kind: 'receive', message })
  t.equal(write?.kind, 'persist')
  t.strictSame(raft.step({ kind: 'receive', message: snapshot('b', 3, covering(1, 1, 3)) }), [])
  if (write?.kind !== 'persist') return
  t.strictSame(
    raft.step({ kind: 'persisted', receipt: write.receipt }).map(({ kind }) => kind),
    ['install-snapshot'],
    'no further entries are applied',
  )
  t.strictSame(raft.step({ kind: 'tick' }), [])
  t.equal(raft.state.applying, 1)

  const c = follower({ log: [1, 1], term: 3, commit: 1 })
  const told = c.raft.step({
    kind: 'receive',
    message: appendEntries({ from: 'b', term: 3, prev: [2, 1], commit: 2 }),
  })
  t.equal(told.find(({ kind }) => kind === 'apply')?.kind, 'apply')
  c.raft.step({ kind: 'receive', message: snapshot('b', 3, covering(1, 1, 3)) })
  const position = { index: asLogIndex(2), term: covering(1).position.term }
  t.strictSame(
    c.raft.step({ kind: 'applied', position, configuration: null }).map(({ kind }) => kind),
    ['install-snapshot'],
  )
})

t.test(
  'A1 an install waits until the term is durable, since its acknowledgement names the term',
  async t => {
    const a = follower({ log: [1], term: 1, commit: 1 })
    t.strictSame(a.receive(snapshot('b', 2, covering(1, 2))), [
      'write t2 vote null commit 1 last 1@1',
    ])
    t.strictSame(a.fsync(), ['install 2@2', '  then a→b match t2 2'])
  },
)

/** A follower that is installing a snapshot up to 3@3. */
function installing(): Member {
  const a = follower({ log: [1, 2], term: 3, commit: 1 })
  a.receive(snapshot('b', 3, covering(1, 3, 3)))
  return a
}

t.test('no entries are appended while a snapshot is being installed', async t => {
  const a = installing()
  const more = appendEntries({ from: 'b', term: 3, prev: [1, 1], entries: [3, 3, 3], commit: 4 })
  t.strictSame(a.receive(more), [], 'the leader sends them again afterwards')
  t.strictSame(a.receive(appendEntries({ from: 'b', term: 3, prev: [3, 3], entries: [3] })), [])
  t.strictSame(a.receive(appendEntries({ from: 'b', term: 3, prev: [0, 0], entries: [1] })), [
    'a→b match t3 1',
  ])
  t.strictSame(a.receive(heartbeat({ from: 'b', term: 3, commit: 1 })), ['a→b heartbeat-reply t3'])
  t.strictSame(a.receive(snapshot('b', 3, covering(1, 3, 3, 3))), [], 'one install at a time')
  a.install()
  t.match(a.raft.last, { index: 3, term: 3 })
  a.receive(snapshot('b', 3, covering(1, 3, 3, 3, 3)))
  a.install()
  t.equal(a.raft.last.index, 5)
})

t.test('during an install a node votes but does not campaign', async t => {
  const a = installing()
  t.strictSame(a.receive(timeoutNow('b', 3)), [])
  t.strictSame(a.tick(4 * ELECTION_TICKS), [])
  t.strictSame(a.receive(voteRequest({ from: 'c', term: 4, last: [3, 3], commit: [1, 1] })), [
    'write t4 vote c commit 1 last 2@2',
    '  then a→c vote t4 yes commit 1@1',
  ])
  a.fsync()
  a.install()
  t.hasStrict(a.raft.state, { term: 4, vote: 'c', commit: 3 })
  t.match(a.tickUntilCampaign(), [/^a→b pre-vote\? t5 last 3@3/])
})

t.test('the completion of another install than the requested one stops the node', async t => {
  const a = installing()
  const installed = { kind: 'snapshot-installed', configuration: ABC } as const
  const { position } = covering(1, 3)
  t.throws(() => a.step({ ...installed, position }), /is the requested one/)
  const b = follower({ log: [1], term: 3, commit: 1 })
  t.throws(() => b.step({ ...installed, position }), /is the requested one/)
})

t.test(
  'canonical/raft#250, matrixone#24966: a change of the members after the snapshot comes from the log',
  async t => {
    const a = follower({ term: 3 })
    a.receive(snapshot('b', 3, covering(1, 3)))
    a.install()
    t.equal(showConfiguration(a.raft.state.configuration), 'a b c')
    const configuration = members('abcd', { d: 'learner' })
    a.receive(
      appendEntries({ from: 'b', term: 3, prev: [2, 3], entries: [3], configuration, commit: 3 }),
    )
    a.fsync()
    t.equal(showConfiguration(a.raft.state.configuration), 'a b c d+')
  },
)

t.test('only applied entries are compacted', async t => {
  const a = follower({ log: [1, 1, 1], term: 1, commit: 2 })
  const base = (index: number, term: number) => covering(...Array(index).fill(term)).position
  t.throws(() => a.step({ kind: 'compacted', base: base(3, 1) }), /only applied entries/)
  t.throws(() => a.step({ kind: 'compacted', base: base(2, 2) }), /one of its entries/)
  a.step({ kind: 'compacted', base: base(2, 1) })
  t.match(a.raft.base, { index: 2, term: 1 })
  t.match(
    a.tickUntilCampaign(),
    [/pre-vote\? t2 last 3@1 commit 2@1/],
    'the term at the base is known',
  )
})
