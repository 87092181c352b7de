// tier: rest

import t, { type Test } from 'tap'
import type { z } from 'zod'
import { HTTP_LIMITS } from '../../../src/platform/http/limits.ts'
import { isRefusal } from '../../../src/platform/http/reply.ts'
import { realAgent } from './real-agent.ts'
import { OPEN_API, parseTarget, ROUTES, schemaOf } from './routes.ts'

interface Example {
  readonly name: string
  readonly target: string
  readonly headers?: Record<string, string>
  readonly body?: unknown
  readonly status: number
}

type Schema = Parameters<typeof z.fromJSONSchema>[0]

interface Operation {
  readonly operationId: string
  readonly parameters: readonly { readonly name: string; readonly in: string }[]
  readonly requestBody?: { readonly content: Record<string, { readonly schema: Schema }> }
  readonly responses: Record<
    string,
    { readonly content?: Record<string, { readonly schema: Schema }> }
  >
  readonly 'x-examples': readonly Example[]
}

interface Document {
  readonly servers: readonly { readonly url: string }[]
  readonly paths: Record<string, Record<string, Operation>>
  readonly components: { readonly schemas: Record<string, Schema> }
}

const DOCUMENT = OPEN_API as Document
const OPERATIONS = Object.entries(DOCUMENT.paths).flatMap(([path, methods]) =>
  Object.entries(methods).map(([method, operation]) => ({ path, method, operation })),
)

t.test('the document names its server, as linters demand', async t => {
  t.strictSame(
    DOCUMENT.servers.map(({ url }) => url),
    ['/'],
  )
})

t.test('every documented example gets its documented response from a real agent', async t => {
  const { base } = await realAgent(t)
  const served = await (await fetch(`${base}/openapi.json`)).json()
  t.strictSame(
    served,
    JSON.parse(JSON.stringify(DOCUMENT)),
    'the served document is the tested one',
  )
  for (const { method, operation } of OPERATIONS) {
    t.ok(operation['x-examples'].length > 0, `${operation.operationId} has examples`)
    for (const example of operation['x-examples']) {
      const name = `${operation.operationId}: ${example.name}`
      const answer = await send(base, method, operation, example)
      t.equal(answer.status, example.status, name)
      await checkResponse(t, answer, { operation, name })
    }
  }
})

function send(
  base: string,
  method: string,
  { requestBody }: Operation,
  { target, headers, body }: Example,
): Promise<Response> {
  const text = typeof body === 'string' ? body : JSON.stringify(body)
  const type = Object.keys(requestBody?.content ?? {})[0]
  return fetch(base + target, {
    method: method.toUpperCase(),
    headers: { ...(type && { 'Content-Type': type }), ...headers },
    ...(text !== undefined && { body: text }),
  })
}

/** Checks status, Content-Type and body. */
async function checkResponse(
  t: Test,
  answer: Response,
  { operation, name }: { readonly operation: Operation; readonly name: string },
): Promise<void> {
  const documented = operation.responses[String(answer.status)]
  t.ok(documented, `${name}: ${answer.status} is documented`)
  const [type, content] = Object.entries(documented?.content ?? {})[0] ?? []
  if (type === 'text/event-stream') {
    t.match(answer.headers.get('content-type'), /^text\/event-stream/, name)
    await answer.body?.cancel()
    return
  }
  const received = await answer.text()
  if (type === undefined || content === undefined) {
    t.equal(received, '', `${name}: has no body`)
    return
  }
  if (type !== '*/*') t.equal(answer.headers.get('content-type'), type, name)
  const value = type.includes('json') ? JSON.parse(received) : received
  t.same(
    schemaOf(content.schema).safeParse(value).error?.issues,
    undefined,
    `${name}: the body matches the schema`,
  )
}

t.test('the bodies of successful examples match the schema', async t => {
  for (const { operation } of OPERATIONS) {
    const content = Object.values(operation.requestBody?.content ?? {})[0]
    if (content === undefined) continue
    const schema = schemaOf(content.schema)
    for (const { name, body, status } of operation['x-examples']) {
      if (status < 300) t.ok(schema.safeParse(body).success, `${operation.operationId}: ${name}`)
    }
  }
})

t.test('every endpoint is documented, and its examples lead to it', async t => {
  for (const { path, endpoints } of ROUTES) {
    if (typeof path !== 'string') continue
    for (const [method, { doc }] of endpoints) t.ok(doc, `${method} ${path}`)
  }
  for (const { path, operation } of OPERATIONS) {
    for (const { name, target } of operation['x-examples']) {
      const parsed = parseTarget(target, HTTP_LIMITS)
      if (isRefusal(parsed)) continue
      t.equal(parsed.route.path, path, `${operation.operationId}: ${name}`)
    }
  }
  const ids = OPERATIONS.map(({ operation }) => operation.operationId)
  t.equal(new Set(ids).size, ids.length, 'operation IDs are unique')
  for (const { path, operation } of OPERATIONS) {
    const inPath = operation.parameters.filter(parameter => parameter.in === 'path')
    const names = [...path.matchAll(/\{(\w+)\}/g)].map(match => match[1])
    t.strictSame(
      inPath.map(({ name }) => name),
      names,
      path,
    )
  }
})
