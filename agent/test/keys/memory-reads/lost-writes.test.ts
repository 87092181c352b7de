import { setImmediate as nextTurn } from 'node:timers/promises'
import t from 'tap'
import { LostWrites } from '../../../src/keys/memory-reads/lost-writes.ts'
import { asLogIndex } from '../../../src/raft/types.ts'
import type { ReadOutcome } from '../../../src/store/api/node-api.ts'

function setUp() {
  const barriers: ((outcome: ReadOutcome) => void)[] = []
  let now = 0
  const node = {
    status: () => ({ lastIndex: asLogIndex(12) }),
    readBarrier: () => new Promise<ReadOutcome>(end => barriers.push(end)),
  }
  const lost = new LostWrites(node, { now: () => now })
  /** Sends five batches, and returns what was added to them. */
  const send = (from: number, pending: () => number = () => 90) =>
    [1, 2, 3, 4, 5].flatMap(() => {
      now += 250
      const fields = lost.fieldsFor({ kind: 'delta', from })
      lost.onAccepted(fields, pending())
      return Object.entries(fields).flat()
    })
  const endBarrier = (outcome: ReadOutcome) => nextTurn(barriers.shift()?.(outcome))
  return { lost, send, endBarrier }
}

t.test('an index is settled only when the copy has what the leader has', async t => {
  const { send, endBarrier } = setUp()
  t.strictSame(send(10), ['doubted', 90])
  t.strictSame(send(10), [])
  await endBarrier({ kind: 'no-leader' })
  t.strictSame(send(10), ['doubted', 90])
  await endBarrier({ kind: 'ready', index: asLogIndex(12) })
  t.strictSame(send(11), [])
  t.strictSame(send(12), ['settled', 90])
})

t.test('neither an idle nor a busy gateway is doubted', async t => {
  const { send } = setUp()
  let index = 11
  t.strictSame([...send(10, () => 0), ...send(10, () => index++)], [])
})

t.test('a copy may reach the end of the log', async t => {
  t.strictSame(
    [12, 13].map(index => setUp().lost.isBeyondLog(index)),
    [false, true],
  )
})
