// tier: rest

/** Compares the query parameters and headers in the OpenAPI document with those that the handlers read. */

import t, { type Test } from 'tap'
import { z } from 'zod'
import { HEADER_NAMES } from '../../../src/platform/http/head.ts'
import { NOTE_HEADERS } from '../../../src/types/changes.ts'
import { realAgent } from './real-agent.ts'
import { OPEN_API } from './routes.ts'

type Schema = Parameters<typeof z.fromJSONSchema>[0]

interface Operation {
  readonly operationId: string
  readonly parameters: readonly {
    readonly name: string
    readonly in: string
    readonly schema: Schema & { readonly type?: string }
  }[]
  readonly responses: Readonly<Record<string, unknown>>
  readonly 'x-examples': readonly {
    readonly target: string
    readonly headers?: Record<string, string>
    readonly body?: unknown
  }[]
}

const { paths } = OPEN_API as { paths: Record<string, Record<string, Operation>> }
const OPERATIONS = Object.values(paths).flatMap(methods =>
  Object.entries(methods).map(([method, operation]) => ({ method, operation })),
)

/** A parameter that no handler reads. It identifies the map with a request's query. */
const MARK = 'mark-of-this-test'
/** Read only to be refused, so not documented. */
const NEVER: ReadonlySet<string> = new Set(['token', 'dc', 'ns', 'partition', MARK])
/** Read by code that several routes share, but without effect on these. */
const IDLE: Readonly<Record<string, readonly string[]>> = {
  putVKvKey: ['keys', 'recurse'],
  deleteVKvKey: ['keys'],
  putVTxn: ['index', 'wait'],
  getVSnapshot: ['index', 'wait'],
}
/** Read from the raw query, since it may not be valid UTF-8. watch.test.ts tests it. */
const RAW: Readonly<Record<string, readonly string[]>> = { getVWatch: ['prefix'] }

function namesIn({ parameters }: Operation, where: string): readonly string[] {
  return parameters.filter(parameter => parameter.in === where).map(({ name }) => name)
}

/** Records which parameters are looked up in queries from now on. */
function recordLookups(t: Test): Set<string> {
  const read = new Set<string>()
  const { get, has } = Map.prototype
  const note = (map: Map<unknown, unknown>, name: unknown): void => {
    if (has.call(map, MARK)) read.add(String(name))
  }
  Map.prototype.get = function (name) {
    note(this, name)
    return get.call(this, name)
  }
  Map.prototype.has = function (name) {
    note(this, name)
    return has.call(this, name)
  }
  t.teardown(() => Object.assign(Map.prototype, { get, has }))
  return read
}

function send(
  base: string,
  method: string,
  { target, headers = {}, body }: Operation['x-examples'][number],
): Promise<Response> {
  const text = typeof body === 'string' ? body : JSON.stringify(body)
  const type = { 'Content-Type': 'application/json' }
  const init = { method: method.toUpperCase(), headers: { ...type, ...headers } }
  return fetch(base + target, { ...init, ...(text !== undefined && { body: text }) })
}

/** Also with `stale`, since some parameters are read only then. The mark comes last, because parsing looks names up too. */
const QUERIES = [MARK, `stale&${MARK}`]

function withQuery(target: string, query: string): string {
  return `${target}${target.includes('?') ? '&' : '?'}${query}`
}

function isRead(method: string, { operationId }: Operation): boolean {
  return method === 'get' || operationId === 'putVTxn'
}

t.test('a handler reads exactly the documented parameters', async t => {
  const { base } = await realAgent(t)
  const read = recordLookups(t)
  for (const { method, operation } of OPERATIONS) {
    const { operationId } = operation
    read.clear()
    for (const example of operation['x-examples']) {
      for (const way of isRead(method, operation) ? QUERIES : [MARK]) {
        const target = withQuery(example.target, way)
        const answer = await send(base, method, { ...example, target })
        await answer.body?.cancel()
      }
    }
    const idle = new Set([...NEVER, ...(IDLE[operationId] ?? [])])
    const found = [...read].filter(name => !idle.has(name))
    const told = namesIn(operation, 'query')
    t.strictSame([...found, ...(RAW[operationId] ?? [])].sort(), [...told].sort(), operationId)
  }
})

const NUMBERS = ['0', '1', '-1', '1.5', 'x', '', '1e3', '0x7', '9007199254740992']

/** Statuses of requests that differ in the value of one parameter. */
async function tryNumbers(
  base: string,
  { method, operation }: (typeof OPERATIONS)[number],
  { name, in: where }: Operation['parameters'][number],
): Promise<ReadonlyMap<string, number>> {
  const example = operation['x-examples'].find(({ target }) => !target.includes('?'))
  const found = new Map<string, number>()
  if (example === undefined) return found
  for (const value of NUMBERS) {
    const query = `${name}=${encodeURIComponent(value)}&wait=1ms${name === 'limit' ? '&keys' : ''}`
    const target = where === 'query' ? withQuery(example.target, query) : example.target
    const headers = { ...example.headers, ...(where === 'header' && { [name]: value }) }
    const answer = await send(base, method, { ...example, headers, target })
    await answer.body?.cancel()
    found.set(value, answer.status)
  }
  return found
}

t.test('numbers get 400 exactly if their schema refuses them', async t => {
  const { base } = await realAgent(t)
  let tried = 0
  for (const each of OPERATIONS) {
    for (const parameter of each.operation.parameters) {
      const { name, in: where, schema } = parameter
      // Flags have 64 bits, more than JavaScript's numbers: consul/kv.test.ts tests them.
      if (schema.type !== 'integer' || where === 'path' || name === 'flags') continue
      const number = z.fromJSONSchema(schema)
      for (const [value, status] of await tryNumbers(base, each, parameter)) {
        tried++
        // Consul's clients send an empty index for none.
        const isNone = value === '' && name === 'index'
        const fits = isNone || (/^[0-9]+$/.test(value) && number.safeParse(Number(value)).success)
        t.equal(status !== 400, fits, `${each.operation.operationId} ${name}=${value}: ${status}`)
      }
    }
  }
  t.ok(tried > 50, `${tried} tried`)
})

/** Headers of all requests, or about their bodies. */
const GENERAL: ReadonlySet<string> = new Set([
  'host',
  'content-type',
  'content-length',
  'content-encoding',
  'transfer-encoding',
  'expect',
  'x-raft-passed-on',
  'authorization',
  'x-consul-token',
  'x-consul-namespace',
  'x-consul-partition',
  'origin',
  'sec-fetch-site',
])

t.test('the documented headers are exactly those that the API reads', async t => {
  const told = OPERATIONS.flatMap(({ operation }) => namesIn(operation, 'header'))
  const lower = [...new Set(told.map(name => name.toLowerCase()))].sort()
  // Routes read this one from Node's request, not from the parsed head.
  const read = [...HEADER_NAMES, NOTE_HEADERS.message.toLowerCase()]
  t.strictSame(lower, read.filter(name => !GENERAL.has(name)).sort())
  for (const { operation } of OPERATIONS) {
    const once = namesIn(operation, 'header').includes('Idempotency-Key')
    t.equal(once, '422' in operation.responses, `${operation.operationId}: Idempotency-Key`)
    const condition = namesIn(operation, 'header').includes('If-Match')
    t.equal(condition, '412' in operation.responses, `${operation.operationId}: If-Match`)
  }
})
