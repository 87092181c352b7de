/** B20: two nodes find out whether their committed entries conflict. */
import t from 'tap'
import { asLogIndex, asNodeId, asTerm } from '../../../src/raft/types.ts'
import { NOTICE_BYTES_MAX } from '../../../src/store/api/notices.ts'
import { MemoryLogStore } from '../../../src/store/log/memory-log-store.ts'
import { HistoryCheck } from '../../../src/store/node/history-check.ts'
import type { Transport } from '../../../src/store/peers/transport.ts'
import { follower } from '../../raft/harness.ts'
import { heartbeat, readIndexReply, voteRequest } from '../../raft/messages.ts'

const logger = { debug() {}, info() {}, warn() {}, error() {} }
const b = asNodeId('b')

/** @param text entries such as `2x`, of term 2. The log is compacted up to one with `|`; one with `?` is not committed. */
async function nodeWith(text: string) {
  const words = text.split(' ').filter(Boolean)
  const entries = words.map((word, at) => ({
    index: asLogIndex(at + 1),
    term: asTerm(Number.parseInt(word, 10)),
    kind: 'command' as const,
    payload: Buffer.from(word.replace(/[^a-z]/g, '')),
  }))
  const commit = asLogIndex(words.filter(word => !word.includes('?')).length)
  const hardState = { term: asTerm(100), vote: null, commit }
  const log = new MemoryLogStore()
  await log.open({ clusterId: 'test', nodeId: b, incarnation: 'first' })
  await log.persist({ hardState, truncateFrom: null, entries, floor: asLogIndex(0) })
  const base = entries[words.findIndex(word => word.includes('|'))]
  if (base) await log.compact(base)

  const sent: Uint8Array[] = []
  const transport = { notify: (_, notice) => void sent.push(notice) } as Transport
  const state = { ...follower({}).raft.state, ...hardState }
  const check = new HistoryCheck(
    { log, transport, logger, electionTimeoutMs: 600, heartbeatIntervalMs: 100 },
    { state: () => state, post() {}, fail() {} },
  )
  await check.start()
  check.onPeerConnected({ id: b, incarnation: 'first' })
  return { check, samples: sent[0] }
}

const LOGS = [
  ['equal', '1 1x 2 2y', '1 1x 2 2y', false],
  ['one is empty', '', '1 1x', false],
  ['one lags', '1 1x', '1 1x 1y 2', false],
  ['one lags behind a compaction', '1 1x', '1 1x 2 2y| 2z 3', false],
  ['only uncommitted entries differ', '1 1x? 1y?', '1 2 2z', false],
  ['other terms', '1 1x 1y', '1 2', true],
  ['two leaders of one term', '1 2 2x', '1 2 2y 2z', true],
  ['an empty entry against a command', '1 2 2', '1 2 2y', true],
  ['an earlier term differs', '1 2 2x 3 3z', '1 2 2y 3 3z', true],
  ['a compacted term is too long', '1 1x 1y 1z| 1z', '1 2', true],
] as const
t.test('both nodes come to the same verdict', async t => {
  for (const [name, first, second, conflict] of LOGS) {
    const one = await nodeWith(first)
    const other = await nodeWith(second)
    one.check.onNotice(b, other.samples)
    other.check.onNotice(b, one.samples)
    t.strictSame(
      [one.check.conflictsWith(b), other.check.conflictsWith(b)],
      [conflict, conflict],
      name,
    )
  }
})

t.test('a peer with another history is ignored, and stops this node if it leads', async t => {
  const { check } = await nodeWith('1 1x')
  const { samples } = await nodeWith('1 1y')
  for (const peer of ['b', 'removed']) check.onNotice(asNodeId(peer), samples)
  t.equal(check.admit(voteRequest({ from: 'b', term: 101 })), false)
  const admitsAny = (from: string, length: number) =>
    Array.from({ length }).some(() => check.admit(heartbeat({ from, term: 1 })))
  t.equal(admitsAny('removed', 100), false)
  t.equal(admitsAny('b', 12), false, 'a leader without a quorum sends so many before it steps down')
  t.throws(() => admitsAny('b', 13), /contradicts/)
  check.onPeerConnected({ id: b, incarnation: 'second' })
  t.equal(check.admit(heartbeat({ from: 'b', term: 1 })), true, 'it was replaced')
})

t.test('the samples of a long log fit into a notice', async t => {
  const terms = Array.from({ length: 1000 }, (_, at) => 1 + Math.floor(at / 10))
  t.ok((await nodeWith(terms.join(' '))).samples.length <= NOTICE_BYTES_MAX)
})

t.test('without samples, a read index shows that the leader has another history', async t => {
  const a = follower({ log: [1, 1, 1], term: 2, commit: 3 })
  a.receive(heartbeat({ from: 'b', term: 2 }))
  a.read(1)
  const roundId = a.raft.state.reads.lastRoundId
  const reply = readIndexReply({ from: 'b', term: 2, roundId, index: 2 })
  t.throws(() => a.receive(reply), /contradicts/)
})
