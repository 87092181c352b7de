/** Passing requests to the backends of a pool. */

import { directive, type Statements, set, slot, when } from '../../../compiler/output/directives.ts'
import { template, verbatim } from '../../../compiler/output/values.ts'
import type { PoolUse } from '../../../model/rules/compiled.ts'
import type { ResolvedLocation } from '../../../model/sites/locations.ts'
import type { SiteLocation } from '../../../model/sites/parts.ts'
import { frontControllerOf, runsPhp, usesCgi } from '../../../model/sites/php.ts'
import { backendTls } from './backend-tls.ts'
import { grpcBuffer, responseBuffers } from './buffers.ts'
import { cgiDefaults, cgiPass } from './cgi.ts'
import { type SiteContext, type SiteScope, snippet } from './context.ts'
import { moduleOf } from './protocols.ts'
import { responseRewriting } from './response-rewriting.ts'
import { stripDirectives, strippedTarget } from './strip.ts'

/** WebSockets, event streams and gRPC calls may be idle for so long. */
const IDLE = '1h'

/** For the whole site. Responses pass as they come, so that no stream stalls. */
export function proxyDefaults(scope: SiteScope): Statements {
  if (!scope.locations.some(({ pool }) => pool)) return []
  return [
    directive('proxy_http_version', '1.1'),
    directive('proxy_buffering', 'off'),
    ...responseBuffers('proxy', scope),
    ...when(
      scope.locations.some(each => moduleOf(each) === 'grpc'),
      ...grpcBuffer(scope),
    ),
    ...['proxy_cache', 'proxy_intercept_errors'].flatMap(name =>
      when(scope.inherited.has(name), directive(name, 'off')),
    ),
    ...cgiDefaults(scope),
  ]
}

export function timeouts(location: SiteLocation): Statements {
  const { timeout = IDLE, connectTimeout = '2s' } = location
  const module = moduleOf(location)
  return [
    directive(`${module}_connect_timeout`, verbatim(connectTimeout)),
    directive(`${module}_read_timeout`, verbatim(timeout)),
    directive(`${module}_send_timeout`, verbatim(timeout)),
  ]
}

export function passToPool(location: ResolvedLocation, context: SiteScope): Statements {
  const { pool = '', protocol = 'http', timeout = IDLE } = location
  const module = moduleOf(location)
  const target = template`${protocol}://$raft_pool_pass${strippedTarget(location)}`
  return [
    set('raft_pool', verbatim(pool)),
    ...when(maySkipChoice(location, context), slot(`pool ${pool}`, module)),
    snippet('pool-choice'),
    ...responseRewriting(location),
    ...(runsPhp(location) ? [] : stripDirectives(location, context)),
    // A call may be a stream of requests.
    ...when(module === 'grpc', directive('client_body_timeout', verbatim(timeout))),
    ...(usesCgi(location) ? cgiPass(location) : [directive(`${module}_pass`, target)]),
  ]
}

/** A retry could not undo a rewrite, a subrequest would overwrite its notes, and TLS would cost a second context for each location. */
function maySkipChoice(location: ResolvedLocation, { inherited }: SiteContext): boolean {
  const { protocol = 'http', strip, access } = location
  const hasSubrequests = access?.service || inherited.has('auth_request') || inherited.has('mirror')
  const isRewritten = runsPhp(location) ? frontControllerOf(location)?.query : strip
  return (protocol === 'http' || usesCgi(location)) && !isRewritten && !hasSubrequests
}

/** Whether WebSockets and event streams need a location of their own. */
export function hindersStreams(location: SiteLocation): boolean {
  const isPassed = location.pool !== undefined && moduleOf(location) !== 'grpc'
  return (
    isPassed &&
    (Boolean(location.cache || location.bufferResponses) || location.timeout !== undefined)
  )
}

/** Tells the pool which locations may share connections. */
export function poolUseOf(location: SiteLocation, context: SiteContext): PoolUse {
  const words = backendTls(location, context).flatMap(({ name, args }) => [name, ...args])
  const tls = words.some(word => word.includes('$')) ? '?' : words.join(' ')
  const module = moduleOf(location)
  return {
    pool: location.pool ?? '',
    isProxy: module === 'proxy',
    isGrpc: module === 'grpc',
    ...(module === 'fastcgi' && { isFastCgi: true }),
    tls,
  }
}
