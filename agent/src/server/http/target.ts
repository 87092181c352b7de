/**
 * The route table: parses the request target and finds its route. Works on the raw target and decodes it once: `new URL(target, base)`
 * would take `//x/v1` for a host, resolve dot segments, and throw on some input.
 */
import { TrieRouter } from 'hono/router/trie-router'
import { percentDecode } from '../../lib/os/buffers.ts'
import { assert } from '../../lib/pure/assert.ts'
import type {
  Endpoint,
  MountedFeature,
  Route,
  RouteTable,
  Target,
} from '../../platform/http/exchange.ts'
import { checkKey, hasDotSegment } from '../../platform/http/key-names.ts'
import { type Refusal, refuse } from '../../platform/http/reply.ts'

type TargetLimits = Parameters<RouteTable['parse']>[1]
type Definition = MountedFeature['routes'][number]

/** RFC 3986 `pchar` and the slash. All other characters must be percent-encoded. */
const PATH = /^[A-Za-z0-9._~!$&'()*+,;=:@/%-]*$/
const QUERY = /^[!"$-~]*$/
const ABSOLUTE = /^https?:\/\/(?:[A-Za-z0-9._~-]+|\[[0-9A-Fa-f:.]+\])(?::[0-9]{1,5})?(?=[/?]|$)/i
const NO_QUERY: ReadonlyMap<string, string> = new Map()
const CONSISTENT: ReadonlyMap<string, string> = new Map([['consistent', '']])
const NO_KEY = new Uint8Array(0)

/** In the order of the header `Allow`. */
const METHODS: readonly string[] = ['GET', 'HEAD', 'POST', 'PUT', 'DELETE']

/** Hono's router finds most routes. Those of the fast path go round it, since it allocates for every match. */
interface Lookup {
  /** `/key/{key}`, which is looked for first: most requests ask for it. */
  readonly key: PathRoute
  /** fast routes without a parameter, by path */
  readonly plain: ReadonlyMap<string, Route>
  /** fast routes with a parameter */
  readonly fast: readonly PathRoute[]
  readonly router: TrieRouter<PathRoute>
  /** routes whose path is a pattern, tried in their order if no other route matches */
  readonly fallbacks: readonly Route[]
}

interface PathRoute {
  readonly route: Route
  /** what the path has before and after the parameter */
  readonly start: string
  readonly end: string
}

/** @param definitions the last fallback must match every path */
export function routeTable(definitions: readonly Definition[]): RouteTable {
  const all = routesOf(definitions)
  const named = all.flatMap(route => {
    if (typeof route.path !== 'string') return []
    const [start = '', end = ''] = route.path.split(/\{\w+\}/)
    return [{ route, start, end }]
  })
  const key = named.find(({ route }) => route.parameter === 'key-segment')
  assert(key !== undefined, 'the route table has /key/{key}')
  const router = new TrieRouter<PathRoute>()
  for (const each of named.filter(({ route }) => !route.isFast)) {
    const { parameter } = each.route
    const middle = parameter === null ? '' : parameter instanceof RegExp ? ':id' : '*'
    router.add('ALL', each.start + middle + each.end, each)
  }
  const fast = named.filter(({ route }) => route.isFast)
  const lookup = {
    key,
    plain: new Map(fast.flatMap(({ route, start }) => (route.parameter ? [] : [[start, route]]))),
    fast: fast.filter(({ route }) => route.parameter !== null),
    router,
    fallbacks: all.filter(({ path }) => typeof path !== 'string'),
  }
  return { all, parse: (raw, limits) => parseTarget(raw, limits, lookup) }
}

/** One route for each path. */
export function routesOf(definitions: readonly Definition[]): Route[] {
  const paths = [...new Set(definitions.map(({ path }) => path))]
  return paths.map(path => routeOf(definitions.filter(each => each.path === path)))
}

/** Joins the methods of one path. */
function routeOf(definitions: readonly Definition[]): Route {
  const [shared, ...others] = definitions.map(each => {
    const { name, path, parameter = null, needsKeys = false } = each
    const { operatorsOnly = false, forPage = false } = each
    return { name, path, parameter, needsKeys, operatorsOnly, forPage }
  })
  assert(shared !== undefined, 'a path has a method')
  const agree = others.every(other => `${Object.values(other)}` === `${Object.values(shared)}`)
  assert(agree, `all methods of ${shared.path} have the same name, parameter and access`)
  const byMethod = new Map(definitions.map(each => [each.method, endpointOf(each)]))
  assert(byMethod.size === definitions.length, `each method of ${shared.path} has one route`)
  const anyMethod = byMethod.get(null) ?? null
  const isFast = [...byMethod.values()].some(({ fast }) => fast !== null)
  byMethod.delete(null)
  const endpoints = byMethod as Map<string, Endpoint>
  const get = endpoints.get('GET')
  // A HEAD for a backup would copy all data for nothing.
  if (get !== undefined && !get.copiesData) endpoints.set('HEAD', get)
  const allow = METHODS.filter(method => endpoints.has(method)).join(', ')
  const { name, path, parameter, needsKeys, operatorsOnly, forPage } = shared
  return {
    name,
    path,
    parameter,
    needsKeys,
    operatorsOnly,
    forPage,
    endpoints,
    anyMethod,
    allow,
    isFast,
  }
}

function endpointOf(definition: Definition): Endpoint {
  const { handler = null, stream = null, permission, fast = null, doc } = definition
  const { copiesData = false, forPeers = false, provenByBody = false } = definition
  const { forReplicas = false, forEdges = false, forStrangers = false } = definition
  const parameters = (doc?.parameters ?? []).flatMap(each => (each.in === 'query' ? each.name : []))
  return {
    handler,
    stream,
    permission,
    fast,
    copiesData,
    bodyBytesMax: definition.bodyBytesMax,
    forPeers,
    forReplicas,
    forEdges,
    forStrangers,
    provenByBody,
    doc,
    parameters,
  }
}

function parseTarget(raw: string, limits: TargetLimits, lookup: Lookup): Target | Refusal {
  if (raw.length > limits.headBytesMax / 2) {
    const detail = `the request target exceeds the limit of ${limits.headBytesMax / 2} bytes`
    return refuse(414, 'TARGET_TOO_LONG', detail)
  }
  const origin = raw.startsWith('/') ? raw : raw.replace(ABSOLUTE, '')
  if (!origin.startsWith('/')) return bad('the request target must be a path or http://host/path')
  const mark = origin.indexOf('?')
  const path = mark === -1 ? origin : origin.slice(0, mark)
  if (!PATH.test(path)) return bad('the path has characters that must be percent-encoded')
  const query = mark === -1 ? NO_QUERY : parseQuery(origin.slice(mark + 1))
  if (query === null) return bad('the query has malformed escapes or characters that need one')
  const parts = { path, query, search: mark === -1 ? '' : origin.slice(mark) }
  if (path.startsWith(lookup.key.start)) return parseKeySegment(parts, limits, lookup.key)
  const plain = lookup.plain.get(path)
  return plain === undefined ? parsePath(parts, limits, lookup) : targetOf(plain, parts, NO_KEY)
}

type Parts = Pick<Target, 'path' | 'query' | 'search'>

function targetOf(route: Route, { path, query, search }: Parts, key: Uint8Array): Target {
  return { kind: 'target', route, path, query, search, key }
}

function parsePath(parts: Parts, limits: TargetLimits, lookup: Lookup): Target | Refusal {
  const { path } = parts
  const refusal = checkPath(path)
  if (refusal !== null) return refusal
  const found = findRoute(path, lookup)
  if (found === undefined) return targetOf(fallbackFor(path, lookup), parts, NO_KEY)
  const { route, start } = found
  if (typeof route.parameter !== 'string') return targetOf(route, parts, NO_KEY)
  const key = percentDecode(path.slice(start.length)) ?? NO_KEY
  // An empty key is the prefix of all keys. Routes that need a key refuse it themselves.
  const keyRefusal = key.length === 0 ? null : checkKey(key, limits.keyBytesMax)
  return keyRefusal ?? targetOf(route, parts, key)
}

function findRoute(path: string, { fast, router }: Lookup): PathRoute | undefined {
  for (const candidate of fast) if (matches(candidate, path)) return candidate
  const [found] = router.match('ALL', path)
  return found.map(([candidate]) => candidate).find(candidate => matches(candidate, path))
}

function matches({ route: { parameter }, start, end }: PathRoute, path: string): boolean {
  if (parameter === null) return path === start
  // Consul redirects `/v1/kv` to `/v1/kv/`, and so on.
  if (parameter === 'key-path' && `${path}/` === start) return true
  if (!path.startsWith(start) || !path.endsWith(end)) return false
  if (!(parameter instanceof RegExp)) return true
  return parameter.test(path.slice(start.length, path.length - end.length))
}

function fallbackFor(path: string, { fallbacks }: Lookup): Route {
  const route = fallbacks.find(({ path: pattern }) => (pattern as RegExp).test(path))
  if (route === undefined) throw new Error('the last pattern of the route table matches every path')
  return route
}

function parseKeySegment(
  parts: Parts,
  limits: TargetLimits,
  { route, start }: PathRoute,
): Target | Refusal {
  const encoded = parts.path.slice(start.length)
  if (encoded.includes('/')) return bad('a slash inside a key must be written %2F')
  const key = percentDecode(encoded)
  if (key === null) return bad(BAD_ESCAPE)
  return checkKey(key, limits.keyBytesMax) ?? targetOf(route, parts, key)
}

const BAD_ESCAPE = 'a percent sign must be followed by two hexadecimal digits'

/** Refuses paths that nginx, or a guard in front of it, could read as another path than this agent does. */
function checkPath(path: string): Refusal | null {
  const decoded = percentDecode(path)
  if (decoded === null) return bad(BAD_ESCAPE)
  if (decoded.includes(0)) return bad('the path contains a NUL byte')
  if (hasDotSegment(decoded)) return bad('the path contains the segment "." or ".."')
  const first = path.slice(1).split('/', 1)[0]
  if (first === '' && path.length > 1) return bad('the path starts with more than one slash')
  // Otherwise `/%6bey/a` would be a second spelling of `/key/a`.
  if (first?.includes('%')) return bad('the first segment of the path must not have escapes')
  return null
}

/** Null if the query is malformed. */
function parseQuery(text: string): ReadonlyMap<string, string> | null {
  if (text === 'consistent') return CONSISTENT
  if (!QUERY.test(text)) return null
  const query = new Map<string, string>()
  for (const part of text.split('&')) {
    const equals = part.indexOf('=')
    const name = decodeText(equals === -1 ? part : part.slice(0, equals))
    const value = decodeText(equals === -1 ? '' : part.slice(equals + 1))
    if (name === null || value === null) return null
    if (!query.has(name)) query.set(name, value)
  }
  return query
}

function decodeText(encoded: string): string | null {
  return encoded.includes('%') ? (percentDecode(encoded)?.toString('utf8') ?? null) : encoded
}

function bad(detail: string): Refusal {
  return refuse(400, 'BAD_TARGET', detail)
}
