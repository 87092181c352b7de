// tier: rest

import { execFileSync } from 'node:child_process'
import { readFileSync, writeFileSync } from 'node:fs'
import type { NetConnectOpts } from 'node:net'
import { join } from 'node:path'
import { gunzipSync } from 'node:zlib'
import t from 'tap'
import { serve, WAYS } from '../../server/http/harness.ts'
import { type Answer, request } from '../../server/http/raw-client.ts'

const get = (where: NetConnectOpts, target: string, ...headers: string[]): Promise<Answer> =>
  request(where, `GET /v1/kv/${target}`, { headers })
const put = (
  where: NetConnectOpts,
  target: string,
  body: string | Buffer = '',
  ...headers: string[]
): Promise<Answer> => request(where, `PUT /v1/kv/${target}`, { body, headers })
const del = (where: NetConnectOpts, target: string, ...headers: string[]): Promise<Answer> =>
  request(where, `DELETE /v1/kv/${target}`, { headers })
const txn = (where: NetConnectOpts, operations: unknown): Promise<Answer> =>
  request(where, 'PUT /v1/txn', {
    body: typeof operations === 'string' ? operations : JSON.stringify(operations),
  })
const base64 = (text: string): string => Buffer.from(text).toString('base64')

for (const { way, ...how } of WAYS) {
  t.test(`${way}: a key is shown as by Consul`, async t => {
    const { tcp } = await serve(t, { ...how })
    const written = await put(tcp, 'a/b', 'one')
    t.strictSame([written.status, written.body], [200, 'true'])
    t.equal(written.headers.get('content-type'), 'application/json')
    const read = await get(tcp, 'a/b')
    t.equal(read.status, 200)
    t.equal(
      read.body,
      '[{"LockIndex":0,"Key":"a/b","Flags":0,"Value":"b25l","CreateIndex":1,"ModifyIndex":1}]',
    )
    t.equal(read.headers.get('x-consul-index'), '1')
    t.equal(read.headers.get('x-consul-knownleader'), 'true')
    t.equal(read.headers.get('x-consul-lastcontact'), '0')
    t.equal(read.headers.get('etag'), '"1"')
    const missing = await get(tcp, 'none')
    t.strictSame([missing.status, missing.body], [404, ''])
    t.equal(
      missing.headers.get('x-consul-index'),
      '1',
      'never 0, since clients would then poll without waiting',
    )
    t.equal((await put(tcp, 'empty')).body, 'true')
    t.match((await get(tcp, 'empty')).body, '"Value":null')
    t.equal((await request(tcp, 'HEAD /v1/kv/a/b')).status, 200)
  })

  t.test(`${way}: /key and /v1/kv show the same keys`, async t => {
    const { tcp } = await serve(t, { ...how })
    await request(tcp, 'POST /key', { body: '{"k":"text"}' })
    t.match((await get(tcp, 'k')).body, `"Value":"${base64('text')}"`)
    await put(tcp, 'k', Buffer.of(0x61, 0xff))
    t.equal((await request(tcp, 'GET /key/k')).status, 406, 'bytes that are not UTF-8')
    t.equal((await get(tcp, 'a%2Fb')).status, 404)
    await put(tcp, 'a%2Fb', 'written as a%2Fb, read as a/b')
    t.equal((await get(tcp, 'a/b')).status, 200)
    await request(tcp, 'DELETE /key/k')
    t.equal((await get(tcp, 'k')).status, 404)
  })

  t.test(`${way}: writing the same value again does not change the modify index`, async t => {
    const { tcp } = await serve(t, { ...how })
    await put(tcp, 'k', 'same')
    await put(tcp, 'k', 'same')
    t.match((await get(tcp, 'k')).body, '"ModifyIndex":1')
    await put(tcp, 'k?flags=7', 'same')
    t.match((await get(tcp, 'k')).body, '"Flags":7')
    t.match((await get(tcp, 'k')).body, '"ModifyIndex":3')
  })

  t.test(
    `${way}: a transaction takes effect completely or not at all, in one log entry`,
    async t => {
      const { tcp, node } = await serve(t, { ...how })
      const set = (Key: string, more: object = {}): object => ({
        KV: { Verb: 'set', Key, Value: base64(Key), ...more },
      })
      const good = await txn(tcp, [
        set('a', { Flags: 3 }),
        set('b'),
        { KV: { Verb: 'get', Key: 'a' } },
        { KV: { Verb: 'delete', Key: 'b' } },
        { KV: { Verb: 'check-not-exists', Key: 'b' } },
      ])
      t.equal(good.status, 200)
      t.equal(node.proposals, 1)
      const row = (Key: string, Value: string | null, Flags: number): object => ({
        KV: { LockIndex: 0, Key, Flags, Value, CreateIndex: 1, ModifyIndex: 1 },
      })
      t.strictSame(JSON.parse(good.body), {
        Results: [row('a', null, 3), row('b', null, 0), row('a', base64('a'), 3)],
        Errors: null,
      })
      const bad = await txn(tcp, [
        set('c'),
        { KV: { Verb: 'cas', Key: 'a', Index: 9, Value: '' } },
        { KV: { Verb: 'get', Key: 'none' } },
      ])
      t.equal(bad.status, 409)
      t.match(JSON.parse(bad.body), { Results: null, Errors: [{ OpIndex: 1 }, { OpIndex: 2 }] })
      t.equal((await get(tcp, 'c')).status, 404, 'operations before the failed one have no effect')
      const proposals = node.proposals
      const read = await txn(tcp, [{ KV: { Verb: 'get-tree', Key: '' } }])
      t.equal(node.proposals, proposals, 'a transaction that only reads needs no log entry')
      t.hasStrict(JSON.parse(read.body), { Results: [{ KV: { Key: 'a', Value: base64('a') } }] })
      t.equal(read.headers.get('x-consul-knownleader'), 'true')
    },
  )
}

// client-cases/kv.ts tests valid conditions.
t.test('malformed or contradictory conditions are refused', async t => {
  const { tcp, node } = await serve(t)
  for (const bad of ['-1', '9007199254740992', '1%20OR%201=1', '', '1.5', '0x1']) {
    t.equal((await put(tcp, `k?cas=${bad}`, 'x')).status, 400, bad)
  }
  t.equal((await put(tcp, 'k?cas=0&acquire=s', 'x')).status, 400)
  for (const bad of ['If-Match: 1', 'If-Match: "1" "2"', 'If-None-Match: "1', 'If-Match: *, "1"']) {
    t.equal((await put(tcp, 'k', 'x', bad)).status, 400, bad)
  }
  t.equal((await put(tcp, 'k?cas=0', 'x', 'If-None-Match: *')).status, 400)
  t.equal(node.proposals, 0)
})

t.test('ETags may be weak, in lists, or * (RFC 9110, 13.1)', async t => {
  const { tcp } = await serve(t)
  const write = async (header: string) => (await put(tcp, 'k', 'v', header)).status
  const statuses = [
    [await write('If-Match: *'), 412],
    [await write('If-None-Match: "7"'), 200],
    [await write('If-None-Match: "7", W/"1"'), 412],
    [await write('If-Match: *'), 200],
    [await write('If-Match: "9", W/"1"'), 200],
    [await write('If-Match: W/"1"'), 200],
    [await write('If-Match: "other"'), 412],
    [(await get(tcp, 'k', 'If-None-Match: "9", W/"1"')).status, 304],
    [(await get(tcp, 'k', 'If-None-Match: *')).status, 304],
    [(await get(tcp, 'k', 'If-Match: "2"')).status, 412],
    [(await get(tcp, 'k', 'If-Match: W/"1"')).status, 200],
    [(await del(tcp, 'k', 'If-Match: "8", "9"')).status, 412],
    [(await del(tcp, 'k', 'If-Match: "1", "9"')).status, 200],
    [(await del(tcp, 'k', 'If-Match: *')).status, 412],
  ]
  t.strictSame(
    statuses.map(([status]) => status),
    statuses.map(([, expected]) => expected),
  )
  await put(tcp, 'k', 'value')
  const { etag } = Object.fromEntries((await get(tcp, 'k')).headers)
  const same = await get(tcp, 'k', `If-None-Match: ${etag}`)
  t.strictSame([same.status, same.headers.get('content-length')], [304, undefined])
})

t.test('?keys, ?recurse and ?separator list keys and folders', async t => {
  const { tcp } = await serve(t)
  for (const key of ['a/b/c', 'a/b/d', 'a/e', 'az', 'b', '%FF', '%FF%FF']) await put(tcp, key, 'v')
  const names = async (target: string): Promise<unknown> =>
    JSON.parse((await get(tcp, target)).body)
  t.strictSame(await names('a/?keys'), ['a/b/c', 'a/b/d', 'a/e'])
  t.strictSame(await names('a/?keys&separator=/'), ['a/b/', 'a/e'])
  t.strictSame(await names('a?keys&separator=/'), ['a/', 'az'])
  t.strictSame(await names('?keys&separator=%2F'), ['a/', 'az', 'b', '\ufffd', '\ufffd\ufffd'])
  t.strictSame((await names('%FF?keys')) as unknown[], ['\ufffd', '\ufffd\ufffd'])
  const rows = JSON.parse((await get(tcp, 'a/b?recurse')).body) as { Key: string }[]
  t.strictSame(
    rows.map(row => row.Key),
    ['a/b/c', 'a/b/d'],
  )
  t.equal((await get(tcp, 'zz?keys')).status, 404)
  t.equal((await get(tcp, 'zz?recurse')).status, 404)
  t.equal((await del(tcp, 'a?recurse')).body, 'true')
  t.strictSame(await names('?keys'), ['b', '\ufffd', '\ufffd\ufffd'])
  t.equal((await del(tcp, '?recurse')).body, 'true')
  t.equal((await get(tcp, '?keys')).body, '[]', 'an empty store is an empty list, not 404')
  t.equal((await get(tcp, '?recurse')).status, 404)
})

t.test('the index of a prefix rises when a key below it is deleted', async t => {
  const { tcp } = await serve(t)
  const index = async (target: string): Promise<string | undefined> =>
    (await get(tcp, target)).headers.get('x-consul-index')
  await put(tcp, 'a/1', 'v')
  await put(tcp, 'a/2', 'v')
  await put(tcp, 'b', 'v')
  t.equal(await index('a/?recurse'), '2')
  await del(tcp, 'a/2')
  t.strictSame([await index('a/?recurse'), await index('a/?keys')], ['4', '4'])
  t.equal(await index('a/2'), '4')
  t.equal(await index('a/1'), '1', 'an existing key keeps its own index')
  await del(tcp, 'a/?recurse')
  t.strictSame([await index('a/?keys'), await index('a/1'), await index('a/9')], ['5', '5', '5'])
  t.equal(await index('b'), '3')
  t.equal(await index('c'), '1')
})

t.test('flags have 64 bits, in queries and in transactions', async t => {
  const { tcp } = await serve(t)
  await put(tcp, 'a?flags=18446744073709551615', 'v')
  t.match((await get(tcp, 'a')).body, '"Flags":18446744073709551615,')
  const body = `[{"KV":{"Verb":"set","Key":"\\"Flags\\":12345678901234567,","Flags":3304740253564472344}}]`
  const answer = await txn(tcp, body)
  t.match(answer.body, '"Flags":3304740253564472344,')
  t.match(answer.body, '"Key":"\\"Flags\\":12345678901234567,"')
  for (const flags of ['-1', '18446744073709551616', 'x', '1e3']) {
    t.equal((await put(tcp, `a?flags=${flags}`, 'v')).status, 400, flags)
  }
})

t.test('?raw returns the exact bytes with their Content-Type, safely for browsers', async t => {
  const { tcp } = await serve(t)
  const image = Buffer.of(0x89, 0x50, 0, 0xff)
  await put(tcp, 'i', image, 'Content-Type: image/png')
  const raw = await get(tcp, 'i?raw')
  t.ok(raw.raw.endsWith(image.toString('latin1')))
  t.equal(raw.headers.get('content-type'), 'image/png')
  t.equal(raw.headers.get('content-length'), '4')
  t.equal(raw.headers.get('x-content-type-options'), 'nosniff')
  t.equal(raw.headers.get('content-security-policy'), 'sandbox')
  await put(tcp, 'j', 'x', 'Content-Type: application/x-www-form-urlencoded')
  t.equal((await get(tcp, 'j?raw')).headers.get('content-type'), 'application/octet-stream')
})

t.test('only reads with ?stale or ?max_stale are answered without the leader', async t => {
  const { tcp, node } = await serve(t)
  await put(tcp, 'k', 'v')
  for (const [target, asks] of [
    ['k', 1],
    ['k?consistent', 1],
    ['k?stale', 0],
    ['k?max_stale=5s', 0],
  ] as const) {
    const before = node.confirmations
    t.equal((await get(tcp, target)).status, 200, target)
    t.equal(node.confirmations - before, asks, target)
  }
  node.leader = null
  node.stalenessMs = 4_200
  const refused = await get(tcp, 'k')
  t.strictSame([refused.status, refused.body], [500, 'No cluster leader'])
  t.equal((await get(tcp, 'k', 'X-Raft-Min-Index: 0')).status, 503)
  t.equal(refused.headers.get('content-type'), 'text/plain; charset=utf-8')
  const stale = await get(tcp, 'k?stale')
  t.equal(stale.headers.get('x-consul-knownleader'), 'false')
  t.equal(stale.headers.get('x-consul-lastcontact'), '4200')
  t.equal((await get(tcp, 'k?max_stale=5s')).status, 200)
  t.equal((await get(tcp, 'k?max_stale=4s')).status, 503)
  t.equal((await request(tcp, 'GET /key/k?max_stale=4s')).status, 503)
  t.equal((await request(tcp, 'GET /key/k?max_stale=soon')).status, 400)
  t.equal((await get(tcp, 'k?stale', 'X-Raft-Min-Index: 1')).status, 200)
  t.equal((await get(tcp, 'k?stale', 'X-Raft-Min-Index: 2')).status, 504)
  t.equal((await get(tcp, 'k?stale&consistent')).status, 400)
  t.equal((await get(tcp, 'k?max_stale=x')).status, 400)
})

t.test('failed writes are answered with one line of text, as by Consul', async t => {
  const { tcp, node } = await serve(t)
  const check = async (status: number, line: string): Promise<void> => {
    const own = 'Idempotency-Key: one'
    for (const answer of [await put(tcp, 'k', 'v', own), await del(tcp, 'k', own)]) {
      t.equal(answer.status, status)
      t.equal(answer.headers.get('content-type'), 'text/plain; charset=utf-8')
      t.equal(answer.headers.get('retry-after'), status === 503 ? '1' : undefined)
      t.notMatch(answer.body, /[{\n]/)
    }
    if (status === 421) return
    const answer = await put(tcp, 'k', 'v')
    t.match([answer.status, answer.body], [500, line], "Consul's clients repeat only after a 500")
    t.equal(answer.headers.get('retry-after'), undefined)
  }
  node.leader = 'node2'
  await check(421, '')
  t.equal((await put(tcp, 'k', 'v')).headers.get('x-raft-leader'), 'node2')
  node.leader = null
  await check(503, 'No cluster leader')
  node.leader = 'node0'
  node.overloaded = true
  await check(503, 'too many requests')
  node.overloaded = false
  node.cutOff = true
  await check(504, 'leadership lost while committing log')
})

t.test('malformed and unsupported requests are refused with one line of text', async t => {
  const { tcp, node } = await serve(t)
  const refused: [string, number][] = [
    ['GET /v1/kv/', 400],
    ['PUT /v1/kv/', 400],
    ['DELETE /v1/kv/', 400],
    ['PUT /v1/kv/a%00b', 400],
    ['PUT /v1/kv/a/../b', 400],
    ['PUT /v1/kv/a%2F..%2Fb', 400],
    ['GET /v1/%6bv/a', 404],
    [`PUT /v1/kv/${'k'.repeat(513)}`, 400],
    ['PUT /v1/kv/k?ttl=10', 400],
    ['PUT /v1/kv/k?ttl=999ms', 400],
    ['PUT /v1/kv/k?ttl=721h', 400],
    ['PUT /v1/kv/k?acquire=', 500],
    ['PUT /v1/kv/k?acquire=a%20b', 500],
    ['PUT /v1/kv/k?dc=dc2', 500],
    ['GET /v1/kv/k?dc=dc2', 500],
    ['PUT /v1/kv/k?ns=team', 400],
    ['GET /v1/session/list?partition=x', 400],
    ['PUT /v1/kv/k?acquire=a&release=b', 400],
    ['PUT /v1/kv/k?acquire=a&ttl=10s', 400],
    ['DELETE /v1/kv/k?recurse&cas=1', 400],
    ['GET /v1/kv/k?index=-1', 400],
    ['GET /v1/kv/k?index=9007199254740992', 400],
    ['GET /v1/kv/k?index=1&wait=soon', 400],
    ['POST /v1/kv/k', 405],
    ['GET /v1/txn', 405],
    ['PUT /v1/catalog/register', 501],
    ['GET /v1/health/service/web', 501],
    ['GET /v1/acl/tokens', 501],
  ]
  for (const [line, status] of refused) {
    const answer = await request(tcp, line)
    t.equal(answer.status, status, line)
    if (status !== 404) t.notMatch(answer.body, /[{\n]/, line)
  }
  t.equal((await request(tcp, 'GET /v1/nothing')).status, 404)
  for (const bytes of [512 * 1024 + 1, 1024 * 1024 + 1]) {
    const { status, body } = await put(tcp, 'k', Buffer.alloc(bytes))
    t.strictSame([status, body], [413, 'Value exceeds 524288 byte limit'])
  }
  t.equal((await put(tcp, 'k', 'x', 'Content-Encoding: gzip')).status, 415)
  for (const [name, feature] of [
    ['X-Consul-Namespace', 'Namespaces'],
    ['X-Consul-Partition', 'Partitions'],
  ]) {
    const { status, body } = await put(tcp, 'k', 'x', `${name}: team`)
    const words = `Invalid header: "${name}" - ${feature} are a Consul Enterprise feature`
    t.strictSame([status, body], [400, words])
  }
  t.equal(node.proposals, 0)
  t.equal((await request(tcp, 'POST /v1/kv/k')).headers.get('allow'), 'GET, HEAD, PUT, DELETE')
})

t.test('parameters as old and careless clients send them', async t => {
  const { tcp } = await serve(t)
  await put(tcp, 'a/b/c?dc=DC1&ns=', 'v')
  t.equal((await get(tcp, 'a/?keys&seperator=/')).body, '["a/b/"]')
  t.equal((await get(tcp, 'a/b/c?index=&wait=&dc=')).status, 200)
  t.equal((await get(tcp, 'a/b/c?wait=-1s')).status, 200)
  t.equal((await request(tcp, 'GET /v1/kv?keys')).body, '["a/b/c"]')
  t.match(await request(tcp, 'PUT /v1/kv', { body: 'v' }), { body: 'Missing key name' })
  const typed = { body: '[{"KV":{"Verb":"get","Key":"a/b/c"}}]', headers: ['Content-Type: text/x'] }
  t.equal((await request(tcp, 'PUT /v1/txn', typed)).status, 200, 'the type is not looked at')
})

t.test('/v1/status and /v1/agent/self describe the cluster and this node', async t => {
  const { tcp, node } = await serve(t)
  const json = async (path: string): Promise<unknown> =>
    JSON.parse((await request(tcp, `GET /v1/${path}`)).body)
  t.equal(await json('status/leader'), '127.0.0.1:8186')
  t.strictSame(await json('status/peers'), ['127.0.0.1:8186', '127.0.0.1:8286', '127.0.0.1:8386'])
  t.match(await json('agent/self'), { Config: { NodeName: 'node0' }, Member: { Name: 'node0' } })
  const Address = '127.0.0.1:8186'
  t.match(await json('operator/raft/configuration'), {
    Servers: [{ Address, Voter: true }, { Node: 'node1' }, { Node: 'node2' }],
  })
  t.match(await json('agent/members'), [
    { Name: 'node0', Addr: '127.0.0.1', Port: 8186 },
    { Name: 'node1' },
    { Name: 'node2' },
  ])
  t.match(await json('catalog/nodes'), [
    { Node: 'node0', Address: '127.0.0.1' },
    { Node: 'node1' },
    { Node: 'node2' },
  ])
  t.strictSame(await json('catalog/datacenters'), ['dc1'])
  const services = await request(tcp, 'GET /v1/catalog/services')
  const index = services.headers.get('x-consul-index')
  const begun = performance.now()
  await request(tcp, `GET /v1/catalog/services?index=${index}&wait=50ms`)
  t.ok(performance.now() - begun >= 49, 'a client that watches the services does not ask at once')
  node.leader = null
  t.equal(await json('status/leader'), '')
})

t.test('a snapshot is an archive that Consul can restore', async t => {
  const { tcp } = await serve(t)
  await put(tcp, 'a/b?flags=7', 'value')
  await put(tcp, 'long', 'x'.repeat(70_000))
  const { status, raw } = await request(tcp, 'GET /v1/snapshot')
  t.equal(status, 200)
  const archive = gunzipSync(Buffer.from(raw.slice(raw.indexOf('\r\n\r\n') + 4), 'latin1'))
  writeFileSync(join(t.testdir(), 'snapshot.tar'), archive)
  const directory = t.testdirName
  execFileSync('tar', ['-xf', 'snapshot.tar'], { cwd: directory })
  execFileSync('sha256sum', ['--check', '--quiet', 'SHA256SUMS'], { cwd: directory })
  const state = readFileSync(join(directory, 'state.bin'), 'latin1')
  t.match(state, '\xa3Key\xa3a/b\xa5Flags\xcf\0\0\0\0\0\0\0\x07\xa5Value\xa5value')
  t.match(state, '\xdb\0\x01\x11\x70xxx')
  t.match(JSON.parse(readFileSync(join(directory, 'meta.json'), 'utf8')), { Index: 2, Version: 1 })
})
