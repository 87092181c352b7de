/** The routes of the short form, and what they send. */
import { randomUUID } from 'node:crypto'
import t from 'tap'
import { z } from 'zod'
import { problemReply } from '../../../src/platform/http/reply.ts'
import { defineMachine } from '../../../src/sdk/machine/author.ts'
import type { MachineHost } from '../../../src/sdk/machine/contract/api.ts'
import { applyOrReject } from '../../../src/sdk/machine/contract/commands.ts'
import { encodeResult } from '../../../src/sdk/machine/result.ts'

const machine = defineMachine({
  name: 'echo',
  state: () => ({}),
  schemas: {
    checked: z.object({ items: z.array(z.object({ size: z.number() })) }),
    stamped: z.object({ id: z.string().default(randomUUID), at: z.coerce.date() }),
    later: z.object({ a: z.string().refine(async a => a === 'yes', 'must be yes') }),
    page: z.strictObject({ size: z.coerce.number().max(9) }),
  },
  commands: {
    echo: (_, args: unknown) => args,
    checked: () => {},
    stamped: (_, { id, at }) => [id, at.getTime()],
    later: (_, { a }) => a,
  },
  queries: { show: (_, args: unknown) => args, page: (_, { size }) => size },
})

async function send(line: string, body: string | Uint8Array | null = null) {
  const proposed: { command: Uint8Array; requested: Uint8Array | undefined }[] = []
  const host: MachineHost = {
    async propose(_, command, requested) {
      proposed.push({ command, requested })
      const result = applyOrReject({ index: 1, timeMs: 0 }, context =>
        machine.apply(command, context),
      )
      return new Uint8Array((result.kind === 'done' && result.value) || [])
    },
    query: async (_, query) => new Uint8Array(machine.query(query)),
    status: () => ({ node: 'a', leader: 'a', appliedIndex: 0 }),
  }
  const [method = '', path] = line.split(' ')
  const request = new Request(`http://agent${path}`, { method, body })
  const response = (await machine.routes?.(host).fetch(request)) as Response
  const { status, headers } = response
  return { status, headers, text: await response.text(), proposed }
}

const deep = (levels: number): string => '['.repeat(levels) + ']'.repeat(levels)

t.test('arguments reach the function', async t => {
  for (const [line, body, reply] of [
    ['POST /echo', '{"a": [1, "ü"]}', '{"a":[1,"ü"]}'],
    ['POST /echo', '', '{}'],
    ['POST /echo', '5', '5'],
    ['POST /echo', '{"__proto__":{"a":"\\ud800"}}', '{"__proto__":{"a":"\\ud800"}}'],
    ['POST /echo', deep(64), deep(64)],
    ['POST /checked', '{"items":[]}', 'null'],
    ['POST /stamped', '{"id":"a","at":"1970-01-01T00:00:01Z"}', '["a",1000]'],
    ['POST /later', '{"a":"yes"}', '"yes"'],
    ['GET /show?a=1&b=x+%26&c&__proto__=d', null, '{"a":"1","b":"x &","c":"","__proto__":"d"}'],
    ['GET /page?size=3&consistent&max_stale=1s', null, '3'],
    ['HEAD /show', null, '{}'],
    ['POST /show/query?consistent', '{"a":1,"consistent":2}', '{"a":1,"consistent":2}'],
  ] as const) {
    const { status, text, headers } = await send(line, body)
    t.strictSame(
      [status, headers.get('content-type'), text],
      [200, 'application/json', `${reply}\n`],
    )
  }
})

t.test('a bad request is refused before anything is proposed', async t => {
  const names = /Commands: echo, checked, stamped, later. Queries: show, page$/
  for (const [line, body, status, code, detail] of [
    ['POST /nothing', '', 404, 'NOT_FOUND', names],
    ['GET /', null, 404, 'NOT_FOUND', names],
    ['POST /constructor', '', 404, 'NOT_FOUND', /"constructor"/],
    ['POST /__proto__', '', 404, 'NOT_FOUND', /"__proto__"/],
    ['GET /toString', null, 404, 'NOT_FOUND', /"toString"/],
    ['POST /echo/query', '', 404, 'NOT_FOUND', /"echo\/query"/],
    ['GET /echo', null, 405, 'METHOD_NOT_ALLOWED', /use POST \/echo$/],
    ['PUT /echo', '', 405, 'METHOD_NOT_ALLOWED', /use POST \/echo$/],
    ['POST /show', '', 405, 'METHOD_NOT_ALLOWED', /use GET \/show, or POST \/show\/query/],
    ['POST /echo', 'a=1', 400, 'BAD_BODY', /not valid JSON/],
    ['POST /echo', Uint8Array.of(0x22, 0xff, 0x22), 400, 'BAD_BODY', /not valid.*utf-8/],
    ['POST /echo', 'null', 400, 'BAD_BODY', /must not be null/],
    ['POST /echo', deep(65), 400, 'BAD_BODY', /more than 64 levels/],
    ['POST /checked', deep(100_000), 400, 'BAD_BODY', /more than 64 levels/],
    ['POST /checked', '{"items":[{"size":"1"}]}', 400, 'BAD_BODY', /^items\.0\.size: .*number/],
    ['POST /checked', '7', 400, 'BAD_BODY', /^the arguments: .*object/],
    ['POST /later', '{"a":"no"}', 400, 'BAD_BODY', /^a: must be yes$/],
    ['GET /page?size=10', null, 400, 'BAD_QUERY', /^size: .*9/],
    ['GET /show?a=1&a=2', null, 400, 'BAD_QUERY', /^a: is given more than once/],
  ] as const) {
    const { proposed, text, ...response } = await send(line, body)
    const problem = JSON.parse(text)
    const ofStore = problemReply({ ...problem, status, code, retryable: false }, null)
    t.strictSame(
      [response.status, response.headers.get('content-type'), text, proposed],
      [status, ofStore.headers['Content-Type'], ofStore.body, []],
      line,
    )
    t.match(problem.detail, detail)
  }
  t.equal((await send('POST /show')).headers.get('allow'), 'GET, HEAD')
  const many = await send('POST /checked', JSON.stringify({ items: new Array(99).fill({}) }))
  const { errors } = JSON.parse(many.text)
  t.strictSame([errors.length, errors[1].field], [20, 'items.1.size'])
})

t.test('a repeated request is recognized although its schema draws a value', async t => {
  const proposalOf = async (body: string) => (await send('POST /stamped', body)).proposed[0]
  const first = await proposalOf('{"at":1}')
  const again = await proposalOf('{"at":1}')
  t.strictNotSame(again?.command, first?.command)
  t.strictSame(again?.requested, first?.requested)
  t.strictNotSame((await proposalOf('{"at":2}'))?.requested, first?.requested)
})

t.test('results become JSON', async t => {
  const twice = { a: 1 }
  for (const [result, json] of [
    [undefined, 'null'],
    [{ a: undefined, b: [undefined, -0, 1e21] }, '{"b":[null,0,1e+21]}'],
    [new Map<unknown, unknown>().set(2, new Set([1n])).set(1, true), '[[2,["1"]],[1,true]]'],
    [[new Date(0), new URL('http://a')], '["1970-01-01T00:00:00.000Z","http://a/"]'],
    [[Buffer.of(255), Uint8Array.of(1)], '["/w==","AQ=="]'],
    [[twice, twice], '[{"a":1},{"a":1}]'],
    [{ toJSON: 'a' }, '{"toJSON":"a"}'],
  ] as const) {
    t.equal(Buffer.from(encodeResult(result)).toString(), `${json}\n`)
  }
})

t.test('a result that JSON would falsify fails in apply, with its path', async t => {
  const loop: unknown[] = []
  loop.push(loop)
  for (const [result, message] of [
    [{ mean: Number.NaN }, /^result\.mean is NaN, which cannot be sent/],
    [new Map([['a', [1 / 0]]]), /^result\.get\("a"\)\[0\] is Infinity/],
    [() => 1, /^result is a function/],
    [{ at: new Date(Number.NaN) }, /^result\.at is an invalid Date/],
    [[Promise.resolve()], /^result\[0\] is an instance of Promise/],
    [loop, /^result\[0\] refers to an object that contains it/],
    [JSON.parse(deep(501)), /more than 500 levels/],
  ] as const) {
    const { apply, samples } = defineMachine({
      name: 'a',
      state: () => ({}),
      commands: { get: () => result },
      samples: [['get']],
    })
    const at = { index: 1, timeMs: 0 }
    t.throws(() => applyOrReject(at, context => apply(samples[0] as Uint8Array, context)), message)
  }
})

t.test('calls without arguments, and the parameters of the store', async t => {
  const echo = (_: object, args: unknown) => args
  const call = defineMachine({
    name: 'a',
    state: () => ({}),
    schemas: {
      none: z.void(),
      step: z.number().default(1),
      page: z.object({ size: z.string() }).optional(),
      strict: z.strictObject({}),
      filter: z.object({ stale: z.string() }),
    },
    commands: { none: echo, step: echo, plain: echo, byDefault: (_, by: number = 2) => by },
    queries: { page: echo, strict: echo, filter: echo },
  }).test() as (route: string, input: object) => Promise<unknown>
  const cases: [string, object, unknown][] = [
    ['POST /none', {}, null],
    ['POST /step', {}, 1],
    ['POST /plain', {}, {}],
    ['POST /byDefault', {}, 2],
    ['GET /page', { stale: true }, null],
    ['GET /strict', { stale: true, consistent: true, max_stale: '1s' }, {}],
    ['GET /strict', { stale: 'true' }, {}],
    ['GET /filter', { stale: 'only' }, { stale: 'only' }],
  ]
  for (const [route, query, result] of cases)
    t.strictSame(await call(route, { query }), result, route)
  await t.rejects(call('GET /filter', {}), { status: 400, message: /^stale: / })
})
