// tier: rest

import { join } from 'node:path'
import t from 'tap'
import { realAgent } from '../../server/http/real-agent.ts'

t.setTimeout(120_000)

const KEYS = 10_000

t.test('writes are answered while a response with many keys is made', async t => {
  const { base } = await realAgent(t, join(t.testdir(), 'kv.db'))
  for (let from = 0; from < KEYS; from += 1_000) {
    const pairs = Array.from({ length: 1_000 }, (_, at) => [`app/${from + at}`, 'value'])
    const body = JSON.stringify(Object.fromEntries(pairs))
    const headers = { 'Content-Type': 'application/json' }
    t.equal((await fetch(`${base}/key`, { method: 'POST', headers, body })).status, 200)
  }
  const tree = JSON.stringify([{ KV: { Verb: 'get-tree', Key: 'app/' } }])
  const requests: readonly [string, RequestInit][] = [
    ['/v1/kv/app/?recurse', {}],
    ['/v1/kv/app/?keys', {}],
    ['/v1/txn', { method: 'PUT', body: tree, headers: { 'Content-Type': 'application/json' } }],
  ]
  for (const [path, init] of requests) {
    let isAnswered = false
    const response = fetch(`${base}${path}`, init).finally(() => {
      isAnswered = true
    })
    let writes = 0
    for (; !isAnswered; writes++) {
      await (await fetch(`${base}/v1/kv/other`, { method: 'PUT', body: String(writes) })).text()
    }
    const answer = (await (await response).json()) as readonly unknown[] | { Results: unknown[] }
    t.equal('Results' in answer ? answer.Results.length : answer.length, KEYS)
    t.ok(writes >= 5, `${writes} writes were answered before ${path}`)
  }
})
