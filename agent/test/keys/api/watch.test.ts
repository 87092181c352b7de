// tier: rest

import { setTimeout as pause } from 'node:timers/promises'
import t, { type Test } from 'tap'
import { until } from '../../../../scripts/lib/until.ts'
import { encodeCommand } from '../../../src/store/api/kv/command.ts'
import { type Harness, serve } from '../../server/http/harness.ts'
import { request } from '../../server/http/raw-client.ts'
import { EventStream } from './event-stream.ts'

t.setTimeout(120_000)

/** Starts a watch that ends with the test. */
function watch(t: Test, { tcp }: Harness, path = '', headers = {}): EventStream {
  const stream = new EventStream(tcp, `/v1/watch${path}`, headers)
  t.teardown(() => stream.close())
  return stream
}

const put = (harness: Harness, target: string, body = 'v') =>
  request(harness.tcp, `PUT /v1/kv/${target}`, { body })

const set = (key: string, value: string) => ({
  op: 'set',
  key,
  value: Buffer.from(value).toString('base64'),
  flags: 0,
})

t.test('each log entry that changes a key below the prefix causes one event', async t => {
  const harness = await serve(t)
  await put(harness, 'a/0')
  const stream = watch(t, harness, '?prefix=a/')
  await until('it begins', () => stream.events.length > 0)
  t.strictSame(stream.events[0], { id: '1', event: 'bookmark', data: '{"index":1}' })
  await put(harness, 'a/1?flags=7', 'one')
  await put(harness, 'b/1')
  await put(harness, 'a/1?cas=99', 'refused')
  await put(harness, 'a/1?flags=7', 'one')
  const body = '{"a/2":"two","b/2":"two","a/3":"three"}'
  await request(harness.tcp, 'POST /key', { body })
  await request(harness.tcp, 'DELETE /v1/kv/?recurse')
  await until('all came', () => stream.changes.length === 3)
  const gone = (key: string) => ({ op: 'delete', key })
  t.strictSame(stream.changes, [
    { index: 2, changes: [{ ...set('a/1', 'one'), flags: 7 }] },
    { index: 6, changes: [set('a/2', 'two'), set('a/3', 'three')] },
    { index: 7, changes: [gone('a/0'), gone('a/1'), gone('a/2'), gone('a/3')] },
  ])
  t.equal(stream.lastId, '7')
})

t.test('a watch resumes exactly behind the index in since or Last-Event-ID', async t => {
  const harness = await serve(t)
  for (let n = 1; n <= 20; n++) await put(harness, `k${n}`)
  const indexes = async (path: string, headers = {}): Promise<number[]> => {
    const stream = watch(t, harness, path, headers)
    await until('it has the last entry', () => Number(stream.lastId) >= 20)
    // Gives a surplus event time to arrive.
    await pause(20)
    return stream.changes.map(({ index }) => index)
  }
  t.strictSame(
    await indexes('?since=0'),
    Array.from({ length: 20 }, (_, at) => at + 1),
  )
  t.strictSame(await indexes('?since=17'), [18, 19, 20])
  t.strictSame(
    await indexes('?since=3', { 'Last-Event-ID': '19' }),
    [20],
    'the header has priority',
  )
  t.strictSame(await indexes('?since=0&prefix=k2'), [2, 20])
  t.strictSame(
    await indexes('?since=50'),
    [],
    'the client has seen more than this node has applied',
  )
})

t.test('discarded changes are 410, a malformed index 400, another method 405', async t => {
  const harness = await serve(t)
  const { machine } = harness.node
  machine.changes.reset(100)
  const status = async (line: string, ...headers: string[]): Promise<number> =>
    (await request(harness.tcp, line, { headers })).status
  t.equal(await status('GET /v1/watch?since=99'), 410)
  t.equal(await status('GET /v1/watch', 'Last-Event-ID: 7'), 410)
  t.equal(await status('HEAD /v1/watch?since=100'), 200)
  for (const bad of ['9007199254740992', '-1', '1e3', 'x', '']) {
    t.equal(await status(`GET /v1/watch?since=${bad}`), 400, bad)
  }
  t.equal(await status('GET /v1/watch?prefix=a/../b'), 400)
  t.equal(await status('PUT /v1/watch'), 405)
})

t.test('prefixes are bytes, and keys that are not UTF-8 are also sent as base64', async t => {
  const harness = await serve(t)
  const stream = watch(t, harness, '?prefix=%FF')
  await until('it begins', () => stream.events.length > 0)
  await put(harness, '%FE', 'x')
  await put(harness, '%FF%FE', 'x')
  await until('it came', () => stream.changes.length === 1)
  t.match(stream.changes[0], { index: 2, changes: [{ keyBase64: '//4=', value: 'eA==' }] })
})

t.test('a client that reads too slowly delays nobody, and is dropped with the reason', async t => {
  const harness = await serve(t)
  const { node } = harness
  const slow = watch(t, harness)
  const fast = watch(t, harness)
  await until('both begin', () => slow.events.length > 0 && fast.events.length > 0)
  slow.pause()
  const value = Buffer.alloc(256 * 1024, 'v')
  for (let n = 0; n < 200; n++) {
    const pairs = [{ key: Buffer.from(`k${n}`), value }]
    await node.propose(encodeCommand({ kind: 'set', pairs }))
    if (n % 10 === 0) await until('the fast client has it', () => fast.changes.length === n + 1)
  }
  await until('the fast client has all changes', () => fast.changes.length === 200)
  t.strictSame(
    fast.changes.map(({ index }) => index),
    Array.from({ length: 200 }, (_, at) => at + 1),
  )
  slow.resume()
  await until('the slow client is dropped', () => slow.ended)
  t.strictSame(slow.events.at(-1), { id: '', event: 'dropped', data: '{"reason":"compacted"}' })
  const seen = slow.changes.map(({ index }) => index)
  t.strictSame(
    seen,
    seen.map((_, at) => at + 1),
    'no change is missing before the last one received',
  )
  t.equal(slow.lastId, String(seen.length))
})

t.test('watches are limited in number, and end with the reason when the server closes', async t => {
  const harness = await serve(t, { limits: { watchersMax: 2 } })
  const streams = [watch(t, harness), watch(t, harness, '?prefix=x')]
  await until('they begin', () => streams.every(stream => stream.events.length > 0))
  t.equal((await request(harness.tcp, 'GET /v1/watch')).status, 429, 'attack 41')
  const headers = ['Accept: text/event-stream', 'Cache-Control: no-cache']
  const browser = await request(harness.tcp, 'GET /v1/watch', { headers })
  t.equal(browser.status, 200, 'a browser connects again only after a stream')
  t.match(browser.body, 'retry: 2000')
  streams[1]?.close()
  await until(
    'the closed watch no longer counts',
    () => harness.node.machine.changes.listenerCount === 1,
  )
  const closing = harness.http.close()
  await until('it ends', () => streams[0]?.ended === true)
  t.match(streams[0]?.events.at(-1), { event: 'dropped', data: '{"reason":"closing"}' })
  await closing
  t.equal(harness.node.machine.changes.listenerCount, 0)
})

t.test(
  'after a snapshot, watches continue if its changes are known, and are dropped otherwise',
  async t => {
    const harness = await serve(t)
    const { changes } = harness.node.machine
    const stream = watch(t, harness)
    const other = watch(t, harness, '?prefix=zz')
    await until('they begin', () => stream.events.length > 0 && other.events.length > 0)
    const key = Buffer.from('k')
    const entry = {
      index: 40,
      changes: [{ key, value: key, flags: 0n, row: null }],
      sessionsChanged: false,
      lifetimes: [],
    }
    changes.reset(50, { since: 0, entries: [entry] })
    await until('it came', () => stream.changes.length === 1)
    t.match(stream.changes, [{ index: 40 }])
    t.notOk(other.ended)
    changes.reset(99)
    await until('both end', () => stream.ended && other.ended)
    t.match(stream.events.at(-1), { data: '{"reason":"compacted"}' })
  },
)

t.test('1,000 idle watches do not slow down writes measurably', async t => {
  const harness = await serve(t)
  const { node } = harness
  const write = async (n: number): Promise<void> => {
    const pairs = [{ key: Buffer.from(`busy/${n}`), value: Buffer.from('v') }]
    await node.propose(encodeCommand({ kind: 'set', pairs }))
  }
  const cost = async (): Promise<number> => {
    const rounds: number[] = []
    for (let round = 0; round < 9; round++) {
      const began = performance.now()
      for (let n = 0; n < 500; n++) await write(n)
      rounds.push(((performance.now() - began) * 1000) / 500)
    }
    return Math.min(...rounds) // other processes may have slowed down some rounds
  }
  await cost()
  const alone = await cost()
  const streams: EventStream[] = []
  while (streams.length < 1_000) {
    // In steps, since the listener's queue of new connections is limited.
    for (let n = 0; n < 200; n++) streams.push(watch(t, harness, `?prefix=idle/${streams.length}/`))
    await until('all begin', () => streams.every(stream => stream.events.length > 0))
  }
  const watched = await cost()
  t.comment(`µs a write: alone ${alone.toFixed(1)}, with 1,000 idle watchers ${watched.toFixed(1)}`)
  t.ok(watched < alone * 2 + 20, 'a write does not visit each watch')
  t.ok(streams.every(stream => stream.changes.length === 0))
})
