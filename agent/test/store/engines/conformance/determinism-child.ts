/**
 * Applies a log entry by entry, and prints the results and the state: `determinism-child.ts
 * <module> <seed> <length> <directory> <days>`. Shifts the clock by `days`, which is also the seed
 * of Math.random.
 */

import { Prng } from '../../../../src/lib/pure/prng.ts'
import { applyAll, randomLog, stateOf, toBatches } from './scenario.ts'
import { identityOf, Subject } from './subject.ts'

const DAY_MS = 86_400_000

const [path = '', seed = '', length = '', directory = '', days = ''] = process.argv.slice(2)
shiftClock(Number(days) * DAY_MS)
const randomNumbers = new Prng(Number(days))
Object.defineProperty(Math, 'random', { value: () => randomNumbers.next() / 2 ** 32 })

const subject = await Subject.load(path)
const log = randomLog(subject.data.samples, { seed: Number(seed), length: Number(length) })
const instance = subject.create(directory)
await instance.machine.open(identityOf('same'))
const results = await applyAll(instance, toBatches(log, new Prng(0), 1))
const state = await stateOf(instance)
await instance.machine.close()
process.stdout.write(JSON.stringify({ results, state }))

/** Shifts `Date.now()` and `new Date()`, but not dates made of arguments. */
function shiftClock(ms: number): void {
  const RealDate = Date
  class ShiftedDate extends RealDate {
    constructor(...given: [] | [number | string | Date]) {
      if (given.length === 0) super(RealDate.now() + ms)
      else super(...given)
    }
    static override now(): number {
      return RealDate.now() + ms
    }
  }
  globalThis.Date = ShiftedDate as DateConstructor
}
