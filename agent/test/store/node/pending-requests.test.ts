import t from 'tap'
import { asLogIndex, asTerm } from '../../../src/raft/types.ts'
import type { Result } from '../../../src/sdk/engine/state-machine.ts'
import type { WriteOutcome } from '../../../src/store/api/node-api.ts'
import { PendingWrites } from '../../../src/store/node/pending-requests.ts'

const at = (index: number, term: number) => ({ index: asLogIndex(index), term: asTerm(term) })
const committed = (index: number, term: number) => ({
  position: at(index, term),
  command: null,
  timeMs: 0,
  idempotency: null,
})
const done: Result = { kind: 'done', value: null }

function pendingWith(...positions: [index: number, term: number][]) {
  const outcomes: (WriteOutcome | null)[] = positions.map(() => null)
  const pending = new PendingWrites(() => ({ kind: 'not-leader', leader: null }))
  positions.forEach(([index, term], which) => {
    pending.add(at(index, term), 100 + which, outcome => {
      t.equal(outcomes[which], null, 'settled once')
      outcomes[which] = outcome
    })
  })
  return { pending, outcomes }
}

t.test('a write whose entry is applied is settled with its result', async t => {
  const { pending, outcomes } = pendingWith([5, 2], [6, 2])
  pending.settle([committed(4, 1), committed(5, 2)], [done, done])
  t.strictSame(outcomes, [{ kind: 'applied', position: at(5, 2), result: done }, null])
})

t.test('a write whose index was taken by another term did not happen', async t => {
  const { pending, outcomes } = pendingWith([5, 2])
  pending.settle([committed(5, 3)], [done])
  t.strictSame(outcomes, [{ kind: 'not-leader', leader: null }])
})

t.test('writes with the same index and different terms are settled separately', async t => {
  const { pending, outcomes } = pendingWith([5, 2], [5, 4])
  pending.settle([committed(5, 4)], [done])
  t.strictSame(outcomes, [
    { kind: 'not-leader', leader: null },
    { kind: 'applied', position: at(5, 4), result: done },
  ])
})

t.test('after its deadline a write is unknown, and it is not settled again', async t => {
  const { pending, outcomes } = pendingWith([5, 2], [6, 2])
  pending.expire(100)
  t.strictSame(outcomes, [{ kind: 'unknown' }, null])
  pending.settle([committed(5, 2)], [done])
  pending.abandon()
  t.strictSame(outcomes, [{ kind: 'unknown' }, { kind: 'unknown' }])
  t.equal(pending.size, 0)
})
