import { createHash } from 'node:crypto'
import type { NetConnectOpts } from 'node:net'
import { Readable } from 'node:stream'
import type { UnderlyingSource } from 'node:stream/web'
import { Hono } from 'hono'
import t, { type Test } from 'tap'
import { until } from '../../../../scripts/lib/until.ts'
import type { HttpLimits } from '../../../src/platform/http/limits.ts'
import { FEATURE_LEVEL } from '../../../src/raft/configuration.ts'
import { asLogIndex, asNodeId, asTerm } from '../../../src/raft/types.ts'
import type { Idempotency } from '../../../src/sdk/engine/state-machine.ts'
import type { MachineHost, Routes } from '../../../src/sdk/machine/contract/api.ts'
import { startHttp } from '../../../src/server/http/server.ts'
import { NotServing, type WriteOutcome } from '../../../src/store/api/node-api.ts'
import { longTest } from '../../tier.ts'
import { type Answer, request } from './raw-client.ts'
import { BARE } from './routes.ts'
import { SimulatedNode } from './simulated-node.ts'

const text = (bytes: Uint8Array): string => Buffer.from(bytes).toString()
const NONE = new Uint8Array(0)

/** node0 with a state machine that adds numbers. */
class SumNode extends SimulatedNode {
  sum = 0
  readonly idempotency: (Idempotency | null)[] = []

  override async propose(
    command: Uint8Array,
    idempotency: Idempotency | null = null,
  ): Promise<WriteOutcome> {
    this.idempotency.push(idempotency)
    if (this.leader === null) return { kind: 'no-leader' }
    if (this.leader !== 'node0') return { kind: 'not-leader', leader: asNodeId(this.leader) }
    if (this.overloaded) return { kind: 'overloaded' }
    if (this.cutOff) return { kind: 'unknown' }
    const position = { index: asLogIndex(++this.applied), term: asTerm(3) }
    const by = Number(text(command))
    if (!Number.isSafeInteger(by)) {
      return { kind: 'applied', position, result: { kind: 'rejected', code: 'NOT_A_NUMBER' } }
    }
    this.sum += by
    const value = Buffer.from(`${this.sum}`)
    return { kind: 'applied', position, result: { kind: 'done', value } }
  }

  async ask(query: Uint8Array) {
    if (this.quarantine !== null) throw new NotServing(`this node is ${this.quarantine}`)
    if (this.broken) throw new Error('SQLITE_IOERR: /secret/path')
    const applied = { index: asLogIndex(this.applied), term: asTerm(3) }
    return { applied, value: Buffer.from(`${text(query)}${this.sum}`) }
  }
}

const routes: Routes = host =>
  new Hono()
    .get('/', async c => c.body(text(await host.query(c.req.raw, NONE))))
    .post('/add', async c => {
      const command = Buffer.from(await c.req.arrayBuffer())
      return c.body(text(await host.propose(c.req.raw, command)))
    })
    .post('/query', async c => {
      const query = Buffer.from(await c.req.arrayBuffer())
      return c.body(text(await host.query(c.req.raw, query)))
    })
    .get('/echo', c =>
      c.json({ url: c.req.url, host: host.status(), agent: c.req.header('x-own') }),
    )
    .get('/late', c => c.body('kept', 201, { 'Cache-Control': 'max-age=1' }))
    .get('/caught', async c => {
      const code = await host.propose(c.req.raw, Buffer.from('no')).catch(error => error.code)
      return c.text(`caught ${code}`)
    })

interface Served {
  readonly node: SumNode
  readonly port: number
  readonly errors: string[]
  ask(line: string, body?: string | Buffer, ...headers: string[]): Promise<Answer>
}

async function serve(
  t: Test,
  own: Routes | null = routes,
  limits: Partial<HttpLimits> = {},
): Promise<Served> {
  const node = new SumNode()
  const errors: string[] = []
  const http = await startHttp({
    ...BARE,
    node,
    engine: { name: 'sum', routes: own, query: query => node.ask(query) },
    server: { listen: '127.0.0.1:0', socket: null, socketMode: 0o660 },
    limits: { closeGraceMs: 100, closeDrainMs: 0, ...limits },
    version: '1.2.3',
    log: { info() {}, warn() {}, error: (_fields, message) => errors.push(message) },
  })
  t.teardown(() => http.close())
  const where: NetConnectOpts = { host: '127.0.0.1', port: http.port }
  return {
    node,
    port: http.port,
    errors,
    ask: (line, body = '', ...headers) => request(where, line, { body, headers }),
  }
}

const codeOf = (answer: Answer): string => {
  if (answer.headers.get('content-type') !== 'application/problem+json') return ''
  return `${answer.status} ${(JSON.parse(answer.body) as { code: string }).code}`
}

t.test('X-Raft-Index is the newest index, whichever call ends last', async t => {
  const { ask, node } = await serve(t, host =>
    new Hono().post('/', async ({ req, text }) => {
      await Promise.all([host.query(req.raw, NONE), host.propose(req.raw, Buffer.from('1'))])
      return text('ok')
    }),
  )
  node.ask = async () => {
    await until('the command is applied', () => node.applied === 1)
    return { applied: { index: 0, term: 3 }, value: NONE }
  }
  t.equal((await ask('POST /fsm/sum/')).headers.get('x-raft-index'), '1')
})

t.test('a command is applied, and its result returned', async t => {
  const { ask, node } = await serve(t)
  const added = await ask('POST /fsm/sum/add', '40')
  t.equal(added.status, 200)
  t.equal(added.body, '40')
  t.equal(added.headers.get('x-raft-index'), '1', 'the log index of the command')
  t.equal(added.headers.get('x-raft-node'), 'node0')
  t.equal(added.headers.get('cache-control'), 'no-store')
  t.equal((await ask('POST /fsm/sum/add', '2')).body, '42')
  t.equal((await ask('GET /fsm/sum/')).body, '42')
  t.equal((await ask('GET /fsm/sum/?consistent')).body, '42')
  t.equal((await ask('POST /fsm/sum/query', 'sum ')).body, 'sum 42')
  const head = await ask('HEAD /fsm/sum/')
  t.equal(head.status, 200)
  t.equal(head.body, '')
  t.strictSame(node.idempotency, [null, null])
})

t.test('a quarantined node serves no reads', async t => {
  const { ask, node, errors } = await serve(t)
  node.quarantine = 'in quarantine'
  const answer = await ask('GET /fsm/sum/')
  t.equal(codeOf(answer), '503 NOT_SERVING')
  t.match(JSON.parse(answer.body), { detail: 'this node is in quarantine' })
  t.equal(codeOf(await ask('GET /fsm/sum/?consistent')), '503 NOT_SERVING')
  t.strictSame(errors, [])
})

t.test('a command with the same Idempotency-Key is applied once', async t => {
  const { ask, node } = await serve(t)
  await ask('POST /fsm/sum/add', '5', 'Idempotency-Key: once')
  const requestHash = new Uint8Array(createHash('sha256').update('5').digest())
  t.strictSame(node.idempotency, [{ key: 'once', requestHash }])
})

t.test('failed writes get the same errors as on the key routes', async t => {
  const { ask, node } = await serve(t)
  const add = () => ask('POST /fsm/sum/add', '1').then(codeOf)
  t.equal(codeOf(await ask('POST /fsm/sum/add', 'many')), '422 NOT_A_NUMBER')
  t.equal((await ask('GET /fsm/sum/caught')).body, 'caught NOT_A_NUMBER')
  node.overloaded = true
  t.equal(await add(), '503 OVERLOADED')
  node.overloaded = false
  node.cutOff = true
  t.equal(await add(), '504 COMMIT_UNKNOWN')
  t.equal(codeOf(await ask('GET /fsm/sum/?consistent')), '503 NO_LEADER')
  t.equal((await ask('GET /fsm/sum/')).status, 200)
  node.cutOff = false
  node.leader = 'node1'
  const moved = await ask('POST /fsm/sum/add', '1')
  t.equal(codeOf(moved), '421 NOT_LEADER')
  t.equal(moved.headers.get('x-raft-leader'), 'node1')
  node.leader = null
  const nobody = await ask('POST /fsm/sum/add', '1')
  t.equal(codeOf(nobody), '503 NO_LEADER')
  t.equal(nobody.headers.get('retry-after'), '1')
  t.equal(node.sum, 0)
})

t.test('a request that has written is never answered "nothing was changed"', async t => {
  const one = Buffer.from('1')
  const { ask, node }: Served = await serve(t, host =>
    new Hono().post('/:next', async c => {
      node.leader = 'node0'
      await host.propose(c.req.raw, one)
      node.leader = 'node1'
      node.cutOff = c.req.param('next') === 'read'
      return c.body(
        await (node.cutOff ? host.query(c.req.raw, NONE) : host.propose(c.req.raw, one)),
      )
    }),
  )
  t.equal(codeOf(await ask('POST /fsm/sum/write')), '504 COMMIT_UNKNOWN')
  t.equal(codeOf(await ask('POST /fsm/sum/read?consistent')), '504 COMMIT_UNKNOWN')
  t.equal(node.sum, 2)
})

t.test("a redirect to the request's own URL leads below the prefix", async t => {
  const { ask } = await serve(t, () => new Hono().get('/a', c => c.redirect(`${c.req.url}/b`)))
  t.equal((await ask('GET /fsm/sum/a')).headers.get('location'), '/fsm/sum/a/b')
})

t.test('X-Raft-Min-Index waits, or gets 504', async t => {
  const { ask } = await serve(t)
  await ask('POST /fsm/sum/add', '1')
  t.equal((await ask('GET /fsm/sum/', '', 'X-Raft-Min-Index: 1')).body, '1')
  const late = await ask('GET /fsm/sum/', '', 'X-Raft-Min-Index: 2')
  t.equal(codeOf(late), '504 MIN_INDEX_NOT_REACHED')
})

t.test('the engine sees paths without its prefix, the query and the headers', async t => {
  const { ask } = await serve(t)
  const { body } = await ask('GET /fsm/sum/echo?a=%2F&b', '', 'X-Own: yes')
  t.strictSame(JSON.parse(body), {
    url: 'http://agent/echo?a=%2F&b',
    host: { node: 'node0', leader: 'node0', appliedIndex: 0, featureLevel: FEATURE_LEVEL },
    agent: 'yes',
  })
  const late = await ask('GET /fsm/sum/late')
  t.strictSame([late.status, late.headers.get('cache-control')], [201, 'max-age=1'])
  t.equal((await ask('GET /fsm/sum/nowhere')).status, 404)
})

t.test('the limits for requests hold for engines too', async t => {
  const { ask, node } = await serve(t, routes, { bodyBytesMax: 64 })
  t.equal(codeOf(await ask('POST /fsm/sum/add', '1'.repeat(65))), '413 BODY_TOO_LARGE')
  t.equal(codeOf(await ask('POST /fsm/sum/../key', '1')), '400 BAD_TARGET')
  t.equal(
    codeOf(await ask('POST /fsm/sum/add', '1', 'Idempotency-Key: a b')),
    '400 BAD_IDEMPOTENCY_KEY',
  )
  t.equal(node.applied, 0)
})

t.test('a failing query fails only its request, without revealing the error', async t => {
  const { ask, node, errors } = await serve(t, host => ({
    fetch: async request => new Response(Buffer.from(await host.query(request, NONE))),
  }))
  node.broken = true
  const failed = await ask('GET /fsm/sum/')
  t.equal(codeOf(failed), '500 INTERNAL')
  t.notMatch(failed.body, /secret/)
  t.strictSame(errors, ['a request failed in the query of the state machine sum'])
  node.broken = false
  t.equal((await ask('GET /fsm/sum/')).body, '0')
})

const throws = (value: unknown) => (): never => {
  throw value
}
const streamed = (source: UnderlyingSource): Response => new Response(new ReadableStream(source))

t.test('a failing route gets 500 and a line in the log', async t => {
  const cases: [string, (request: Request, host: MachineHost) => unknown][] = [
    ['throws', throws(new Error('secret'))],
    ['throws a frozen error', throws(Object.freeze(new Error('secret')))],
    ['throws null', throws(null)],
    ['rejects', () => Promise.reject(Object.create(null))],
    ['returns nothing', () => undefined],
    ['returns text', () => 'text'],
    ['returns a network error', () => Response.error()],
    ['proposes no bytes', (request, host) => host.propose(request, {} as Uint8Array)],
    ['invalid header', () => new Response('', { headers: { a: '\u0001' } })],
  ]
  for (const [name, fetch] of cases) {
    const { ask, errors } = await serve(t, host => ({
      fetch: request => fetch(request, host) as Response,
    }))
    const failed = await ask('GET /fsm/sum/')
    const what = 'a route of the state machine sum'
    t.strictSame(
      [codeOf(failed), JSON.parse(failed.body).detail, errors],
      [
        '500 INTERNAL',
        `an error in ${what}; see this agent's log`,
        [`a request failed in ${what}`],
      ],
      name,
    )
  }
})

t.test('a body that fails at once never looks like a success', async t => {
  const logged = t.capture(console, 'error')
  const sources: UnderlyingSource[] = [
    { start: body => body.error(new Error('secret')) },
    { pull: throws(new Error('secret')) },
    { pull: body => body.enqueue(1) },
  ]
  for (const source of sources) {
    const { port } = await serve(t, () => ({ fetch: () => streamed(source) }))
    const outcome = await fetch(`http://127.0.0.1:${port}/fsm/sum/`)
      .then(async response => `${response.status} ${await response.text()}`)
      .catch(() => 'cut')
    t.match(outcome, /^(?:500 Internal Server Error|cut)$/)
  }
  t.equal(logged().length, sources.length)
})

t.test('clients cannot flood the log with errors', async t => {
  const { ask, node, errors } = await serve(t)
  node.broken = true
  for (let sent = 0; sent < 40; sent++) t.equal(codeOf(await ask('GET /fsm/sum/')), '500 INTERNAL')
  t.ok(errors.length >= 10 && errors.length < 20, `${errors.length} lines`)
})

t.test('responses are written whole, or streamed until one side ends them', async t => {
  const large = Buffer.alloc(1024 * 1024, 'a')
  const ended: string[] = []
  let events: ReadableStreamDefaultController | undefined
  const { port, errors } = await serve(t, () =>
    new Hono()
      .get(
        '/cookies',
        () =>
          new Response(large, {
            headers: [
              ['Set-Cookie', 'a=1'],
              ['Set-Cookie', 'b=2'],
            ],
          }),
      )
      .get('/parts', () => new Response(Readable.from(Array(8).fill(large))))
      .get('/events', c => {
        c.req.raw.signal.addEventListener('abort', () => ended.push('signal'))
        const start = (body: ReadableStreamDefaultController): void => {
          events = body
        }
        return streamed({ start, cancel: () => void ended.push('body') })
      }),
  )
  const get = (path: string) => fetch(`http://127.0.0.1:${port}/fsm/sum/${path}`)
  const whole = await get('cookies')
  t.strictSame(whole.headers.getSetCookie(), ['a=1', 'b=2'])
  t.equal(whole.headers.get('content-length'), `${(await whole.text()).length}`)
  t.equal(whole.headers.get('content-type'), 'text/plain; charset=UTF-8')
  t.equal((await (await get('parts')).text()).length, 8 * large.length)

  const reader = (await get('events')).body?.getReader()
  events?.enqueue(Buffer.from('one'))
  t.equal(text((await reader?.read())?.value), 'one')
  await reader?.cancel()
  await until('the route learns that its client has left', () => ended.length === 2)
  t.strictSame(errors, [])

  const logged = t.capture(console, 'error')
  const broken = await get('events')
  events?.error(new Error('broken'))
  await t.rejects(broken.text(), /terminated/, 'an incomplete body does not look complete')
  t.match(logged.args(), [[{ message: 'broken' }]])
})

t.test(
  'with another engine key routes get 501, and /fsm/ is served only under its name',
  async t => {
    const { ask, node } = await serve(t)
    for (const line of ['POST /key', 'GET /key/a', 'DELETE /key/a']) {
      const answer = await ask(line, line.startsWith('POST') ? '{"a":"b"}' : '')
      t.equal(codeOf(answer), '501 NO_KEYS', line)
      t.match(answer.body, '/fsm/sum/')
    }
    t.equal(node.applied, 0)
    t.equal((await ask('GET /status')).status, 200)
    t.equal(codeOf(await ask('GET /fsm/other/')), '404 NOT_FOUND')
    t.equal(codeOf(await ask('GET /fsm/sum')), '404 NOT_FOUND')
    const { ask: without } = await serve(t, null)
    t.match((await without('GET /fsm/sum/')).body, 'no HTTP routes')
  },
)

longTest('a quiet event stream gets comments', async t => {
  const { port } = await serve(t, () => ({
    fetch: () =>
      new Response(new ReadableStream(), { headers: { 'content-type': 'text/event-stream' } }),
  }))
  const reader = (await fetch(`http://127.0.0.1:${port}/fsm/sum/`)).body?.getReader()
  t.equal(text((await reader?.read())?.value), ':\n\n')
  await reader?.cancel()
})
