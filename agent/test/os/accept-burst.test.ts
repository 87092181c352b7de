import { setImmediate as nextTurn } from 'node:timers/promises'
import t from 'tap'
import { AcceptBurst } from '../../src/os/accept-burst.ts'

async function acceptIn(burst: AcceptBurst, turns: number) {
  for (let turn = 0; turn < turns; turn++) {
    burst.onAccepted()
    await nextTurn()
  }
}

t.test('single connections hold nothing back', async t => {
  const burst = new AcceptBurst()
  for (let round = 0; round < 3; round++) {
    await acceptIn(burst, 1)
    t.equal(burst.isUnderWay, false)
    await nextTurn()
  }
})

t.test('work waits for the first turn without a connection, and keeps its order', async t => {
  const burst = new AcceptBurst(() => 0)
  const done: number[] = []
  await acceptIn(burst, 2)
  t.equal(burst.isUnderWay, true)
  for (const work of [1, 2, 3]) burst.hold(() => done.push(work))
  await acceptIn(burst, 200)
  t.strictSame(done, [])
  await nextTurn()
  t.strictSame([done, burst.isUnderWay], [[1, 2, 3], false])
})

t.test('connections that never stop coming hold work back for 20 ms', async t => {
  let now = 1000
  const burst = new AcceptBurst(() => now)
  let doneAt = 0
  await acceptIn(burst, 2)
  burst.hold(() => {
    doneAt = now
  })
  for (; now < 1100; now++) await acceptIn(burst, 1)
  t.equal(doneAt, 1020)
})

t.test('a long turn of earlier requests does not end the wait', async t => {
  let now = 0
  const burst = new AcceptBurst(() => now)
  let isDone = false
  await acceptIn(burst, 2)
  burst.hold(() => {
    isDone = true
  })
  now += 100
  await acceptIn(burst, 50)
  t.equal(isDone, false)
})

t.test('without a burst, work waits for the end of the turn', async t => {
  const burst = new AcceptBurst()
  const done: number[] = []
  burst.onAccepted()
  t.strictSame([burst.takeFirstPlace(), burst.takeFirstPlace()], [true, false])
  for (const work of [1, 2]) burst.hold(() => done.push(work))
  t.strictSame(done, [])
  await nextTurn()
  t.strictSame(done, [1, 2])
  t.ok(burst.takeFirstPlace())
})
