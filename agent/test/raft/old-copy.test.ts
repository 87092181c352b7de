/** B18: a node that has lost what it had acknowledged takes no further part, and no other node is taken for one. */
import t from 'tap'
import { encodeConfiguration } from '../../src/raft/codec.ts'
import { entriesOf } from './entries.ts'
import { configurationOf, ELECTION_TICKS, follower, type Member, snapshotOf } from './harness.ts'
import { appendEntries, heartbeat, snapshot, timeoutNow, voteRequest } from './messages.ts'

const beat = (term: number, commit: number) => heartbeat({ from: 'b', term, commit })
const append = (term: number, prev: readonly [number, number], entries: readonly number[]) =>
  appendEntries({ from: 'b', term, prev, entries })

t.test('a heartbeat shows that acknowledged entries are gone', async t => {
  const COPIES = [
    ['the log is too short', { log: [1, 1], commit: 2 }, 1, 3],
    ['the log is too short, and the term older', { log: [1, 1] }, 2, 3],
    ['the log ends with entries that were replaced since', { log: [1, 1, 1], commit: 1 }, 2, 3],
  ] as const
  for (const [what, start, term, commit] of COPIES) {
    const a = follower(start)
    const before = a.raft.state.commit
    t.equal(a.receive(beat(term, commit))[0], `old copy: b t${term} has match ${commit}`, what)
    a.fsync()
    t.hasStrict(a.raft.state, { isOldCopy: true, leader: null, commit: before })
    t.strictSame(a.sent, [])
  }
})

t.test('entries that may have been replaced are not committed by a heartbeat', async t => {
  const a = follower({ log: [1, 1, 1], term: 2, commit: 1 })
  t.strictSame(a.receive(beat(2, 3)), ['a→b heartbeat-reply t2'])
  t.hasStrict(a.raft.state, { isOldCopy: false, commit: 1 }, 'it may only have restarted')
  a.receive(append(2, [3, 1], []))
  a.receive(beat(2, 3))
  t.equal(a.raft.state.commit, 3, 'the leader has the same entries')
})

t.test('an old copy takes no part, also after a restart or under another leader', async t => {
  const a = follower({ log: [1, 1], commit: 2 })
  a.receive(beat(1, 5))
  const alone = encodeConfiguration(configurationOf(['a']))
  for (const when of ['at once', 'after a restart']) {
    const asked = { from: 'c', term: 2, last: [9, 1] } as const
    const lines = [
      ...a.receive(voteRequest({ ...asked, preVote: true })),
      ...a.receive(voteRequest(asked)),
      ...a.receive(heartbeat({ from: 'c', term: 2 })),
      ...a.receive(appendEntries({ from: 'c', term: 2, prev: [2, 1], entries: [2] })),
      ...a.receive(timeoutNow('c', 2)),
      ...a.step({ kind: 'campaign' }),
      ...a.step({ kind: 'take-over', after: a.raft.last, configuration: alone }),
      ...a.tick(3 * ELECTION_TICKS),
    ]
    t.strictSame(lines, [], when)
    t.strictSame(a.read(1), ['reject no-leader: 1'])
    a.restart()
  }
})

/** Each history begins with the log 1@1 2@1, and ends with a heartbeat that a correct leader can send. */
const HEALTHY: Readonly<Record<string, (a: Member) => void>> = {
  'a new leader that knows nothing of the node': a => a.receive(beat(2, 0)),
  'a restart after an acknowledgement': a => {
    a.receive(append(2, [2, 1], [2]))
    a.fsync()
    a.restart()
    a.receive(beat(2, 3))
  },
  'a restart after it has acknowledged only entries of an earlier term': a => {
    a.receive(append(2, [2, 1], []))
    a.fsync()
    a.restart()
    a.receive(append(2, [1, 1], []))
    a.receive(beat(2, 2))
  },
  'a power cut that takes unacknowledged entries': a => {
    a.receive(append(1, [2, 1], [1, 1]))
    a.restart()
    a.receive(beat(1, 2))
  },
  'a late AppendEntries after a newer one': a => {
    a.receive(append(2, [2, 1], [2, 2]))
    a.receive(append(2, [2, 1], [2]))
    a.fsync()
    a.receive(beat(2, 4))
  },
  'a late heartbeat, after the next leader has shortened the log': a => {
    a.receive(append(1, [2, 1], [1, 1]))
    a.fsync()
    a.receive(appendEntries({ from: 'c', term: 2, prev: [2, 1], entries: [2] }))
    a.receive(beat(1, 4))
  },
  'a snapshot that it has installed': a => {
    a.receive(snapshot('b', 2, snapshotOf(entriesOf([1, 1, 1, 1]), configurationOf([...'abc']))))
    a.fsync()
    a.install()
    a.receive(beat(2, 4))
  },
  'a repair of its state machine': a => {
    a.receive(beat(1, 2))
    a.compact(2)
    a.loseMachine()
    a.receive(beat(1, 2))
  },
  'a takeover, and a late heartbeat of the lost leader': a => {
    const configuration = encodeConfiguration(configurationOf(['a']))
    a.step({ kind: 'take-over', after: a.raft.last, configuration })
    a.receive(beat(1, 9))
  },
}

t.test('a healthy node is not taken for an old copy', async t => {
  for (const [what, history] of Object.entries(HEALTHY)) {
    const a = follower({ log: [1, 1] })
    history(a)
    t.equal(a.raft.state.isOldCopy, false, what)
  }
})
