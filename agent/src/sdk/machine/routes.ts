/** The HTTP routes of the short form. Whatever is wrong with a request is found before anything is proposed. */
import type { FieldError } from '../../types/field-errors.ts'
import { BadValue, quote } from './bad-value.ts'
import type { Routes } from './contract/api.ts'
import {
  type PlainRequest,
  type PlainResponse,
  type PlainRoutes,
  problemResponse,
} from './contract/plain-routes.ts'
import type { Issue } from './definition.ts'
import { encodeCall, type Operation, type Operations } from './operations.ts'

const JSON_HEADERS = { 'Content-Type': 'application/json' }
const STORE_PARAMETERS = ['consistent', 'max_stale']
const ERRORS_MAX = 20
const ERROR_CHARS_MAX = 200

const utf8 = new TextDecoder('utf-8', { fatal: true })

interface Route {
  readonly operation: Operation
  readonly methods: readonly string[]
}

/** The arguments of a request are wrong. */
class BadArguments extends Error {
  readonly errors: readonly FieldError[] | undefined

  constructor(detail: string, errors?: readonly FieldError[]) {
    super(detail)
    this.errors = errors
  }
}

interface RouteOptions {
  /** The host answers an empty command with the result that its key has, or with no bytes. */
  readonly recalls?: boolean
  /** A query without a schema gets the flag `?stale` as an argument, although it is also a parameter of the store. */
  readonly passesStale?: boolean
}

export function plainRoutesOf(
  operations: Operations,
  publicNames: readonly string[] = [],
  options: RouteOptions = {},
): PlainRoutes {
  const routes = new Map<string, Route>()
  for (const operation of operations.values()) {
    const isQuery = operation.kind === 'query'
    routes.set(`/${operation.name}`, { operation, methods: isQuery ? ['GET', 'HEAD'] : ['POST'] })
    if (isQuery) routes.set(`/${operation.name}/query`, { operation, methods: ['POST'] })
  }
  const publicRoutes = new Map(
    [...routes].filter(([, route]) => publicNames.includes(route.operation.name)),
  )

  return async request => {
    const route = (request.isVisitor ? publicRoutes : routes).get(request.path)
    if (route === undefined) return notFound(request, operations)
    if (!route.methods.includes(request.method)) return wrongMethod(route)
    try {
      const body = await resultOf(request, route.operation, options)
      return { status: 200, headers: JSON_HEADERS, body }
    } catch (error) {
      if (error instanceof BadArguments) return badRequest(request, error)
      throw error
    }
  }
}

async function resultOf(
  request: PlainRequest,
  operation: Operation,
  { recalls = false, passesStale = false }: RouteOptions,
): Promise<Uint8Array> {
  const isQuery = operation.kind === 'query'
  const readings = readingsOf(request, operation, passesStale)
  const requested = encodeRequested(operation, readings[0])
  let call: Uint8Array
  try {
    // A schema may add a time or a random value. So it runs here, once, and an Idempotency-Key belongs to its input.
    call = operation.schema
      ? await validated(operation, readings)
      : (withDefault(operation, readings) ?? requested)
  } catch (error) {
    if (isQuery || !recalls || !request.hasKey) throw error
    // This may be the retry of a request that the schema has accepted earlier.
    const first = await request.propose(new Uint8Array(0), requested)
    if (first.length === 0) throw error
    return first
  }
  return isQuery ? request.query(call) : request.propose(call, requested)
}

/** The same routes for the fetch API. The host answers the errors that they throw. */
export function webRoutesOf(routes: PlainRoutes): Routes {
  return host => ({
    async fetch(request) {
      const { pathname, search } = new URL(request.url)
      const { status, headers, body } = await routes({
        method: request.method,
        path: pathname,
        search,
        body: new Uint8Array(await request.arrayBuffer()),
        propose: (command, requested) => host.propose(request, command, requested),
        query: query => host.query(request, query),
      })
      return new Response(body as string | Uint8Array<ArrayBuffer>, { status, headers })
    },
  })
}

/** What the arguments of a request can mean. A schema gets the first that it accepts. */
function readingsOf(
  { method, body, search }: PlainRequest,
  { schema, hasDefault }: Operation,
  passesStale: boolean,
): readonly unknown[] {
  if (method === 'POST') return body.length === 0 ? [{}, undefined] : [parseBody(body)]
  const { stale, ...rest } = parseUrl(search)
  const hasOthers = Object.keys(rest).length > 0
  const readings = hasOthers ? [rest] : [rest, undefined]
  if (stale === undefined) return readings
  // With a value, it may be an argument of the query. The mere flag does not replace a default value.
  const isArgument = stale !== '' || (passesStale && !schema && (hasOthers || !hasDefault()))
  return isArgument ? [parseUrl(search), ...readings] : readings
}

function parseBody(body: Uint8Array): unknown {
  try {
    return JSON.parse(utf8.decode(body))
  } catch (error) {
    throw new BadArguments(`the body is not valid JSON: ${(error as Error).message}`)
  }
}

function parseUrl(search: string): Record<string, string> {
  const args = new Map<string, string>()
  for (const [name, value] of new URLSearchParams(search)) {
    if (STORE_PARAMETERS.includes(name)) continue
    if (args.has(name)) throw badFields([{ path: [name], message: 'is given more than once' }])
    args.set(name, value)
  }
  return Object.fromEntries(args)
}

function encodeRequested({ name, schema }: Operation, args: unknown): Uint8Array {
  // A function that destructures its arguments would throw.
  if (args === null && !schema) throw new BadArguments('the arguments must not be null')
  try {
    return encodeCall(name, args)
  } catch (error) {
    throw error instanceof BadValue ? new BadArguments(error.message) : error
  }
}

/** The call without arguments, if there are none and the function has a default value for them. */
function withDefault(
  { name, hasDefault }: Operation,
  readings: readonly unknown[],
): Uint8Array | null {
  const areMissing = readings.length > 1 && readings[1] === undefined
  return areMissing && hasDefault() ? encodeCall(name, undefined) : null
}

async function validated(
  { name, schema }: Operation,
  readings: readonly unknown[],
): Promise<Uint8Array> {
  let issues: readonly Issue[] | undefined
  for (const args of readings) {
    try {
      const validation = await schema?.['~standard'].validate(args)
      if (!validation?.issues) return encodeCall(name, validation?.value)
      issues ??= validation.issues
    } catch (error) {
      // Code that prepares an object for its schema may not expect `undefined`.
      if (issues === undefined) throw error
    }
  }
  throw badFields(issues ?? [])
}

function badFields(issues: readonly Issue[]): BadArguments {
  // arktype's lists are subclasses of Array, which `slice` and `map` would construct.
  const errors = [...issues].slice(0, ERRORS_MAX).map(({ path = [], message }) => {
    const keys = Array.from(path, step => String(typeof step === 'object' ? step.key : step))
    const field = keys.join('.').slice(0, ERROR_CHARS_MAX)
    return { field, message: message.slice(0, ERROR_CHARS_MAX) }
  })
  const lines = errors.map(({ field, message }) => `${field || 'the arguments'}: ${message}`)
  return new BadArguments(lines.join('; '), errors)
}

function badRequest({ method, path }: PlainRequest, { message, errors }: BadArguments) {
  if (method === 'POST') return problemResponse(400, { code: 'BAD_BODY', detail: message, errors })
  const detail = `${message}. A URL has only strings; send other values as JSON to POST ${path}/query`
  return problemResponse(400, { code: 'BAD_QUERY', detail, errors })
}

function notFound({ path, isVisitor }: PlainRequest, operations: Operations): PlainResponse {
  if (isVisitor)
    return problemResponse(404, { code: 'NOT_FOUND', detail: 'there is nothing at this path' })
  const namesOf = (kind: Operation['kind']): string => {
    const ofKind = [...operations.values()].filter(operation => operation.kind === kind)
    return ofKind.map(({ name }) => name).join(', ') || 'none'
  }
  const names = `Commands: ${namesOf('command')}. Queries: ${namesOf('query')}`
  const detail = `this state machine has no command or query ${quote(path.slice(1))}. ${names}`
  return problemResponse(404, { code: 'NOT_FOUND', detail })
}

function wrongMethod({ operation: { kind, name }, methods }: Route): PlainResponse {
  const use = kind === 'command' ? `POST /${name}` : `GET /${name}, or POST /${name}/query`
  const detail = `${name} is a ${kind}; use ${use}`
  const response = problemResponse(405, { code: 'METHOD_NOT_ALLOWED', detail })
  return { ...response, headers: { ...response.headers, Allow: methods.join(', ') } }
}
