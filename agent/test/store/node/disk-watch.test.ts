import t from 'tap'
import { DiskWatch } from '../../../src/store/node/disk-watch.ts'
import { ManualClock } from './manual-clock.ts'

const TICK_MS = 20

function watched() {
  const clock = new ManualClock()
  const warnings = []
  const logger = { info() {}, error() {}, warn: (_, message) => warnings.push(message) }
  const watch = new DiskWatch({ clock, logger }, TICK_MS)
  clock.every(TICK_MS, () => watch.tick())
  const write = ms => {
    watch.onWriteStart()
    clock.advance(ms)
    watch.onWriteEnd()
  }
  return { clock, warnings, watch, write }
}

t.test('a disk is slow after two slow writes in a row, until a quick one', async t => {
  for (const [writes, expected] of [
    [[2_000], null],
    [[2_000, 20, 2_000], null],
    [[400, 400, 400], null],
    [[2_000, 700], 700],
    [[2_000, 700, 20], null],
  ]) {
    const { watch, write } = watched()
    for (const ms of writes) write(ms)
    t.equal(watch.slowWriteMs, expected, writes.join(', '))
  }
})

t.test('a write that does not end is reported, and logged once a minute', async t => {
  const { clock, watch, warnings } = watched()
  watch.onWriteStart()
  clock.advance(100_000)
  t.equal(watch.slowWriteMs, 100_000)
  t.match(warnings, { length: 2, 0: /^the disk is slow: .* takes 5000 ms/ })
})

t.test('without further writes the report ends after five minutes', async t => {
  const { clock, watch, write } = watched()
  write(1_000)
  write(1_000)
  clock.advance(300_000)
  t.equal(watch.slowWriteMs, null)
})

t.test('a process that stands still does not blame its disk', async t => {
  const clock = new ManualClock()
  const watch = new DiskWatch({ clock, logger: { warn: t.fail } }, TICK_MS)
  for (let writes = 0; writes < 3; writes++) {
    watch.onWriteStart()
    clock.advance(10_000)
    watch.tick()
    watch.onWriteEnd()
  }
  t.equal(watch.slowWriteMs, null)
})

t.test('late ticks show a hang in time, but a pause or a long entry is none', async t => {
  for (const [ticks, everyMs, machine, expected] of [
    [26, 200, {}, true],
    [3, 10_000, {}, false],
    [26, 200, { isApplyingInTurns: true }, false],
    [26, 200, { isApplyingInTurns: true, isWaitingForDisk: true }, true],
  ]) {
    const clock = new ManualClock()
    const watch = new DiskWatch({ clock, logger: { warn: t.fail } }, TICK_MS)
    for (let left = ticks; left > 0; left--) {
      clock.advance(everyMs)
      watch.tick()
      watch.tickMachine({ applied: 1, applying: 2 }, machine)
    }
    t.equal(watch.hang !== null, expected)
  }
})
