import { setImmediate as turn } from 'node:timers/promises'
import t from 'tap'
import type { Message } from '../../../src/raft/messages.ts'
import { asLogIndex, asNodeId, asTerm } from '../../../src/raft/types.ts'
import { Freshness } from '../../../src/store/node/node-status.ts'

const index = asLogIndex
const leader = asNodeId('leader')
const own = asNodeId('own')

const heartbeat = (commit: number): Message => ({
  kind: 'heartbeat',
  from: leader,
  to: own,
  term: asTerm(1),
  commit: index(commit),
  roundId: 0,
})
const append = (commit: number): Message => ({
  kind: 'append-entries',
  from: leader,
  to: own,
  term: asTerm(1),
  prev: { index: index(0), term: asTerm(0) },
  entries: [],
  commit: index(commit),
})

/** Linearizable reads that the test answers. */
class Reads {
  readonly begun: ((kind: 'ready' | 'no-leader') => Promise<void>)[] = []

  readonly read = (): Promise<{ kind: 'ready' | 'no-leader' }> =>
    new Promise(resolve => {
      this.begun.push(async kind => {
        resolve({ kind })
        await turn()
      })
    })
}

t.test('only a message with the whole commit index says how far a node must apply', async t => {
  const reply = { ...heartbeat(0), kind: 'read-index-reply', index: index(10) } as Message
  const cases: Record<string, [messages: Message[], caughtUpAt: number | null]> = {
    'a heartbeat': [[heartbeat(3)], null],
    'a probe': [[append(0)], null],
    'a probe, then entries': [[append(0), heartbeat(3), append(10), append(12)], 10],
    'a probe, then the index of a read': [[append(0), reply], 10],
  }
  for (const [name, [messages, caughtUpAt]] of Object.entries(cases)) {
    const freshness = new Freshness(100)
    for (const message of messages) freshness.onMessage(message)
    t.equal([0, 3, 9, 10, 12].find(at => freshness.caughtUp(index(at))) ?? null, caughtUpAt, name)
  }
})

t.test('the age counts from the begin of the last successful read', async t => {
  const freshness = new Freshness(100)
  const reads = new Reads()
  t.equal(freshness.stalenessMs(1_000), null)
  freshness.proveIfDue(1_000, reads.read)
  t.equal(freshness.stalenessMs(1_010), null)
  await reads.begun[0]?.('ready')
  t.equal(freshness.stalenessMs(1_010), 10)
  freshness.proveIfDue(1_099, reads.read)
  t.equal(reads.begun.length, 1, 'the next proof is not due')
  freshness.proveIfDue(1_100, reads.read)
  t.equal(freshness.stalenessMs(1_150), 150, 'the new proof has not succeeded yet')
  await reads.begun[1]?.('ready')
  t.equal(freshness.stalenessMs(1_150), 50)
})

t.test(
  'old messages in the sockets of a paused process do not make its data look fresh',
  async t => {
    const freshness = new Freshness(100)
    const reads = new Reads()
    freshness.proveIfDue(1_000, reads.read)
    // Ten seconds later the process continues, and first reads old messages.
    freshness.onMessage(append(5))
    freshness.onMessage(heartbeat(5))
    await reads.begun[0]?.('ready')
    t.equal(freshness.stalenessMs(11_000), 10_000)
  },
)

t.test('one proof runs at a time, and a failed one proves nothing', async t => {
  const freshness = new Freshness(100)
  const reads = new Reads()
  freshness.proveIfDue(1_000, reads.read)
  freshness.proveIfDue(5_000, reads.read)
  t.equal(reads.begun.length, 1)
  await reads.begun[0]?.('no-leader')
  t.equal(freshness.stalenessMs(5_000), null)
  freshness.proveIfDue(5_000, reads.read)
  await reads.begun[1]?.('ready')
  t.equal(freshness.stalenessMs(5_030), 30)
})

t.test(
  'a node has caught up when it has applied what was committed when it first heard its leader',
  async t => {
    const freshness = new Freshness(100)
    freshness.leaderChanged({ leads: false, last: index(3) })
    freshness.onMessage(heartbeat(0))
    t.notOk(freshness.caughtUp(index(3)), 'a heartbeat does not have the full commit index')
    freshness.onMessage(append(7))
    t.notOk(freshness.caughtUp(index(6)))
    t.ok(freshness.caughtUp(index(7)))
    freshness.leaderChanged({ leads: false, last: index(7) })
    t.notOk(freshness.caughtUp(index(7)))
  },
)

t.test('after a snapshot a node also needs what was committed during the transfer', async t => {
  const freshness = new Freshness(100)
  freshness.onMessage(append(7))
  freshness.onMessage({ kind: 'read-index-reply', index: index(900) } as Message)
  t.ok(freshness.caughtUp(index(7)), 'without a snapshot the target stays')
  freshness.onMessage({ kind: 'install-snapshot' } as Message)
  t.notOk(freshness.caughtUp(index(899)))
  t.ok(freshness.caughtUp(index(900)))
})

t.test('so does a node without a state machine, which gets entries and makes no reads', async t => {
  const freshness = new Freshness(100)
  for (const commit of [7, 900, 0]) freshness.onMessage(append(commit))
  freshness.onMessage({ kind: 'install-snapshot' } as Message)
  t.notOk(freshness.caughtUp(index(899)))
  t.ok(freshness.caughtUp(index(900)))
})

t.test('a node that finds its leader again catches up although nobody writes', async t => {
  const freshness = new Freshness(100)
  freshness.onMessage(append(7))
  freshness.leaderChanged({ leads: false, last: index(7) })
  freshness.onMessage(heartbeat(7))
  freshness.onMessage({ kind: 'read-index-reply', index: index(7) } as Message)
  t.notOk(freshness.caughtUp(index(6)))
  t.ok(freshness.caughtUp(index(7)))
})
