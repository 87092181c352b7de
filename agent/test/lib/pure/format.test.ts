import t from 'tap'
import { timeText } from '../../../src/lib/os/clock.ts'
import { firstLines, namesText, thousands } from '../../../src/lib/pure/format.ts'

t.test('whole numbers are written as in English', async t => {
  for (const count of [0, 7, 999, 1_000, 12_345, 100_000, 1_234_567, -1_000, -100])
    t.equal(thousands(count), count.toLocaleString('en-US'))
})

t.test('a time is in UTC, without milliseconds', async t => {
  for (const time of [Date.UTC(2026, 2, 1, 6, 0, 0, 999), '2026-03-01T07:00:00.5+01:00'])
    t.equal(timeText(time), '2026-03-01T06:00:00Z')
})

t.test('a list that is cut says how much is missing', async t => {
  const cases = [
    [2, 0, 'a, b', ['a', 'b']],
    [1, 0, 'a and 1 more', ['a', 'and 1 more']],
    [1, 999, 'a and 1,000 more', ['a', 'and 1,000 more']],
    [3, 2, 'a, b and 2 more', ['a', 'b', 'and 2 more']],
  ]
  for (const [max, others, text, lines] of cases) {
    t.equal(namesText(['a', 'b'], others, max), text)
    t.strictSame(firstLines(['a', 'b'], max, others), lines)
  }
})
