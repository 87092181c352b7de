import t from 'tap'
import { until } from '../../../scripts/lib/until.ts'
import { SystemClock } from '../../src/os/clock.ts'

t.test('a slow interval runs before, with and after a fast one, until it is cancelled', async t => {
  const clock = new SystemClock()
  let [runs, cancelledRuns] = [0, 0]
  t.teardown(clock.every(100, () => runs++))
  const cancel = clock.every(100, () => cancelledRuns++)
  const runsAgain = (): Promise<unknown> => {
    const before = runs
    return until('the slow interval runs twice', () => runs >= before + 2)
  }
  await runsAgain()
  const stopFast = clock.every(20, () => {})
  t.teardown(stopFast)
  cancel()
  const atCancel = cancelledRuns
  await runsAgain()
  stopFast()
  await runsAgain()
  t.equal(cancelledRuns, atCancel)
})
