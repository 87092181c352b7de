import t from 'tap'
import { pollUntil } from '../../../src/lib/os/wait.ts'

const POLL = { pollMs: 1, timeoutMs: 60_000 }

t.test('polling ends with the first result, which may be 0', async t => {
  const results = [null, false, 0, 1]
  t.equal(await pollUntil(() => results.shift(), POLL), 0)
  t.strictSame(results, [1])
})

t.test('polling looks at least once, and gives null after its timeout', async t => {
  t.equal(await pollUntil(() => 'found', { ...POLL, timeoutMs: 0 }), 'found')
  t.equal(await pollUntil(() => false, { ...POLL, timeoutMs: 5 }), null)
})

t.test('an error or a signal ends the polling', async t => {
  await t.rejects(
    pollUntil(() => Promise.reject(new Error('broken')), POLL),
    /broken/,
  )
  await t.rejects(
    pollUntil(() => null, { ...POLL, signal: AbortSignal.abort() }),
    { name: 'AbortError' },
  )
})
