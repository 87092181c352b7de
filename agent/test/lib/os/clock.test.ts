import t from 'tap'
import { until } from '../../../../scripts/lib/until.ts'
import { SystemClock } from '../../../src/lib/os/clock.ts'

t.test('slow intervals run in one turn of the event loop, until they are cancelled', async t => {
  const clock = new SystemClock()
  const runs: string[] = []
  t.teardown(
    clock.every(250, () => {
      runs.push('a')
      clock.immediate(() => runs.push('.'))
    }),
  )
  const cancel = clock.every(250, () => {
    runs.push('b')
    cancel()
  })
  await until('two beats', () => runs.length >= 5)
  t.equal(runs.slice(0, 5).join(''), 'ab.a.')
})
