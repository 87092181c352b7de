import t from 'tap'
import type { Api } from '../../../src/platform/http/exchange.ts'
import { serve, WAYS } from './harness.ts'
import { request } from './raw-client.ts'

const CASES: readonly (readonly [values: readonly string[], waitMs: number | null])[] = [
  [[], null],
  [['wait=0'], 0],
  [['respond-async, WAIT = "2"; a=b'], 2_000],
  [['return=minimal', 'wait=3', 'wait=4'], 3_000],
  [['wait=soon'], null],
  [['wait=1.5'], null],
  [['await=1'], null],
]

for (const { way, fast } of WAYS) {
  t.test(`${way}: Prefer: wait limits how long a write waits for a leader`, async t => {
    const harness = await serve(t, { fast })
    const node: Api['node'] = harness.node
    const waits: unknown[] = []
    node.propose = async (_command, _idempotency, waitLimit) => {
      waits.push(waitLimit?.waitMs)
      return { kind: 'no-leader' }
    }
    for (const [values, waitMs] of CASES) {
      const headers = values.map(value => `Prefer: ${value}`)
      t.equal((await request(harness.tcp, 'DELETE /key/a', { headers })).status, 503)
      t.equal(waits.pop(), waitMs, headers.join('; '))
    }
  })
}
