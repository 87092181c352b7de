import type { NetConnectOpts } from 'node:net'
import t from 'tap'
import { serve } from '../../server/http/harness.ts'
import { type Answer, request } from '../../server/http/raw-client.ts'

const txn = (where: NetConnectOpts, operations: unknown): Promise<Answer> =>
  request(where, 'PUT /v1/txn', {
    body: typeof operations === 'string' ? operations : JSON.stringify(operations),
  })
const base64 = (text: string): string => Buffer.from(text).toString('base64')

t.test('get-or-empty of a missing key has a result, between those of other operations', async t => {
  const { tcp } = await serve(t)
  for (const key of ['a/1', 'a/2', 'b']) {
    await request(tcp, `PUT /v1/kv/${key}`, { body: key })
  }
  const results = async (...operations: [string, string][]): Promise<unknown[]> => {
    const body = operations.map(([Verb, Key]) => ({ KV: { Verb, Key, Value: base64('new') } }))
    const { Results } = JSON.parse((await txn(tcp, body)).body) as {
      Results: { KV: { Key: string; Value: string | null } }[]
    }
    return Results.map(({ KV }) => `${KV.Key}=${KV.Value === null ? '' : atob(KV.Value)}`)
  }
  t.strictSame(await results(['get-or-empty', 'no'], ['get', 'b'], ['get-or-empty', 'b']), [
    'no=',
    'b=b',
    'b=b',
  ])
  t.strictSame(
    await results(
      ...([
        ['get-tree', 'a/'],
        ['get-or-empty', 'a/1'],
        ['get-or-empty', 'a/3'],
        ['set', 'a/3'],
        ['get-or-empty', 'a/3'],
        ['delete', 'a/2'],
        ['get-or-empty', 'a/2'],
        ['get-tree', 'none/'],
        ['get-or-empty', 'none/1'],
        ['get-tree', 'a/'],
      ] as [string, string][]),
    ),
    [
      'a/1=a/1',
      'a/2=a/2',
      'a/1=a/1',
      'a/3=',
      'a/3=',
      'a/3=new',
      'a/2=',
      'none/1=',
      'a/1=a/1',
      'a/3=new',
    ],
  )
})

t.test('malformed transactions are refused', async t => {
  const { tcp, node } = await serve(t)
  const kv = (more: object): unknown => [{ KV: { Verb: 'set', Key: 'k', ...more } }]
  const bodies: [unknown, number][] = [
    ['', 400],
    ['{}', 400],
    ['[1]', 400],
    ['[{}]', 400],
    ['[{"KV":{}}]', 400],
    ['[{"KV":{"Verb":"set","Key":"k"},"Node":{"Verb":"get"}}]', 400],
    ['[{"Node":{"Verb":"get"}}]', 501],
    ['[{"__proto__":{"Verb":"set","Key":"k"}}]', 400],
    [`[${'['.repeat(50_000)}`, 400],
    [kv({ Verb: 'constructor' }), 400],
    [kv({ Key: '' }), 400],
    [kv({ Key: 'a/../b' }), 400],
    [kv({ Key: '\u0000' }), 400],
    [kv({ Key: '\ud800' }), 400],
    [kv({ Value: 'no base64!' }), 400],
    [kv({ Value: 7 }), 400],
    [kv({ Vaule: 'MQ==' }), 400],
    [kv({ Flags: -1 }), 400],
    [kv({ Flags: 1.5 }), 400],
    [kv({ Index: 2 ** 53 }), 400],
    [kv({ Session: 'a b' }), 400],
    [Array.from({ length: 129 }, () => ({ KV: { Verb: 'set', Key: 'k' } })), 413],
  ]
  for (const [body, status] of bodies) {
    const answer = await txn(tcp, body)
    t.equal(answer.status, status, JSON.stringify(body).slice(0, 60))
    t.notMatch(answer.body, /[{\n]/)
  }
  t.equal(node.proposals, 0)
  const none = await txn(tcp, [])
  t.strictSame([none.status, none.body], [200, '{"Results":[],"Errors":null}'])
  const most = Array.from({ length: 128 }, (_, at) => ({ kv: { verb: 'set', key: `k${at}` } }))
  t.equal(
    (await txn(tcp, most)).status,
    200,
    '128 operations are allowed, and field names in any case',
  )
})
