/** The client against a scripted `fetch`: the failures that a real cluster rarely shows. */
import { getEventListeners } from 'node:events'
import { mock } from 'node:test'
import { setImmediate as nextTurn, setTimeout as sleep } from 'node:timers/promises'
import t from 'tap'
import {
  type ConnectOptions,
  connect,
  type Machine,
  type Method,
} from '../../../src/sdk/client/client.ts'

type Reply = (signal: AbortSignal) => Response | Promise<Response>

const answer =
  (status: number, body = '', headers: Record<string, string> = {}): Reply =>
  () =>
    new Response(body, { status, headers })
const written = answer(200, 'true', { 'x-raft-index': '7', etag: 'W/"7"' })
const json =
  (value: unknown): Reply =>
  () =>
    Response.json(value)
const stream = (text: string): Reply => answer(200, text, { 'content-type': 'text/event-stream' })
const change = (id: number): string =>
  `id: ${id}\nevent: change\ndata: {"index":${id},"changes":[]}\n\n`
const refused: Reply = () =>
  Promise.reject(new TypeError('failed', { cause: { code: 'ECONNREFUSED' } }))
const silent: Reply = signal => new Promise((_, reject) => signal.addEventListener('abort', reject))

/** Endpoints `a` and `b` give these replies in turn, and repeat the last one. */
function scripted(replies: readonly Reply[], options: ConnectOptions = {}, endpoints = 'a, b') {
  const urls: string[] = []
  const headers: Headers[] = []
  const fetch: typeof globalThis.fetch = async (url, init) => {
    const reply = (replies[urls.length] ?? replies.at(-1)) as Reply
    urls.push(String(url).replace('http://', ''))
    headers.push(new Headers(init?.headers))
    return reply(init?.signal as AbortSignal)
  }
  const sent = (name: string) => headers.map(each => each.get(name))
  return { store: connect(endpoints, { timeoutMs: 120_000, ...options, fetch }), urls, sent }
}

t.test(
  'a write leaves a silent endpoint with the same key; later calls stay away from it',
  async t => {
    const { store, urls, sent } = scripted([silent, written], {
      attemptMs: 10,
      token: 'secret\r\n',
    })
    const { signal } = new AbortController()
    t.strictSame(await store.put('k', 'v', { signal }), { index: 7, modifyIndex: 7 })
    await store.put('k', 'v')
    t.strictSame(urls, ['a/v1/kv/k', 'b/v1/kv/k', 'b/v1/kv/k'])
    const [first, repeated, next] = sent('idempotency-key')
    t.ok(first === repeated && first !== next)
    t.equal(sent('x-consul-token')[0], 'secret')
    t.strictSame(getEventListeners(signal, 'abort'), [])
  },
)

t.test('a read of a state machine is not taken to all the agents that it could stop', async t => {
  const lost: Reply = () => Promise.reject(new TypeError('failed', { cause: { code: 'EPIPE' } }))
  const slow: Reply = signal => sleep(500).then(() => answer(500)(signal))
  const ok = json(1)
  const cases: [string, Reply[], string, string][] = [
    ['GET /fsm/own/x', [lost], 'UNAVAILABLE', 'a b'],
    ['POST /fsm/own/query', [lost], 'UNAVAILABLE', 'a b'],
    ['GET /fsm/own/x', [lost, ok], '200', 'a b'],
    ['GET /fsm/own/x', [refused, answer(503), lost, ok], '200', 'a b c a'],
    ['GET /fsm/own/x', [answer(500)], '500', 'a'],
    // The second request asks whether the endpoint is alive.
    ['GET /fsm/own/x', [slow, answer(405)], '500', 'a a'],
    ['GET /fsm/own/x', [silent, silent, ok], '200', 'a a b'],
    ['POST /fsm/own/write', [lost, lost, ok], '200', 'a b c'],
    ['POST /fsm/sql/query', [lost, lost, ok], '200', 'a b c'],
    ['GET /key/x', [lost, lost, ok], '200', 'a b c'],
  ]
  for (const [line, replies, result, asked] of cases) {
    const { store, urls } = scripted(replies, { attemptMs: 40 }, 'a, b, c')
    const [method, path] = line.split(' ') as [Method, string]
    const found = await store.request(method, path).then(
      () => '200',
      error => `${error.status ?? error.code}`,
    )
    t.strictSame([found, urls.map(url => url[0]).join(' ')], [result, asked], line)
  }
})

t.test('a read of a state machine that may have written is marked when it is repeated', async t => {
  const own = (status: number, verdict: string) => answer(status, '', { 'x-raft-verdict': verdict })
  for (const [first, mark] of [
    [answer(503), null],
    [own(503, 'answered'), null],
    [own(503, 'written'), '1'],
    [own(429, 'written'), '1'],
    [answer(504), '1'],
    [own(502, 'answered'), null],
    [own(504, 'answered'), null],
    [own(502, 'written'), '1'],
  ] as const) {
    const { store, sent } = scripted([first, json(1)])
    await store.request('GET', '/fsm/own/x')
    t.strictSame(sent('x-raft-repeated'), [null, mark])
  }
  const { store } = scripted([own(503, 'written')])
  await t.rejects(store.request('POST', '/fsm/own/x', { timeoutMs: 100 }), { inDoubt: true })
})

t.test(
  'with "repeatable", too, the reads of a state machine are marked, and nothing else',
  async t => {
    for (const [method, path, mark] of [
      ['GET', '/fsm/own/x', '1'],
      ['POST', '/fsm/own/x/query', '1'],
      ['POST', '/fsm/own/x', null],
      ['GET', '/fsm/sql/x', null],
      ['GET', '/key/x', null],
    ] as const) {
      const { store, sent } = scripted([answer(504), json(1)])
      await store.request(method, path, { repeatable: true })
      t.strictSame(sent('x-raft-repeated'), [null, mark], `${method} ${path}`)
    }
  },
)

t.test('an error is in doubt exactly if an attempt may have taken effect', async t => {
  const put = (replies: Reply[], timeoutMs?: number) =>
    scripted(replies).store.put('k', '', { timeoutMs })
  await t.rejects(put([refused], 100), {
    code: 'UNAVAILABLE',
    inDoubt: false,
    message: /a: ECONNREFUSED/,
  })
  await t.rejects(put([silent], 10), { code: 'UNAVAILABLE', inDoubt: true })
  await t.rejects(put([answer(503), answer(429), answer(403)]), {
    name: 'ClientError',
    status: 403,
    inDoubt: false,
  })
  await t.rejects(put([answer(504), answer(503), answer(403)]), {
    name: 'ClientError',
    status: 403,
    inDoubt: true,
  })
  const { store, urls } = scripted([answer(504)])
  await t.rejects(store.request('POST', '/v1/cluster/leader'), {
    name: 'ClientError',
    inDoubt: true,
  })
  t.equal(urls.length, 1, "an operator's write is not repeated")
})

t.test(
  'the leader is remembered until it fails, and is not followed if that is forbidden',
  async t => {
    const found = scripted([
      answer(421),
      json({ leader: { http: 'c' } }),
      written,
      refused,
      written,
    ])
    await found.store.put('k', '')
    await found.store.put('k', '')
    t.equal(found.urls.map(url => url[0]).join(''), 'aaccb')
    const bound = scripted([answer(421), written], { followLeader: false })
    await bound.store.put('k', '')
    t.strictSame(bound.urls, ['a/v1/kv/k', 'b/v1/kv/k'])
  },
)

t.test(
  'stale reads ask for the newest index seen, until the cluster turns out to be restored',
  async t => {
    const { store, sent } = scripted([written, answer(200, '[]', { 'x-raft-index': '3' })])
    await store.put('k', '')
    for (const stale of [true, true, false, true]) await store.get('k', { stale })
    t.strictSame(sent('x-raft-min-index'), ['0', '7', '7', '0', '3'])
  },
)

t.test('a redirect does not take the token from HTTPS to HTTP', async t => {
  const to = (origin: string): Reply => answer(307, '', { location: `${origin}/v1/kv/k` })
  const { store, urls } = scripted(
    [to('http://c'), to('https://d'), written],
    {},
    'https://a, https://b',
  )
  await store.put('k', '')
  t.strictSame(
    urls,
    ['a', 'b', 'd'].map(host => `https://${host}/v1/kv/k`),
  )
})

t.test('wrong arguments are refused before anything is sent', async t => {
  for (const endpoints of [
    '',
    [],
    'ftp://a',
    'a:port',
    'unix:/a',
    'http://user:pw@a',
    undefined as never,
  ]) {
    t.throws(() => connect(endpoints), /endpoint/)
  }
  t.throws(() => connect('a', { timeoutMs: Number.NaN }), /timeoutMs/)
  const { store, urls } = scripted([written])
  await t.rejects(store.delete('.', { recurse: true }), /no segment/)
  for (const key of ['../../shop', 'a/./b', 'a/..'])
    await t.rejects(store.put(key, ''), /no segment/)
  await t.rejects(store.get(undefined as never), /key must be a string/)
  await t.rejects(
    store.txn([{ verb: 'delete-tree', key: undefined as never }]),
    /key must be a string/,
  )
  await t.rejects(store.put('k', {} as never), /JSON.stringify/)
  await t.rejects(store.lock('k', { ttlMs: 15 }), /ttlMs/)
  t.strictSame(urls, [])
  await t.resolves(store.put('.env/.../a..%2F..', ''))
})

t.test('another web server is not taken for an empty store', async t => {
  await t.rejects(scripted([answer(404, '<html>')]).store.get('k'), { code: 'BAD_ANSWER' })
  const { store } = scripted([answer(200, '<html>')])
  await t.rejects(store.put('k', ''), { code: 'BAD_ANSWER' })
  await t.rejects(store.watch('').next(), { code: 'BAD_ANSWER' })
})

t.test(
  'a watch resumes behind its last whole event, and ends only if no node has the next one',
  async t => {
    const gone = stream('event: dropped\ndata: {"reason":"compacted"}\n\n')
    const { store, urls } = scripted([
      stream(change(5) + change(6).slice(0, -5)),
      answer(410),
      stream(change(6)),
      gone,
    ])
    const watch = store.watch('p', { since: 0 })
    t.strictSame([(await watch.next()).value?.index, (await watch.next()).value?.index], [5, 6])
    await t.rejects(watch.next(), { code: 'COMPACTED' })
    t.equal(urls.map(url => url.at(-1)).join(''), '055666')
  },
)

t.test('a watch leaves a node that is silent, or cut off from the leader', async t => {
  const idle = stream('id: 4\nevent: bookmark\ndata: {}\n\n'.repeat(2) + change(99))
  const { store, urls } = scripted([silent, idle, answer(503), stream(change(5))])
  const watch = store.watch('p', { silenceMs: 10 })
  t.equal((await watch.next()).value?.index, 5)
  await watch.return()
  t.strictSame(urls.slice(2), ['b/readyz', 'a/v1/watch?prefix=p&since=4'])
})

t.test('a lock that cannot be renewed is given up after one TTL', async t => {
  mock.timers.enable({ apis: ['setTimeout'] })
  const clock = mock.method(performance, 'now', () => 0)
  const { store, urls } = scripted([json({ ID: 's' }), written, silent], { attemptMs: 60_000 })
  const { signal, token } = await store.lock('k')
  mock.timers.tick(14_999)
  await nextTurn()
  const wasHeld = !signal.aborted
  mock.timers.tick(1)
  await nextTurn()
  mock.timers.reset()
  clock.mock.restore()
  t.strictSame([token, wasHeld, signal.reason.code], [7, true, 'LOCK_LOST'])
  t.strictSame(urls.slice(3), ['a/v1/session/renew/s', 'a/v1/session/destroy/s'])
})

t.test('the types refuse a body that cannot be sent, whatever a route declares', t => {
  interface Routes {
    'POST /text': { body: string }
    'POST /bytes': { body?: Uint8Array }
    'POST /object': { body: { size: number } }
    'POST /any': { body: unknown }
    'GET /text': { body: string }
    'GET /json': { json: number }
  }
  const call = scripted([written]).store.machine<Routes>('shop')
  type Accepts<Route extends keyof Routes, Input> =
    [Route, Input] extends Parameters<typeof call<Route>> ? true : false
  true satisfies Accepts<'POST /text', { body: string }>
  true satisfies Accepts<'POST /bytes', { body: Uint8Array }>
  true satisfies Accepts<'POST /bytes', object>
  true satisfies Accepts<'POST /any', { body: string }>
  false satisfies Accepts<'POST /any', { body: number }>
  false satisfies Accepts<'POST /object', { body: { size: number } }>
  false satisfies Accepts<'GET /text', { body: string }>
  false satisfies Accepts<'GET /json', { json: number }>
  return t.rejects(call('POST /any', { body: {} as never }), /a string or a Uint8Array/)
})

t.test("a state machine's routes have the types of its author", async t => {
  interface Routes {
    'PUT /items/:id': { params: { id: string }; json: { size: number }; reply: { count: number } }
  }
  type Accepts<Input> = ['PUT /items/:id', Input] extends Parameters<Machine<Routes>> ? true : false
  true satisfies Accepts<{ params: { id: string }; json: { size: number } }>
  false satisfies Accepts<{ params: { id: string }; json: { size: string } }>
  false satisfies Accepts<{ json: { size: number } }>
  const { store, urls } = scripted([json({ count: 1 })])
  const { count } = await store.machine<Routes>('shop')('PUT /items/:id', {
    params: { id: 'a/b' },
    json: { size: 2 },
  })
  t.strictSame([count satisfies number, urls], [1, ['a/fsm/shop/items/a%2Fb']])
})
