/** What a handler gets from a call without arguments, and from the flag `?stale`. */
import { Hono } from 'hono'
import t from 'tap'
import { z } from 'zod'
import { defineMachine } from '../../../src/sdk/machine/author.ts'
import { decode } from '../../../src/sdk/machine/cbor/decode.ts'
import { encodeCall } from '../../../src/sdk/machine/operations.ts'

/** As text, because a compiler would drop the comments. */
const compile = source => new Function('same', `return ${source}`)(value => value)
const KINDS = { memory: { state: () => ({}) }, database: { migrations: [] } }

const WITH_DEFAULT = [
  '(s, n = 7) => n',
  '(s,n=7,)=>n',
  '(s, größe = 7) => größe',
  '(s, { n } = { n: 7 }) => n',
  '(s, [n] = [7]) => n',
  '(s, { a = same(3), b } = { b: 4 }, context) => a + b',
  '(s, { ...rest } = { n: 7 }) => rest.n',
  '({ a = same(")") }, n = (3 + 4)) => n',
  '({ a = /[)=]/ }, n = () => 7) => n()',
  '(s /* (a = b) */, n /* ... */ = 7) => n',
  '(s, // (a = b)\r\n n = 7) => n',
  '(s, n = 7, ...rest) => n',
  'function (s, { n } = { n: 7 }) { return n }',
  'function named /* ( */ (s, n = 7) { return n }',
  '{ add(s, { n } = { n: 7 }) { return n } }.add',
  '{ [same("a-b")](s, n = 7) { return n } }["a-b"]',
  'new (class { #n = 7; add = (s, n = this.#n) => n })().add',
  '(s, args = undefined) => ((s, n = 7) => n)(s, args)',
]
const WITHOUT_DEFAULT = [
  '(s, args) => args',
  '(s, args, context = null) => args',
  '(s, { n = 7, ...rest }) => rest',
  '(...all) => all[1]',
  '(s, ...rest) => ((s, args = 7) => args)(s, ...rest)',
  '({ a, b = 7 }, ...rest) => rest[0]',
  '(s /* , n = 7 */, ...rest) => rest[0]',
  '(s // , n = 7\n, ...rest) => rest[0]',
  'function (s) { const a = 1, b = 2; return arguments[1] }',
  '((s, args) => args).bind(null)',
  '((...all) => all[1]).bind(null)',
  '((s, ...rest) => rest[0]).bind(null)',
  'new Proxy((s, ...rest) => rest[0], {})',
  '((s, args = 7) => args).bind(null)',
]

for (const [kind, fields] of Object.entries(KINDS))
  t.test(`${kind}: a call without arguments gets the default value, or else {}`, async t => {
    for (const source of [...WITH_DEFAULT, ...WITHOUT_DEFAULT]) {
      const handlers = { commands: { write: compile(source) }, queries: { read: compile(source) } }
      const call = defineMachine({ name: 'a', ...fields, ...handlers }).test()
      const routes = ['POST /write', 'GET /read', 'POST /read/query']
      const expected = Array(3).fill(WITH_DEFAULT.includes(source) ? 7 : {})
      t.strictSame(await Promise.all(routes.map(route => call(route))), expected, source)
    }
  })

t.test('so do samples, timers, actions and inner calls', async t => {
  const seen = []
  const call = defineMachine({
    name: 'a',
    migrations: [],
    commands: {
      note: (_, { n } = { n: 7 }) => seen.push(n),
      start: (_, [name, args], { after }) => after(0, name, args),
    },
    actions: {
      arrow: async ({ n } = { n: 7 }) => seen.push(n),
      async method(n = 7) {
        seen.push(n)
      },
      plain: args => seen.push(args),
      wrapper: (...all) => seen.push(all[0]),
      inner: (_, { commands }) => commands.note(),
    },
    routes: ({ commands }) => new Hono().post('/own', async c => c.json(await commands.note(c))),
    samples: [['note']],
  }).test()
  await call('POST /own')
  t.strictSame(seen.splice(0), [7, 7])
  for (const [json, expected] of [
    [['note'], 7],
    [['note', {}], undefined],
    [['arrow'], 7],
    [['method'], 7],
    [['method', null], null],
    [['plain'], {}],
    [['wrapper'], {}],
    [['inner'], 7],
  ]) {
    await call('POST /start', { json })
    await call.advance(1)
    t.strictSame(seen.splice(0), [expected], JSON.stringify(json))
  }
})

t.test('a stored call keeps its arguments, and an idempotency key its input', async t => {
  const add = (_, { n } = { n: 7 }) => n
  const machine = defineMachine({ name: 'a', ...KINDS.memory, commands: { add } })
  t.equal(JSON.parse(Buffer.from(machine.apply(encodeCall('add', {}), {}))), null)
  const proposed = []
  const propose = async (_, ...calls) => Uint8Array.of(proposed.push(...calls.map(decode)))
  await machine.routes({ propose }).fetch(new Request('http://localhost/add', { method: 'POST' }))
  t.strictSame(proposed, [{ add: undefined }, { add: {} }])
})

t.test('only a query in memory without a schema gets the flag ?stale', async t => {
  const echo = (_, args) => args
  const handlers = {
    schemas: { checked: z.looseObject({}) },
    commands: {},
    queries: {
      plain: echo,
      checked: echo,
      optional: (_, args = {}) => args,
      top: (_, args = { limit: 3 }) => args,
    },
  }
  for (const [kind, name, query, expected] of [
    ['memory', 'plain', { stale: true }, { stale: '' }],
    ['memory', 'plain', { stale: '', a: 1, consistent: true }, { stale: '', a: '1' }],
    ['memory', 'optional', { stale: true }, { stale: '' }],
    ['memory', 'top', { stale: true }, { limit: 3 }],
    ['memory', 'top', { stale: true, limit: 1 }, { stale: '', limit: '1' }],
    ['memory', 'checked', { stale: true }, {}],
    ['database', 'plain', { stale: true }, {}],
    ['database', 'plain', { stale: 'only' }, { stale: 'only' }],
  ]) {
    const call = defineMachine({ name: 'a', ...KINDS[kind], ...handlers }).test()
    t.strictSame(await call(`GET /${name}`, { query }), expected, `${kind} ${name}`)
  }
})
