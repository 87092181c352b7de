import t from 'tap'
import type { SnapshotHeader } from '../../src/raft/types.ts'
import { members } from './changes.ts'
import { entriesOf } from './entries.ts'
import {
  ELECTION_TICKS,
  follower,
  HEARTBEAT_TICKS,
  leader,
  type Member,
  snapshotOf,
} from './harness.ts'
import {
  appendEntries,
  appendRefusal,
  appendReply,
  heartbeat,
  heartbeatReply,
  snapshot,
  timeoutNow,
  voteRequest,
} from './messages.ts'

const ABC = members('abc')

const covering = (...terms: number[]): SnapshotHeader => snapshotOf(entriesOf(terms), ABC)

/** Has committed four entries; its log holds the last two, and its state machine the first `left`. */
function withoutMachine(left = 0, voters = ['a', 'b', 'c']): Member {
  const a = follower({ log: [1, 1, 1, 1], term: 1, commit: 4 }, {}, voters)
  a.compact(2)
  a.loseMachine(left)
  return a
}

t.test(
  'dragonboat#156, #369: a node whose state machine ends before its log applies nothing',
  async t => {
    for (const left of [0, 1]) {
      const a = withoutMachine(left)
      t.match(a.raft.state, { needsSnapshot: true, commit: 4, applied: left, applying: left })
      a.receive(appendEntries({ from: 'b', term: 1, prev: [4, 1], entries: [1], commit: 5 }))
      t.notOk(a.fsync().some(line => line.startsWith('apply')))
      t.equal(a.raft.state.commit, 5)
      t.equal(a.applied.length, left)
    }
    const whole = follower({ log: [1, 1, 1, 1], term: 1, commit: 4 })
    whole.compact(2)
    whole.loseMachine(2)
    t.equal(whole.raft.state.needsSnapshot, false, 'the log has all entries that are missing')
  },
)

t.test(
  'compacted entries count as committed, even if the stored commit index is older',
  async t => {
    const a = withoutMachine()
    a.image.hardState = { ...a.image.hardState, commit: covering().position.index }
    a.restart()
    t.equal(a.raft.state.commit, 2)
  },
)

t.test('a node without a state machine still stores entries and votes', async t => {
  const a = withoutMachine()
  t.strictSame(a.receive(appendEntries({ from: 'b', term: 1, prev: [4, 1], entries: [1] })), [
    'write t1 vote null commit 4 add 5@1 last 5@1',
    '  then a→b match t1 5',
  ])
  a.fsync()
  t.ok(
    a
      .receive(voteRequest({ from: 'c', term: 2, last: [5, 1], transfer: true }))
      .includes('  then a→c vote t2 yes commit 4@1'),
  )
})

t.test('a node without a state machine does not campaign', async t => {
  const a = withoutMachine()
  t.strictSame(a.tick(4 * ELECTION_TICKS), [])
  a.receive(heartbeat({ from: 'b', term: 1 }))
  t.strictSame(a.receive(timeoutNow('b', 1)), [])
  const alone = withoutMachine(0, ['a'])
  t.strictSame(alone.tick(4 * ELECTION_TICKS), [])
  t.match(alone.raft.state, { role: { kind: 'follower' }, leader: null, term: 1 })
})

t.test('a node without a state machine rejects reads', async t => {
  const a = withoutMachine()
  t.strictSame(a.read(1), ['reject no-leader: 1'])
  a.receive(heartbeat({ from: 'b', term: 1 }))
  t.strictSame(a.read(2), ['reject not-leader: 2'])
})

t.test('every heartbeat reply asks for a snapshot until one is being installed', async t => {
  const a = withoutMachine()
  const message = heartbeat({ from: 'b', term: 1, commit: 4 })
  for (let i = 0; i < 2; i++) {
    t.strictSame(a.receive(message), ['a→b heartbeat-reply t1 needs a snapshot from 2 on'])
  }
  t.strictSame(a.receive(snapshot('b', 1, covering(1, 1, 1))), [
    'install 3@1',
    '  then a→b match t1 3',
  ])
  t.strictSame(a.receive(message), ['a→b heartbeat-reply t1'])
  a.install()
  t.strictSame(a.receive(message), ['a→b heartbeat-reply t1'])
})

t.test('a snapshot that reaches the log is installed, and the entries after it stay', async t => {
  for (const [index, applies] of [
    [2, 'apply 3..4: from disk'],
    [3, 'apply 4..4: from disk'],
    [4, null],
  ] as const) {
    const a = withoutMachine()
    const header = covering(...Array(index).fill(1))
    t.strictSame(a.receive(snapshot('b', 1, header)), [
      `install ${index}@1`,
      `  then a→b match t1 ${index}`,
    ])
    const lines = a.install()
    t.strictSame(lines, [...(applies === null ? [] : [applies]), `a→b match t1 ${index}`])
    t.match(a.raft.state, { needsSnapshot: false, install: null, commit: 4, applied: 4 })
    t.equal(a.raft.base.index, index)
    t.equal(a.raft.last.index, 4)
    a.restart()
    t.match(a.raft.state, { needsSnapshot: false, commit: 4, applied: 4 })
    t.match(a.tickUntilCampaign(), [/pre-vote/], 'it may lead again')
  }
})

t.test('a snapshot that ends before the log is acknowledged but not installed', async t => {
  const a = withoutMachine()
  t.strictSame(a.receive(snapshot('b', 1, covering(1))), ['a→b match t1 4'])
  t.match(a.raft.state, { needsSnapshot: true, install: null })
})

t.test('a snapshot that ends after the log replaces it', async t => {
  const a = withoutMachine()
  a.receive(snapshot('b', 3, covering(1, 1, 1, 1, 3, 3)))
  a.fsync()
  a.install()
  t.match(a.raft.state, { needsSnapshot: false, commit: 6, applied: 6 })
  t.match(a.raft.last, { index: 6, term: 3 })
  t.equal(a.log(), '')
})

t.test('an install removes conflicting uncommitted entries, and no committed ones', async t => {
  const a = follower({ log: [1, 1, 1, 1, 2, 2], term: 3, commit: 4 })
  a.compact(2)
  a.loseMachine()
  a.receive(snapshot('b', 3, covering(1, 1, 1, 1, 3)))
  a.install()
  t.match(a.raft.last, { index: 5, term: 3 })
  t.equal(a.log(), '')

  const c = follower({ log: [1, 1, 1, 1, 2, 2], term: 3, commit: 4 })
  c.compact(2)
  c.loseMachine()
  c.receive(snapshot('b', 3, covering(1, 1, 1)))
  c.install()
  t.equal(c.log(), '4@1 5@2 6@2')
})

t.test('a snapshot that contradicts committed entries stops the node', async t => {
  const a = withoutMachine()
  t.throws(() => a.receive(snapshot('b', 2, covering(1, 1, 2))), /contradicts/)
})

t.test('entries committed during the install are applied after it', async t => {
  const a = withoutMachine()
  a.receive(appendEntries({ from: 'b', term: 1, prev: [4, 1], entries: [1], commit: 4 }))
  a.fsync()
  a.receive(snapshot('b', 1, covering(1, 1, 1)))
  t.strictSame(a.receive(heartbeat({ from: 'b', term: 1, commit: 5 })), ['a→b heartbeat-reply t1'])
  t.strictSame(a.install(), ['apply 4..5: from disk', 'a→b match t1 3'])
  t.equal(a.raft.state.commit, 5)
})

t.test('memory stays bounded while no entries are applied', async t => {
  const a = follower({ log: [1, 1, 1], term: 1, commit: 3 }, { cacheBytesMax: 40 })
  a.compact(2)
  a.loseMachine()
  const message = appendEntries({
    from: 'b',
    term: 1,
    prev: [3, 1],
    entries: Array(50).fill(1),
    commit: 53,
  })
  a.receive(message)
  a.fsync()
  const { cached } = a.raft.image().log
  t.ok(cached.length < 5, `${cached.length} entries`)
  a.receive(snapshot('b', 1, covering(1, 1, 1)))
  t.equal(a.install()[0], 'apply 4..53: from disk')
})

t.test(
  'B11 a node does not campaign before it has applied a change that arrived during the install',
  async t => {
    const a = follower({ log: [1, 1, 1], term: 1, commit: 3 }, { cacheBytesMax: 1 })
    a.compact(2)
    a.loseMachine()
    const configuration = members('abcd', { d: 'learner' })
    const change = { from: 'b', term: 1, prev: [3, 1], entries: [1], configuration } as const
    a.receive(appendEntries({ ...change, commit: 4 }))
    a.fsync()
    a.receive(snapshot('b', 1, covering(1, 1, 1)))
    const lines = a.raft.step({
      kind: 'snapshot-installed',
      position: covering(1, 1, 1).position,
      configuration: ABC,
    })
    t.equal(lines.at(-1)?.kind, 'apply')
    for (let i = 0; i < 4 * ELECTION_TICKS; i++) t.strictSame(a.raft.step({ kind: 'tick' }), [])
  },
)

/** Leads term 2 with ten entries, which b and c have too. */
function settled(): Member {
  const a = leader({ log: [1, 1, 1, 1, 1, 1, 1, 1, 1], term: 1, commit: 9 })
  for (const peer of 'bc') a.receive(appendReply(peer, 2, 10))
  a.sent = []
  return a
}

const NEEDS = heartbeatReply('c', 2, 0, 4)
const C = NEEDS.from
const withoutReplication = (lines: string[]) =>
  lines.filter(line => line.startsWith('send snapshot'))

t.test('the leader sends the peer one snapshot at a time, and still sends it entries', async t => {
  const a = settled()
  t.strictSame(a.receive(NEEDS), ['send snapshot to c from 4 on'])
  t.strictSame(a.receive(NEEDS), [], 'it is being sent')
  const lines = a.propose('x')
  t.ok(lines.includes('a→c append t2 after 10@2: 11@2=x commit 10'), lines.join('; '))
  a.receive(appendReply('c', 2, 11))
  a.fsync()
  t.equal(a.raft.state.commit, 11, 'its acknowledgements count')
  t.strictSame(a.receive(NEEDS), [])
})

t.test('a failed transfer is repeated after two heartbeats', async t => {
  const a = settled()
  a.receive(NEEDS)
  t.strictSame(a.step({ kind: 'snapshot-sent', to: C, ok: false }), [])
  t.strictSame(a.receive(NEEDS), [])
  a.tick(HEARTBEAT_TICKS)
  t.strictSame(withoutReplication(a.receive(NEEDS)), [])
  a.tick(HEARTBEAT_TICKS)
  t.strictSame(withoutReplication(a.receive(NEEDS)), ['send snapshot to c from 4 on'])
})

t.test('after a transfer, another snapshot is sent only if the peer asks again', async t => {
  const a = settled()
  a.receive(NEEDS)
  a.step({ kind: 'snapshot-sent', to: C, ok: true })
  t.strictSame(
    withoutReplication(a.receive(NEEDS)),
    [],
    'a reply from before the end of the transfer',
  )
  a.receive(appendReply('c', 2, 10))
  a.tick(2 * HEARTBEAT_TICKS)
  t.strictSame(withoutReplication(a.receive(heartbeatReply('c', 2))), [])
  t.strictSame(
    withoutReplication(a.receive(NEEDS)),
    ['send snapshot to c from 4 on'],
    'it lost its state machine again',
  )
})

t.test('a leader sends no snapshot that its own state machine has not reached', async t => {
  const a = settled()
  t.strictSame(a.receive(heartbeatReply('c', 2, 0, 11)), [])
  a.propose('x')
  a.fsync()
  a.receive(appendReply('b', 2, 11))
  t.equal(a.raft.state.applied, 11)
  t.strictSame(withoutReplication(a.receive(heartbeatReply('c', 2, 0, 11))), [
    'send snapshot to c from 11 on',
  ])
})

t.test('a peer that lacks entries and its state machine gets one snapshot for both', async t => {
  const a = settled()
  a.receive(NEEDS)
  a.step({ kind: 'unreachable', peer: C })
  a.compact(10)
  const behind = appendRefusal({ from: 'c', term: 2, prevIndex: 10, hint: [4, 1] })
  t.strictSame(withoutReplication(a.receive(behind)), [])
  t.strictSame(withoutReplication(a.receive(NEEDS)), [])
  a.step({ kind: 'snapshot-sent', to: C, ok: true })
  a.tick(2 * HEARTBEAT_TICKS)
  t.strictSame(withoutReplication(a.receive(appendReply('c', 2, 10))), [])
  t.strictSame(withoutReplication(a.receive(heartbeatReply('c', 2))), [])
})

t.test('the leadership is not transferred to a peer without a state machine', async t => {
  const a = settled()
  a.receive(heartbeatReply('b', 2, 0, 4))
  t.strictSame(a.transfer(null), ['a→c timeout-now t2'])
})

t.test('thesis §6.4 a peer without a state machine still confirms read rounds', async t => {
  const a = settled()
  a.read(1)
  t.ok(a.receive(heartbeatReply('c', 2, a.roundId, 4)).includes('read at 10: 1'))
})
