import t from 'tap'
import { MachineClock } from '../../../src/machines/process/database/machine-clock.ts'

t.test(
  "a state machine's time never falls, goes on for timers, and returns to the cluster's",
  async t => {
    const now = { stored: 0, cluster: 0, monotonic: 0 }
    const clock = new MachineClock({
      storedMs: () => now.stored,
      clusterMs: () => now.cluster,
      monotonicMs: () => now.monotonic,
    })
    // Whether timers wait, the ms that pass, the cluster's and the stored time after that, and the state machine's time.
    const steps = [
      ['a right clock', true, 1_000, 1_000, 500, 1_000],
      ['a jump without a command', true, 0, 9_000, 500, 9_000],
      ['that jump leaves no trace', true, 0, 1_000, 500, 1_000],
      ['a jump has left its time in the data', false, 0, 1_000, 9_000, 9_000],
      ['the time stands still without timers', false, 1_000, 2_000, 9_000, 9_000],
      ['a timer waits', true, 1_000, 3_000, 9_000, 9_900],
      ['commands do not hold it back', true, 1_000, 4_000, 9_900, 10_800],
      ['the timer has ended', false, 1_000, 5_000, 9_900, 10_800],
      ['the cluster catches up in spite of timers', true, 60_000, 65_000, 9_900, 65_000],
    ]
    for (const [what, hasTimers, passed, cluster, stored, expected] of steps) {
      clock.setHasTimers(hasTimers)
      Object.assign(now, { stored, cluster, monotonic: now.monotonic + passed })
      t.equal(clock.ms(), expected, what)
    }
  },
)
