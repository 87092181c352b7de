import { connect, type NetConnectOpts } from 'node:net'
import { setTimeout as pause } from 'node:timers/promises'
import t from 'tap'
import { until } from '../../../../scripts/lib/until.ts'
import { type Harness, serve } from '../../server/http/harness.ts'
import { type Answer, request } from '../../server/http/raw-client.ts'

const get = (where: NetConnectOpts, target: string): Promise<Answer> =>
  request(where, `GET /v1/${target}`)
const put = (where: NetConnectOpts, target: string, body = ''): Promise<Answer> =>
  request(where, `PUT /v1/${target}`, { body })

/** The answer if it comes within `ms`, otherwise null. The request continues in both cases. */
function within(answer: Promise<Answer>, ms: number): Promise<Answer | null> {
  return Promise.race([answer, pause(ms, null)])
}

function untilWaiting({ machine }: Harness['node'], count: number): Promise<void> {
  return until(`${count} queries wait`, () => machine.changes.listenerCount === count)
}

t.test(
  'a blocking query is answered at once if its index is old, else at the next change',
  async t => {
    const { tcp } = await serve(t)
    await put(tcp, 'kv/a/1', 'v')
    t.equal((await get(tcp, 'kv/a/1?index=0&wait=60s')).status, 200)
    t.match(
      await within(get(tcp, 'kv/none?index=1&wait=150ms'), 5_000),
      { status: 404 },
      'the wait is over',
    )
    const key = get(tcp, 'kv/a/1?index=1&wait=60s')
    const prefix = get(tcp, 'kv/a?recurse&index=1&wait=60s')
    const names = get(tcp, 'kv/a/?keys&index=1&wait=60s')
    await put(tcp, 'kv/b', 'v')
    await put(tcp, 'kv/a/1', 'v')
    t.equal(
      await within(Promise.race([key, prefix, names]), 100),
      null,
      'none of their keys has changed',
    )
    await put(tcp, 'kv/a/1', 'w')
    t.equal((await key).headers.get('x-consul-index'), '4')
    t.equal((await prefix).headers.get('x-consul-index'), '4')
    t.equal((await names).headers.get('x-consul-index'), '4')
  },
)

t.test('creating and deleting keys or sessions ends the wait for them', async t => {
  const { tcp } = await serve(t)
  await put(tcp, 'kv/a/1', 'v')
  const key = get(tcp, 'kv/a/1?index=1&wait=60s')
  const prefix = get(tcp, 'kv/a?recurse&index=1&wait=60s')
  await within(key, 50)
  await request(tcp, 'DELETE /v1/kv/a?recurse')
  t.match(await key, { status: 404 })
  t.match(await prefix, { status: 404 })
  t.equal((await key).headers.get('x-consul-index'), '2')
  const made = get(tcp, 'kv/a/1?index=2&wait=60s')
  await within(made, 50)
  await put(tcp, 'kv/a/1', 'v')
  t.match(await made, { status: 200 })
  const sessions = get(tcp, 'session/list?index=1&wait=60s')
  await within(sessions, 50)
  await put(tcp, 'session/create')
  t.match((await sessions).body, 'node0')
})

t.test('a failed comparison or transaction does not end a wait', async t => {
  const { tcp } = await serve(t)
  await put(tcp, 'kv/a', 'v')
  const waiting = get(tcp, 'kv/a?index=1&wait=60s')
  await within(waiting, 50)
  t.equal((await put(tcp, 'kv/a?cas=9', 'w')).body, 'false')
  const body = '[{"KV":{"Verb":"set","Key":"a","Value":"dw=="}},{"KV":{"Verb":"get","Key":"no"}}]'
  t.equal((await put(tcp, 'txn', body)).status, 409)
  t.equal(await within(waiting, 100), null)
  await put(tcp, 'kv/a?cas=1', 'w')
  t.equal((await waiting).headers.get('x-consul-index'), '4')
})

t.test('after a wait without a change, the answer has the same index as before', async t => {
  const { tcp } = await serve(t)
  await put(tcp, 'kv/a', 'v')
  await put(tcp, 'kv/b', 'v')
  const unchanged = await get(tcp, 'kv/a?index=1&wait=100ms')
  t.equal(unchanged.headers.get('x-consul-index'), '1')
  const ahead = await get(tcp, 'kv/a?index=1000&wait=100ms')
  t.equal(
    ahead.headers.get('x-consul-index'),
    '1',
    'for an index from the future the real one is returned, so that the client starts again',
  )
})

t.test('a wait ends when the client disconnects or the server closes', async t => {
  const { tcp, http, node } = await serve(t)
  const socket = connect(tcp)
  socket.write('GET /v1/kv/a?index=1&wait=60s HTTP/1.1\r\nHost: a\r\n\r\n')
  await t.resolves(untilWaiting(node, 1))
  socket.destroy()
  await untilWaiting(node, 0)
  const waiting = get(tcp, 'kv/a?index=1&wait=60s')
  await untilWaiting(node, 1)
  const closing = http.close()
  const late = get(tcp, 'kv/a?index=1&wait=60s')
  for (const query of [waiting, late])
    t.match(await within(query, 5_000), { status: 0 }, 'no answer: nothing has changed')
  await closing
  await untilWaiting(node, 0)
})

t.test(
  'attack 41: too many blocking queries are refused, while other requests are served',
  async t => {
    const { tcp, node } = await serve(t, { limits: { watchersMax: 5 } })
    const waiting = Array.from({ length: 5 }, () => get(tcp, 'kv/a?index=1&wait=60s'))
    await untilWaiting(node, 5)
    const refused = await get(tcp, 'kv/a?index=1&wait=60s')
    t.equal(refused.status, 429)
    t.equal(refused.headers.get('retry-after'), '1')
    t.equal((await get(tcp, 'kv/a')).status, 404)
    await put(tcp, 'kv/a', 'v')
    await put(tcp, 'kv/a', 'w')
    for (const answer of waiting) t.match(await answer, { status: 200 })
    t.equal((await get(tcp, 'kv/a?index=1&wait=60s')).status, 200, 'ended queries no longer count')
  },
)
