/** The way from a location to the servers of a pool. */
import { X509Certificate } from 'node:crypto'
import { isIP } from 'node:net'
import { DIRECT_MARK } from '../../../compiler/site-lines.ts'
import type { PoolUse } from '../../../model/rules/compiled.ts'
import type { ResolvedLocation } from '../../../model/sites/locations.ts'
import { merged } from '../../../model/sites/options/headers.ts'
import type { SiteLocation } from '../../../model/sites/parts.ts'
import type { SiteContext } from './context.ts'
import { inert, type Lines, pattern, when, word } from './words.ts'

type Module = 'proxy' | 'grpc'

/** WebSockets, event streams and gRPC calls may be idle for so long. */
const IDLE = '1h'

/** Frameworks build links from these, so one visitor could put false links into a stored page. */
const NOT_IN_KEY = { Forwarded: '""', 'X-Forwarded-Port': '""', 'X-Forwarded-Prefix': '""' }

export function moduleOf({ protocol }: SiteLocation): Module {
  return protocol?.startsWith('grpc') ? 'grpc' : 'proxy'
}

/** nginx refuses sizes of buffers that do not fit those of the operator. */
export function inheritsBuffers({ inherited }: SiteContext): boolean {
  return [...inherited.keys()].some(name =>
    /^proxy_(?:bu(?:ffer(?:s|_)|sy)|.*temp_file)/.test(name),
  )
}

/** For the whole site. Responses pass as they come, so that no stream stalls. */
export function proxyLines(context: SiteContext): Lines {
  const { inherited } = context
  return [
    'proxy_http_version 1.1;',
    'proxy_buffering off;',
    ...when(!inheritsBuffers(context), 'proxy_buffer_size 16k;', 'proxy_buffers 8 16k;'),
    ...['proxy_cache', 'proxy_intercept_errors'].flatMap(name =>
      when(inherited.has(name), `${name} off;`),
    ),
  ]
}

/** @param identity see `identityHeaders` */
export function requestHeaderLines(place: SiteLocation, identity: Record<string, string>): Lines {
  const module = moduleOf(place)
  const own = Object.entries(place.requestHeaders ?? {})
  // As in pool.conf, reading $raft_pool_host sets the faster ones.
  const upgrade = own.some(([name]) => name.toLowerCase() === 'host')
    ? { Connection: '$raft_pool_conn', Upgrade: '$raft_upgrade' }
    : { Connection: '$rn_wc', Upgrade: '$rn_wu' }
  const headers = merged(
    { Host: '$raft_pool_host', 'X-Forwarded-Host': '$raft_pool_host' },
    module === 'proxy' ? upgrade : {},
    { 'X-Real-IP': '$remote_addr', 'X-Forwarded-For': '$proxy_add_x_forwarded_for' },
    { 'X-Forwarded-Proto': '$raft_scheme' },
    place.cache ? NOT_IN_KEY : {},
    place.strip && place.path ? { 'X-Forwarded-Prefix': word(inert(encodeURI(place.path))) } : {},
    identity,
    Object.fromEntries(own.map(([name, value]) => [name, word(inert(value))])),
  )
  return Object.entries(headers).map(([name, value]) => `${module}_set_header ${name} ${value};`)
}

export function timeoutLines(place: SiteLocation): Lines {
  const { timeout = IDLE, connectTimeout = '2s' } = place
  const module = moduleOf(place)
  return [
    `${module}_connect_timeout ${connectTimeout};`,
    `${module}_read_timeout ${timeout};`,
    `${module}_send_timeout ${timeout};`,
  ]
}

/** Empty without TLS. */
export function serverTlsLines(place: SiteLocation, context: SiteContext): Lines {
  if (!place.protocol?.endsWith('s')) return []
  return tlsLines(moduleOf(place), place.serverTls ?? {}, context)
}

/** @throws Error if `ca` is damaged */
export function tlsLines(
  module: Module,
  { name, ca, verify = true }: NonNullable<SiteLocation['serverTls']>,
  context: SiteContext,
): Lines {
  const own = name ?? context.names[0] ?? ''
  const roots = () => (ca ? context.file('pem', certificatesIn(ca)) : context.roots)
  return [
    `${module}_ssl_name ${own.startsWith('*') ? '$host' : word(inert(own))};`,
    `${module}_ssl_server_name ${isIP(own) ? 'off' : 'on'};`,
    `${module}_ssl_verify ${verify ? 'on' : 'off'};`,
    ...(verify
      ? [`${module}_ssl_verify_depth 5;`, `${module}_ssl_trusted_certificate ${roots()};`]
      : []),
  ]
}

function certificatesIn(pem: string): string {
  const found = pem.match(/-----BEGIN CERTIFICATE-----[^-]*-----END CERTIFICATE-----/g) ?? [pem]
  try {
    return found.map(text => `${new X509Certificate(text.replace(/^[ \t]+/gm, ''))}`).join('')
  } catch {
    throw new Error('serverTls.ca is damaged: it must be certificates as PEM')
  }
}

export function useOf(place: SiteLocation, context: SiteContext): PoolUse {
  const tls = serverTlsLines(place, context).join(' ')
  const isGrpc = moduleOf(place) === 'grpc'
  return { pool: place.pool ?? '', isProxy: !isGrpc, isGrpc, tls: tls.includes('$') ? '?' : tls }
}

/** Whether WebSockets and event streams need a location of their own. */
export function hindersStreams(place: SiteLocation): boolean {
  const isProxy = place.pool !== undefined && moduleOf(place) === 'proxy'
  return isProxy && (Boolean(place.cache) || place.timeout !== undefined)
}

export function usesCache(place: SiteLocation): boolean {
  return hindersStreams(place) && Boolean(place.cache)
}

/** A subrequest would overwrite what the direct way notes for a retry, and TLS would cost a second context for each location. */
function mayGoDirect(place: ResolvedLocation, { isCompiled, inherited }: SiteContext): boolean {
  const { protocol = 'http', strip, access } = place
  const hasSubrequests = access?.service || inherited.has('auth_request') || inherited.has('mirror')
  return isCompiled && protocol === 'http' && !strip && !hasSubrequests
}

export function passLines(place: ResolvedLocation, context: SiteContext): Lines {
  const { pool = '', protocol = 'http', strip, base } = place
  const module = moduleOf(place)
  return [
    `set $raft_pool ${word(pool)};${mayGoDirect(place, context) ? ` ${DIRECT_MARK}` : ''}`,
    'include snippets/raft-nginx/pool-choice.conf;',
    ...when(strip && base, `rewrite ${word(`(?s)^${pattern(base)}/?(.*)`)} /$1 break;`),
    // A call may be a stream of requests.
    ...when(module === 'grpc', `client_body_timeout ${place.timeout ?? IDLE};`),
    `${module}_pass ${protocol}://$raft_pool_pass;`,
  ]
}
