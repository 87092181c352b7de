import { setImmediate as nextTurn } from 'node:timers/promises'
import t from 'tap'
import { TurnQueue } from '../../../src/server/http/fast/turn-queue.ts'

t.test('all requests but the first wait for the end of the turn, and keep their order', async t => {
  const queue = new TurnQueue()
  const done: number[] = []
  const deferred = [1, 2, 3].map(request => queue.defers(() => done.push(request)))
  t.strictSame([deferred, done], [[false, true, true], []])
  await nextTurn()
  t.strictSame(done, [2, 3])
  t.notOk(queue.defers(() => done.push(4)))
})
