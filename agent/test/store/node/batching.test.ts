import t from 'tap'
import { Batching } from '../../../src/store/node/batching.ts'

t.test('writes wait only while a batch is under way, and not for long', async t => {
  const timers = new Set<() => void>()
  let ticks = 0
  const after = (_: number, callback: () => void) => {
    timers.add(callback)
    return () => void timers.delete(callback)
  }
  const batching = new Batching({ after }, () => ticks++)
  t.notOk(batching.holds(1, 3), 'not beside a few entries')
  t.ok(batching.holds(1, 4))
  t.notOk(batching.holds(9, 0), 'until the commit')
  t.equal(timers.size, 0)
  t.ok(batching.holds(1, 4) && batching.holds(2, 4))
  for (const fire of [...timers]) fire()
  t.equal(ticks, 1)
  t.notOk(batching.holds(2, 4), 'or until their time is over')
  t.ok(batching.holds(1, 6), 'the next ones wait again')
  t.notOk(batching.holds(128, 50), 'not a full batch')
})

t.test('a batch waits for most of the recent writers, and once if they have left', async t => {
  let fire = () => {}
  const after = (_: number, callback: () => void) => {
    fire = callback
    return () => {}
  }
  const batching = new Batching({ after }, () => {})
  t.notOk(batching.holds(50, 0))
  t.ok(batching.holds(29, 0))
  t.notOk(batching.holds(30, 0))
  t.ok(batching.holds(1, 0))
  fire()
  t.notOk(batching.holds(1, 0))
  t.notOk(batching.holds(1, 0), 'a single client does not wait again')
})

t.test('reads wait only in a crowd', async t => {
  const batching = new Batching({ after: () => () => {} }, () => {}, 'reads')
  t.notOk(batching.holds(1, 14))
  t.ok(batching.holds(13, 27))
  t.notOk(batching.holds(15, 25))
})
