import t from 'tap'
import { add } from './changes.ts'
import { entriesOf } from './entries.ts'
import { ELECTION_TICKS, HEARTBEAT_TICKS, type Limits, leader, type Member } from './harness.ts'
import { appendRefusal, appendReply, heartbeatReply } from './messages.ts'

/** Leads term 2 with ten entries. b has all of them and c has one. The leader's log is compacted up to 6. */
function compacted(limits: Limits = {}): Member {
  const a = leader({ log: [1, 1, 1, 1, 1, 1, 1, 1, 1], term: 1, commit: 9 }, limits)
  a.receive(appendReply('b', 2, 10))
  a.compact(6)
  a.sent = []
  return a
}

function stateOf(a: Member, peer: string): string {
  const { role } = a.raft.state
  if (role.kind !== 'leader') return 'does not lead'
  for (const [id, { state, match, next }] of role.progress) {
    if (id === peer) return `${state} ${match} ${next}`
  }
  return 'unknown'
}

const BEHIND = appendRefusal({ from: 'c', term: 2, prevIndex: 9, hint: [1, 1] })

t.test(
  'B4 a peer that needs compacted entries gets a snapshot, and no entries meanwhile',
  async t => {
    const a = compacted()
    t.strictSame(a.receive(BEHIND), ['send snapshot to c from 6 on'])
    t.equal(stateOf(a, 'c'), 'snapshot 0 1')
    t.strictSame(a.receive(heartbeatReply('c', 2)), [])
    t.notOk(a.propose('x').some(line => line.startsWith('a→c')))
    t.ok(a.tick(HEARTBEAT_TICKS).includes('a→c heartbeat t2 commit 0'), 'heartbeats go on')
  },
)

t.test(
  'etcd snapshot_succeed_via_app_resp: entries are sent again once a reply shows that the peer caught up',
  async t => {
    const a = compacted()
    a.receive(BEHIND)
    t.strictSame(a.receive(appendReply('c', 2, 10)), ['a→c append t2 after 10@2: commit 10'])
    t.equal(stateOf(a, 'c'), 'replicate 10 11')
  },
)

t.test('etcd/raft: the peer need only reach the first entry of the log', async t => {
  for (const [match, follows] of [
    [6, '7@1 8@1 9@1'],
    [8, '9@1'],
  ] as const) {
    const a = compacted()
    a.receive(BEHIND)
    a.receive(appendReply('c', 2, match))
    t.equal(stateOf(a, 'c'), `replicate ${match} ${match + 1}`)
    const lines = a.load()
    t.equal(lines[0], `a→c append t2 after ${match}@1: ${follows} 10@2* commit 10`)
  }
})

t.test('a peer that is still before the log keeps waiting for its snapshot', async t => {
  const a = compacted()
  a.receive(BEHIND)
  t.strictSame(a.receive(appendReply('c', 2, 5)), [])
  t.equal(stateOf(a, 'c'), 'snapshot 5 6')
  t.strictSame(
    a.receive(appendRefusal({ from: 'c', term: 2, prevIndex: 8, hint: [1, 1] })),
    [],
    'late',
  )
})

t.test(
  'after a transfer, the next heartbeat reply makes the leader find out whether it arrived',
  async t => {
    const a = compacted()
    a.receive(BEHIND)
    t.strictSame(a.step({ kind: 'snapshot-sent', to: BEHIND.from, ok: true }), [])
    t.notOk(
      a.propose('x').some(line => /→c|for c/.test(line)),
      'not before',
    )
    t.strictSame(a.receive(heartbeatReply('c', 2)), ['load for c t2 7..10 max 1048576'])
    t.strictSame(a.load(), ['a→c append t2 after 6@1: 7@1 8@1 9@1 10@2* commit 10'])
    const lost = appendRefusal({ from: 'c', term: 2, prevIndex: 6, hint: [1, 1] })
    t.strictSame(a.receive(lost), ['send snapshot to c from 6 on'], 'it did not arrive')
  },
)

t.test('a failed transfer is repeated after the next heartbeat reply', async t => {
  const a = compacted()
  a.receive(BEHIND)
  t.strictSame(a.step({ kind: 'snapshot-sent', to: BEHIND.from, ok: false }), [])
  t.strictSame(a.receive(heartbeatReply('c', 2)), ['send snapshot to c from 6 on'])
  t.strictSame(a.step({ kind: 'snapshot-sent', to: BEHIND.to, ok: false }), [], 'not a peer')
  a.receive(appendReply('c', 2, 10))
  a.step({ kind: 'snapshot-sent', to: BEHIND.from, ok: false })
  t.equal(stateOf(a, 'c'), 'replicate 10 11', 'the peer caught up by other means')
})

t.test('a silent peer gets no snapshot before it replies', async t => {
  const a = compacted()
  a.receive(appendReply('c', 2, 8))
  a.load()
  for (let i = 0; i < 2; i++) {
    a.receive(heartbeatReply('b', 2))
    a.tick(ELECTION_TICKS)
  }
  a.step({ kind: 'unreachable', peer: BEHIND.from })
  a.compact(10)
  t.notOk(a.propose('x').some(line => line.includes('snapshot')))
  t.ok(a.receive(heartbeatReply('c', 2)).includes('send snapshot to c from 10 on'))
})

t.test('entries requested before a compaction may arrive in part, late or not at all', async t => {
  for (const [entries, base] of [
    [entriesOf([1, 1], 6), 6],
    [[], 10],
    [entriesOf([1, 1], 6), 10],
  ] as const) {
    const a = compacted()
    a.receive(appendReply('c', 2, 6))
    const load = a.loads.shift()
    t.equal(load?.from, 7)
    if (load === undefined) return
    if (base > 6) a.compact(base)
    const loaded = { kind: 'loaded', to: load.to, term: load.term, entries } as const
    const lines = a.step(loaded)
    if (base === 6) t.equal(lines[0], 'a→c append t2 after 6@1: 7@1 8@1 commit 10')
    else t.strictSame(lines, ['send snapshot to c from 10 on'])
  }
  const a = compacted()
  a.receive(appendReply('c', 2, 6))
  const [load] = a.loads
  if (load === undefined) return
  t.throws(
    () => a.step({ kind: 'loaded', to: load.to, term: load.term, entries: [] }),
    /begin at the requested index/,
    'nothing was compacted since',
  )
  const gap = entriesOf([1, 1, 1], 6).filter(({ index }) => index !== 8)
  t.throws(() => a.step({ kind: 'loaded', to: load.to, term: load.term, entries: gap }), /no gap/)
})

t.test(
  'a peer whose next entry was compacted gets a snapshot, even if its window is full',
  async t => {
    const a = compacted({ window: { messagesMax: 1, bytesMax: 1 } })
    a.receive(appendReply('c', 2, 6))
    a.load()
    a.propose('x')
    a.fsync()
    a.receive(appendReply('b', 2, 11))
    a.compact(11)
    t.strictSame(a.receive(heartbeatReply('c', 2)), ['send snapshot to c from 11 on'])
    t.strictSame(a.receive(heartbeatReply('c', 2)), [], 'once')
  },
)

t.test('a leader with a compacted log accepts proposals and membership changes', async t => {
  const a = compacted()
  t.equal(a.propose('x')[0], 'accepted 11@2: 0')
  a.fsync()
  a.receive(appendReply('b', 2, 11))
  t.match(a.change(add('d'))[0], /^accepted/)
})
