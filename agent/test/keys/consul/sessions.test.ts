import type { NetConnectOpts } from 'node:net'
import t from 'tap'
import { serve, WAYS } from '../../server/http/harness.ts'
import { type Answer, request } from '../../server/http/raw-client.ts'

const UUID = /^[0-9a-f]{8}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{12}$/

const put = (where: NetConnectOpts, target: string, body = '', ...headers: string[]) =>
  request(where, `PUT /v1/${target}`, { body, headers })
const get = (where: NetConnectOpts, target: string): Promise<Answer> =>
  request(where, `GET /v1/${target}`)
const json = async (answer: Promise<Answer>): Promise<unknown> => JSON.parse((await answer).body)

async function create(where: NetConnectOpts, body: object = {}): Promise<string> {
  const answer = await put(where, 'session/create', JSON.stringify(body))
  return (JSON.parse(answer.body) as { ID: string }).ID
}

for (const { way, ...how } of WAYS) {
  t.test(`${way}: a session can be created, read, renewed and destroyed`, async t => {
    const { tcp } = await serve(t, { ...how })
    const id = await create(tcp, { Name: 'mine', TTL: '1m30s', LockDelay: '5s' })
    t.match(id, UUID)
    const shown = {
      ID: id,
      Name: 'mine',
      Node: 'node0',
      LockDelay: 5e9,
      Behavior: 'release',
      TTL: '90s',
      NodeChecks: [],
      ServiceChecks: null,
      CreateIndex: 1,
      ModifyIndex: 1,
    }
    t.strictSame(await json(get(tcp, `session/info/${id}`)), [shown])
    t.strictSame(await json(get(tcp, 'session/list')), [shown])
    t.strictSame(await json(get(tcp, 'session/node/node0')), [shown])
    t.strictSame(await json(get(tcp, 'session/node/node1')), [])
    t.strictSame(await json(put(tcp, `session/renew/${id}`)), [shown])
    t.equal((await get(tcp, 'session/list')).headers.get('x-consul-index'), '1')
    t.equal((await put(tcp, `session/destroy/${id}`)).body, 'true')
    t.equal((await put(tcp, `session/destroy/${id}`)).body, 'true')
    t.strictSame(await json(get(tcp, `session/info/${id}`)), [])
    const gone = await put(tcp, `session/renew/${id}`)
    t.strictSame([gone.status, gone.body], [404, `Session id '${id}' not found`])
    t.equal((await get(tcp, 'session/list')).headers.get('x-consul-index'), '3')
  })

  t.test(`${way}: a lock has one holder, and LockIndex rises with each new one`, async t => {
    const { tcp } = await serve(t, { ...how })
    const first = await create(tcp, { LockDelay: 0 })
    const second = await create(tcp)
    const row = async (): Promise<Record<string, unknown>> =>
      ((await json(get(tcp, 'kv/lock'))) as Record<string, unknown>[])[0] ?? {}
    t.equal((await put(tcp, `kv/lock?acquire=${first}`, 'a')).body, 'true')
    t.match(await row(), { LockIndex: 1, Session: first, ModifyIndex: 3, Value: 'YQ==' })
    t.equal((await put(tcp, `kv/lock?acquire=${second}`, 'b')).body, 'false')
    t.equal((await put(tcp, `kv/lock?acquire=${first}`, 'again')).body, 'true')
    t.match(await row(), { LockIndex: 1, ModifyIndex: 5 })
    t.equal((await put(tcp, 'kv/lock', 'a lock does not prevent writes')).body, 'true')
    t.match(await row(), { Session: first })
    t.equal((await put(tcp, `kv/lock?release=${second}`)).body, 'false')
    t.equal((await put(tcp, `kv/lock?release=${first}`, 'c')).body, 'true')
    t.notOk('Session' in (await row()))
    const taken = await put(tcp, `kv/lock?acquire=${second}`, 'd')
    t.equal(taken.headers.get('etag'), '"9"', 'the fencing token')
    t.match(await row(), { LockIndex: 2, Session: second, ModifyIndex: 9 })
    const nobody = await put(tcp, 'kv/lock?acquire=nobody', 'e')
    t.strictSame([nobody.status, nobody.body], [500, 'invalid session "nobody"'])
    t.match(await row(), { ModifyIndex: 9 })
  })
}

t.test(
  'when a session ends, its keys are released or deleted, and closed for the lock delay',
  async t => {
    const { tcp } = await serve(t)
    const keeps = await create(tcp)
    const deletes = await create(tcp, { Behavior: 'delete', LockDelay: 1_000_000_000 })
    const other = await create(tcp, { LockDelay: '0s' })
    await put(tcp, `kv/a?acquire=${keeps}`, 'v')
    await put(tcp, `kv/b?acquire=${deletes}`, 'v')
    await put(tcp, `session/destroy/${keeps}`)
    await put(tcp, `session/destroy/${deletes}`)
    t.match((await get(tcp, 'kv/a')).body, '"Value":"dg=="')
    t.notMatch((await get(tcp, 'kv/a')).body, 'Session')
    t.equal((await get(tcp, 'kv/b')).status, 404)
    for (const key of ['a', 'b']) {
      t.equal(
        (await put(tcp, `kv/${key}?acquire=${other}`, 'v')).body,
        'false',
        'the lock delay is not over',
      )
    }
    t.equal((await put(tcp, `kv/c?acquire=${other}`, 'v')).body, 'true')
    await put(tcp, `kv/c?release=${other}`)
    t.equal(
      (await put(tcp, `kv/c?acquire=${other}`, 'v')).body,
      'true',
      'a released lock can be acquired at once',
    )
  },
)

t.test('transactions can lock, check and unlock keys', async t => {
  const { tcp } = await serve(t)
  const Session = await create(tcp)
  const other = await create(tcp)
  const txn = async (...steps: object[]): Promise<[number, unknown]> => {
    const body = JSON.stringify(steps.map(step => ({ KV: { Key: 'l', ...step } })))
    const answer = await put(tcp, 'txn', body)
    return [answer.status, JSON.parse(answer.body)]
  }
  const [locked, first] = await txn({ Verb: 'lock', Session }, { Verb: 'check-session', Session })
  t.equal(locked, 200)
  t.match(first, { Results: [{ KV: { Session, LockIndex: 1 } }, { KV: { Session } }] })
  t.match(await txn({ Verb: 'check-session', Session: other }), [409, { Errors: [{ OpIndex: 0 }] }])
  t.match(await txn({ Verb: 'lock', Session: other }), [409, { Errors: [{ OpIndex: 0 }] }])
  t.match(await txn({ Verb: 'lock', Session: 'none' }), [409, { Errors: [{ What: /session/ }] }])
  t.match(await txn({ Verb: 'unlock', Session: other }), [409, { Errors: [{ OpIndex: 0 }] }])
  t.match(await txn({ Verb: 'unlock', Session }), [
    200,
    { Results: [{ KV: { Key: /^l$/, Session: undefined } }] },
  ])
})

t.test('malformed sessions are refused; valid variants of the fields are accepted', async t => {
  const { tcp, node } = await serve(t)
  const refused: unknown[] = [
    ...[[], 'x', 7, { TTL: 10 }],
    ...[{ Behavior: 7 }, { LockDelay: -1 }, { LockDelay: 'soon' }, { LockDelay: [] }],
    ...[{ Name: 7 }, { Name: 'n'.repeat(256) }, { Name: '\ud800' }, { Node: {} }],
    ...[{ NodeChecks: ['disk'] }, { ServiceChecks: [{ ID: 'web' }] }],
  ]
  for (const body of refused) {
    const text = JSON.stringify(body)
    t.equal((await put(tcp, 'session/create', text)).status, 400, text)
  }
  t.equal((await put(tcp, 'session/create', '{')).status, 400)
  for (const [name, meant] of Object.entries({
    TLL: 'TTL',
    behaviour: 'Behavior',
    Lock_Delay: 'LockDelay',
    Nane: 'Name',
  })) {
    const { status, body } = await put(tcp, 'session/create', `{"${name}":"10s"}`)
    const line = `Request decode failed: unknown field "${name.toLowerCase()}"; did you mean ${meant}?`
    t.strictSame([status, body], [400, line])
  }
  for (const [body, line] of [
    [{ TTL: '9s' }, "Invalid Session TTL '9000000000', must be between [10s=24h0m0s]"],
    [{ TTL: '-10s' }, "Invalid Session TTL '-10000000000', must be between [10s=24h0m0s]"],
    [{ TTL: '10' }, "Session TTL '10' invalid: it must be a duration such as 15s"],
    [{ TTL: '1\ns' }, "Session TTL '1\\ns' invalid: it must be a duration such as 15s"],
    [{ Behavior: 'foo' }, "Invalid Behavior setting 'foo'"],
    [{ ttl: '24h1s' }, "Invalid Session TTL '86401000000000', must be between [10s=24h0m0s]"],
  ] as const) {
    const answer = await put(tcp, 'session/create', JSON.stringify(body))
    t.strictSame([answer.status, answer.body], [500, line])
  }
  for (const target of ['session/renew/', 'session/destroy/', 'session/renew/a%20b']) {
    t.equal((await put(tcp, target)).status, 400, target)
  }
  t.equal((await get(tcp, 'session/info/')).status, 400)
  t.match(await get(tcp, 'session/node/'), { status: 400, body: 'Missing node name' })
  t.equal((await get(tcp, 'session/create')).status, 405)
  t.equal(node.proposals, 0)
  const shown = async (body: object): Promise<unknown> =>
    ((await json(get(tcp, `session/info/${await create(tcp, body)}`))) as unknown[])[0]
  t.match(await shown({ LockDelay: 5 }), { LockDelay: 5e9 })
  t.match(await shown({ lockdelay: 2e9, ttl: '24h' }), { LockDelay: 2e9, TTL: '86400s' })
  t.match(await shown({ LockDelay: '10m' }), { LockDelay: 60e9 })
  t.match(await shown({ LockDelay: '0.001s' }), { LockDelay: 0 })
  t.match(await shown({ NodeChecks: ['serfHealth'], Node: 'NODE1', Name: 'é' }), { Node: 'node1' })
  t.match(await shown({ TTL: '12.500000000000001s' }), { TTL: '12.5s' })
  t.match(await shown({ ID: 'x', Namespace: 'x', CreateIndex: 1, Notes: 'x' }), { Name: '' })
  t.match(await shown({ TTL: '+15s' }), { TTL: '15s' })
  t.match(await shown({ TTL: '', Behavior: '' }), { TTL: '', Behavior: 'release' })
})

t.test('the Node of a session need not be a member', async t => {
  const { tcp } = await serve(t)
  const id = await create(tcp, { Node: 'Web-1', Namespace: 'default', Partition: 'default' })
  for (const target of [`info/${id}`, 'node/Web-1', 'node/web-1']) {
    t.match(await json(get(tcp, `session/${target}`)), [{ ID: id, Node: 'Web-1' }], target)
  }
  t.equal((await put(tcp, `kv/lock?acquire=${id}`)).body, 'true')
})

t.test('repeating a request with its Idempotency-Key creates no second session', async t => {
  const { tcp } = await serve(t)
  const again = () => put(tcp, 'session/create', '{"Name":"once"}', 'Idempotency-Key: r7')
  const first = await again()
  const second = await again()
  t.equal(first.body, second.body)
  t.match((JSON.parse(first.body) as { ID: string }).ID, UUID)
  t.equal(((await json(get(tcp, 'session/list'))) as unknown[]).length, 1)
})
