import t from 'tap'
import { thousands } from '../../../src/lib/pure/thousands.ts'

t.test('whole numbers are written as in English', async t => {
  for (const count of [0, 7, 999, 1_000, 12_345, 100_000, 1_234_567, -1_000, -100])
    t.equal(thousands(count), count.toLocaleString('en-US'))
})
