/**
 * What rules.md, pools-and-canaries.md and your-own-nginx.md say that a gateway does with a request. It shares no code with the gateway.
 * Where the manual leaves a choice, the model names all that are right.
 */

import {
  type Block,
  encodePath,
  idOf,
  type Kind,
  type Network,
  type Rule,
  type RuleOf,
  type Site,
  STEPS,
  type Step,
  type Visit,
} from './case.ts'
import { decoded, match } from './model-patterns.ts'

export interface Expected {
  /** of a rule; 0: the location answers */
  status: number
  /** without percent-encoding */
  location?: string
  /** of maintenance */
  retryAfter?: number
  /** `name: value` that rules add; names in lower case, values without percent-encoding */
  headers: string[]
  /** The level whose `add_header` applies. If a pool fails, that is never the location. */
  own?: { readonly usual: string | undefined; readonly afterFailure: string | undefined }
  /** `NAME REMAINING`, of which `RateLimit` has one; empty: there is no such field */
  limits: string[]
  /** Who may answer: `page`, a backend, or the status of a pool that cannot serve. */
  answerers: string[]
  /** If set, all requests with this text go to the same one of these pools, on every gateway. */
  split?: { readonly visitor: string; readonly pools: readonly (readonly string[])[] }
  isAllowed: boolean
  /** ids of the purges that give the URL its generation */
  purges: string[]
  /** `$1` of the site's own expression; null: it may be lost, after a retry or for a pool that does not serve */
  capture: string | null
}

/** A request as nginx has read it. */
interface Request extends Visit {
  readonly path: string
  readonly query: string
}

const bytesOf = (text: string) => Buffer.from(text).toString('latin1')

function read(visit: Visit, mergeSlashes: boolean): Request {
  const [sent = '', query = ''] = visit.target.split(/\?(.*)/)
  const segments: string[] = []
  const given = decoded(sent)
    .replace(/\/+/g, mergeSlashes ? '/' : '$&')
    .split('/')
  for (const segment of given) {
    if (segment === '..') segments.pop()
    else if (segment !== '.') segments.push(segment)
  }
  if (/^\.\.?$/.test(given.at(-1) ?? '')) segments.push('')
  const host = visit.host.toLowerCase().replace(/\.?(:\d+)?$/, '')
  return { ...visit, host, path: segments.join('/'), query }
}

const bitsOf = (bytes: readonly number[]) =>
  bytes.map(byte => byte.toString(2).padStart(8, '0')).join('')

function contains({ bytes, bits }: Network, address: readonly number[]): boolean {
  return bytes.length === address.length && bitsOf(address).startsWith(bitsOf(bytes).slice(0, bits))
}

const filled = (text: string, captures: readonly string[]) =>
  bytesOf(text).replace(/\$(\d)/g, (_, at) => captures[Number(at)] ?? '')

function locationOf(
  { to, dropQuery, pattern }: RuleOf<'redirect'>,
  captures: readonly string[],
  request: Request,
): string {
  const hasQuery =
    pattern.query !== '' || (pattern.type.startsWith('~') && pattern.text.includes('\\?'))
  // Captures cannot change the host.
  const [target = '', fragment = ''] = filled(to, captures)
    .replace(/^(https:\/\/[^/]*)?\/+/, '$1/')
    .split(/(#.*)/)
  const query = dropQuery || hasQuery ? '' : request.query
  return target + (query && (target.includes('?') ? '&' : '?')) + query + fragment
}

/** @param field such as `header:X-User` */
function fieldOf({ headers, query, host }: Request, field: string): string {
  const [place, name = ''] = field.split(':')
  // nginx drops headers with a dot in their name.
  if (place === 'header') return name.includes('.') ? '' : (headers[name.toLowerCase()] ?? '')
  if (place === 'var') return name === 'host' ? host : (headers[`x-${name}`] ?? '')
  const pairs = place === 'query' ? query.split('&') : (headers.cookie ?? '').split('; ')
  return pairs.find(pair => pair.startsWith(`${name}=`))?.slice(name.length + 1) ?? ''
}

function meets(request: Request, condition: string): boolean {
  const [thing, value = ''] = condition.split(/:(.*)/)
  if (thing === 'method') return request.method === value.toUpperCase()
  if (thing === 'host') {
    const host = value.toLowerCase()
    return host.startsWith('*') ? request.host.endsWith(host.slice(1)) : request.host === host
  }
  if (thing === 'path') {
    const path = decodeURIComponent(value)
    return [request.path, withoutParameters(request.path)].some(sent => covers(path, sent))
  }
  const [field = '', wanted] = condition.split(/=(.*)/)
  return valuesOf(request, field).includes(meaningOf(field, wanted ?? ''))
}

function covers(path: string, sent: string): boolean {
  if (path.endsWith('*')) return sent.startsWith(path.slice(0, -1))
  const start = path.replace(/\/$/, '')
  return sent.startsWith(start) && /^[. ]*(?:\/|$)/.test(sent.slice(start.length))
}

function withoutParameters(path: string): string {
  const target = path.replace(/;[^/]*/g, '').replaceAll('\\', '/')
  return read({ target: encodePath(target), host: '' } as Visit, true).path.replace(/^\/*/, '/')
}

/** All that an application may read. */
function valuesOf(request: Request, field: string): string[] {
  const [place, name = ''] = field.split(':')
  if (place !== 'query' && place !== 'cookie') return [fieldOf(request, field)]
  const pairs =
    place === 'query' ? request.query.split('&') : (request.headers.cookie ?? '').split('; ')
  const values = pairs
    .map(pair => pair.split(/=(.*)/))
    .flatMap(([sent = '', value]) =>
      value !== undefined && decoded(sent).toLowerCase() === name.toLowerCase()
        ? [meaningOf(field, value)]
        : [],
    )
  return values.length > 0 ? [...new Set(values)] : ['']
}

function meaningOf(field: string, value: string): string {
  if (!/^(?:query|cookie):/.test(field)) return value
  const bare = field.startsWith('cookie') ? value.replace(/^"(.*)"$/, '$1') : value
  return decoded(bare).replaceAll('+', ' ')
}

function concerns({ match: conditions }: RuleOf<'limit'>, request: Request): boolean {
  const thingOf = (condition: string) =>
    /^(?:path|host|method)|^[^=]*/.exec(condition)?.[0].toLowerCase()
  return conditions.every(one =>
    conditions.some(other => thingOf(other) === thingOf(one) && meets(request, other)),
  )
}

function visitorOf({ by }: RuleOf<'limit'>, request: Request): string {
  const { headers, address } = request
  const special: Record<string, string | undefined> = {
    ip: '',
    all: 'all',
    key: headers['x-api-key'] ?? headers.authorization?.replace('Bearer ', ''),
    account: headers['x-account'],
  }
  const value = by in special ? special[by] : valuesOf(request, by)[0]
  return value ? `value ${value}` : `address ${address.slice(0, 8)}`
}

/** One gateway. It remembers what its limits have counted. */
export class Model {
  #rules: readonly Rule[] = []
  /** requests by limit and visitor */
  #counts = new Map<string, Map<string, number>>()

  /** A new `rate` or `by` starts all visitors afresh. */
  setRules(rules: readonly Rule[]): void {
    const limits = rules.flatMap(rule =>
      rule.kind === 'limit' ? [`${rule.id} ${rule.rate} ${rule.by}`] : [],
    )
    this.#counts = new Map(limits.map(limit => [limit, this.#counts.get(limit) ?? new Map()]))
    this.#rules = rules
  }

  forgetCounts(): void {
    for (const counts of this.#counts.values()) counts.clear()
  }

  /** Those whose requests are shared by weight alone. */
  plainPools(): RuleOf<'pool'>[] {
    const isSplit = (pool: string) => this.#active('canary').some(({ id }) => id === pool)
    return this.#active('pool').filter(
      ({ id, servers }) => !isSplit(id) && servers.every(({ name }) => name !== 'dead'),
    )
  }

  expect(site: Site, visit: Visit): Expected {
    const block = site.blocks[visit.block % site.blocks.length] as Block
    // Rules merge slashes in every server.
    const request = read(visit, true)
    const captures = {
      none: '',
      server: request.host.slice(0, 1),
      location: /\w*/y.exec(read(visit, block.mergeSlashes).path.slice(1))?.[0] ?? '',
    }
    const expected: Expected = {
      status: 0,
      headers: [],
      limits: [],
      answerers: [],
      isAllowed: this.#active('allow').some(({ network }) => contains(network, visit.address)),
      purges: this.#purges(request),
      capture: captures[block.capture],
    }
    const { server, location } =
      block.steps === 'all' ? { server: STEPS, location: [] } : block.steps
    const run = (steps: readonly Step[]) => {
      for (const step of steps) if (expected.status === 0) this[step](request, expected)
    }
    run(server)
    // nginx takes the add_header lines of the innermost level that has any.
    const levels = [...(site.ownHeader ? ['http'] : []), ...block.ownHeaders]
    const level = levels.filter(each => each !== 'location' || expected.status === 0).at(-1)
    run(location)
    expected.own = { usual: level, afterFailure: levels.filter(each => each !== 'location').at(-1) }
    // A refusal must not be cached, whatever a rule says.
    if ([403, 429, 503].includes(expected.status))
      expected.headers = expected.headers.filter(field => !field.startsWith('cache-control:'))
    if (block.content === 'page') expected.answerers = ['page']
    else if (block.content === 'proxy') expected.answerers = ['own']
    else this.#choose(block, request, expected)
    return expected
  }

  header(request: Request, expected: Expected): void {
    const byName = new Map<string, string>()
    for (const [rule, captures] of this.#matching('header', request)) {
      for (const [name, value] of Object.entries(rule.headers)) {
        if (!byName.has(name.toLowerCase()))
          byName.set(name.toLowerCase(), filled(value, captures).trim())
      }
    }
    for (const [name, value] of byName)
      if (value !== '') expected.headers.push(`${name}: ${decoded(value)}`)
  }

  deny({ address }: Request, expected: Expected): void {
    const isDenied = this.#active('deny').some(({ network }) => contains(network, address))
    if (isDenied && !expected.isAllowed) expected.status = 403
  }

  maintenance({ host, path }: Request, expected: Expected): void {
    const isExcepted = (open: string) =>
      open.endsWith('*') ? path.startsWith(open.slice(0, -1)) : path === open
    const rules = this.#active('maintenance')
    const rule = [host, '*']
      .flatMap(id => rules.filter(each => each.id === id))
      .find(({ except }) => !except.some(isExcepted))
    if (rule === undefined || expected.isAllowed) return
    expected.status = 503
    expected.retryAfter = rule.retryAfter
  }

  limit(request: Request, expected: Expected): void {
    const buckets = this.#rules
      .flatMap(rule =>
        rule.kind === 'limit' && rule.mode !== 'off' && concerns(rule, request) ? [rule] : [],
      )
      .map(rule => {
        const counts =
          this.#counts.get(`${rule.id} ${rule.rate} ${rule.by}`) ?? new Map<string, number>()
        const visitor = visitorOf(rule, request)
        const used = counts.get(visitor) ?? 0
        return { rule, left: rule.burst + 1 - used, count: () => counts.set(visitor, used + 1) }
      })
    const refusing = buckets.filter(({ rule, left }) => rule.mode === 'on' && left <= 0)
    if (refusing.length > 0 && !expected.isAllowed) {
      expected.status = 429
      expected.limits = refusing.map(({ rule }) => `${rule.id} 0`)
      return
    }
    for (const { rule, left, count } of buckets) {
      if (left > 0) count()
      if (rule.headers && rule.mode === 'on' && left > 0)
        expected.limits.push(`${rule.id} ${left - 1}`)
    }
  }

  redirect(request: Request, expected: Expected): void {
    const [first] = this.#matching('redirect', request)
    if (first === undefined) return
    const location = locationOf(...first, request)
    // A URL is not redirected to itself, nor to itself with more slashes.
    const [url = ''] = location.split('#')
    const merged = (text: string) => text.replace(/\/+/g, '/')
    if (url === request.target) return
    if (url.length > request.target.length && merged(url) === merged(request.target)) return
    expected.status = first[0].status
    expected.location = decoded(location)
  }

  #purges(request: Request): string[] {
    // The sites note no tags, and a purge by tag renews every page whose tags are unknown.
    return this.#active('purge')
      .filter(rule =>
        'pattern' in rule
          ? match(rule.pattern, request)
          : rule.id === request.host || rule.id.startsWith('tag:'),
      )
      .map(idOf)
  }

  #choose({ content }: Block, request: Request, expected: Expected): void {
    const serversOf = (id: string) => {
      const servers = this.#active('pool').find(pool => pool.id === id)?.servers ?? []
      return servers.filter(({ state }) => state === 'up').map(({ name }) => name)
    }
    const answering = (names: string[]) => names.filter(name => name !== 'dead')
    const servers = serversOf(request.pool)
    const failure = servers.length > 0 ? '502' : content === 'fallback' ? 'own' : '503'
    const stable = answering(servers).length > 0 ? answering(servers) : [failure]
    const canary = this.#active('canary').find(({ id }) => id === request.pool)
    const next = answering(serversOf(canary?.to ?? ''))
    if ([...servers, ...serversOf(canary?.to ?? '')].includes('dead') || servers.length === 0)
      expected.capture = null
    const choice = canary && next.length > 0 ? chooses(canary, request) : false
    expected.answerers = choice === true ? next : choice === false ? stable : [...stable, ...next]
    if (typeof choice === 'string') expected.split = { visitor: choice, pools: [stable, next] }
  }

  #active<K extends Kind>(kind: K): RuleOf<K>[] {
    return this.#rules.filter(
      (rule): rule is Rule & RuleOf<K> => rule.kind === kind && rule.mode === 'on',
    )
  }

  #matching<K extends 'header' | 'redirect'>(kind: K, request: Request): [RuleOf<K>, string[]][] {
    return this.#active(kind)
      .sort((a, b) => a.order - b.order)
      .flatMap(rule => {
        const captures = match(rule.pattern, request, rule.ignoreCase)
        return captures === null ? [] : [[rule, captures] as [RuleOf<K>, string[]]]
      })
  }
}

/** Whether the request goes to the canary. A text: that depends on this visitor alone. null: on chance. */
function chooses(canary: RuleOf<'canary'>, request: Request): boolean | string | null {
  const { id, percent, sticky, by } = canary
  for (const place of ['header', 'cookie'] as const) {
    const [name, wanted] = canary[place]?.split('=') ?? []
    const value = name === undefined ? '' : fieldOf(request, `${place}:${name}`)
    if (value !== '' && value === (wanted ?? value)) return true
  }
  if (percent === 0 || percent === 100) return percent === 100
  const ticket = sticky ? fieldOf(request, `cookie:raft_canary_${id}`) : ''
  if (ticket !== '') return Number(ticket) < 100 * percent
  const visitor = by === 'ip' ? request.address.join() : by && fieldOf(request, by)
  return visitor ? `${id} ${percent} ${by} ${visitor}` : null
}
