import t from 'tap'
import { pauseAfter } from '../../../src/lib/pure/backoff.ts'

t.test('a pause doubles up to its maximum, however many failures there are', async t => {
  const pauses = [0, 1, 2, 3, 4, 5_000].map(count =>
    pauseAfter(count, { firstMs: 100, maxMs: 500 }),
  )
  t.strictSame(pauses, [0, 100, 200, 400, 500, 500])
})
