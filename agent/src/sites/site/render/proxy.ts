/**
 * Renders the directives that pass a location's requests to the backends of its pool: `proxy_pass`
 * or its equivalent for gRPC, FastCGI and uwsgi, with timeouts and cookies.
 *
 * A site has one of two forms (form.ts). In the plain form, the pool has a `Route` and the location
 * names an `upstream` block. In the snippet form there is no route, and an njs script chooses the
 * backend. That script also serves a plain site whose pool has changed (changed-pool.ts).
 *
 * `moduleOf` returns the prefix of a location's directives: `proxy`, `grpc`, `fastcgi` or `uwsgi`.
 * A "transport" is the protocol
 * and the TLS settings for a pool's backends; each transport has its own `upstream` block, named
 * with its own suffix.
 */

import {
  comment,
  type Directive,
  directive,
  type Statements,
  set,
  when,
} from '../../compiler/output/directives.ts'
import {
  concat,
  template,
  text,
  type Value,
  variable,
  verbatim,
} from '../../compiler/output/values.ts'
import type { Route } from '../../model/pools/route.ts'
import type { PoolUse } from '../../model/rules/compiled.ts'
import type { ResolvedLocation } from '../../model/sites/locations.ts'
import { isProxied } from '../../model/sites/machines.ts'
import type { SiteLocation } from '../../model/sites/parts.ts'
import { runsPhp, usesCgi } from '../../model/sites/php.ts'
import { backendTls } from './backend-tls.ts'
import { grpcBuffer, responseBuffers } from './buffering.ts'
import { canaryCookie, chosenPool } from './canary.ts'
import { cgiDefaults } from './cgi-params.ts'
import {
  canFollowPools,
  ifPoolChanged,
  scriptedChoice,
  scriptedRetry,
  successorOr,
} from './changed-pool.ts'
import { includeSnippet, type SiteContext, type SiteScope } from './context.ts'
import { backendFailurePages } from './error-pages.ts'
import { routeFor } from './form.ts'
import { frontControllerQuery } from './php.ts'
import { nginxModuleOf } from './protocols.ts'
import { responseRewriting } from './response-rewriting.ts'
import { handOverHashed, nextUpstream, retryDirectives, singleAttemptDirectives } from './retry.ts'
import { passedUrl, stripDirectives } from './strip.ts'
import { stickyCookie, transportOf, upstreamOf, withoutKeepalive } from './upstreams.ts'

/**
 * The default timeout. It is long, because WebSockets, event streams and gRPC calls may be idle.
 */
const IDLE_TIMEOUT = '1h'
const CONNECT_TIMEOUT = '2s'
/** The variable with the pool's name, for the logs and the cache key. */
const POOL_NAME = 'raft_pool_name'
/** The backend that the njs script has chosen. */
const SCRIPTED_TARGET = variable('raft_pool_pass')

/**
 * Returns the server block's lines for a site with backends. Responses are not buffered, so that no
 * stream stalls.
 */
export function proxyDefaults(scope: SiteScope): Statements {
  if (!scope.locations.some(isProxied)) return []
  return [
    directive('proxy_http_version', '1.1'),
    directive('proxy_buffering', 'off'),
    ...responseBuffers('proxy', scope),
    ...when(
      scope.locations.some(location => nginxModuleOf(location) === 'grpc'),
      ...grpcBuffer(scope),
    ),
    ...cgiDefaults(scope),
  ]
}

export function timeouts(location: SiteLocation): Statements {
  const { timeout = IDLE_TIMEOUT, connectTimeout = CONNECT_TIMEOUT } = location
  const module = nginxModuleOf(location)
  return [
    directive(`${module}_connect_timeout`, verbatim(connectTimeout)),
    directive(`${module}_read_timeout`, verbatim(timeout)),
    directive(`${module}_send_timeout`, verbatim(timeout)),
  ]
}

/**
 * Returns the lines for a request's first attempt.
 * @param settings the other lines of the location
 * @param retry the named location for retries (retry.ts), unless nginx or a script retries
 */
export function passToPool(
  location: ResolvedLocation,
  scope: SiteScope,
  settings: Statements,
  retry?: Value,
): Statements {
  const { pool = '', timeout = IDLE_TIMEOUT } = location
  const module = nginxModuleOf(location)
  const route = routeFor(location, scope.form)
  const upstream = route ? firstUpstream(route, location, scope) : SCRIPTED_TARGET
  // A 502 or 504 leads to the location for retries, or else to the site's error pages.
  const failureHandling = (): Statements =>
    retry ? singleAttemptDirectives(module, retry) : backendFailurePages(scope)

  const followsPool = route !== undefined && canFollowPools(scope)
  const scriptedPass = [...scriptedRetry(settings), passTo(SCRIPTED_TARGET, location, scope)]
  const untilReload = ifPoolChanged([
    ...scriptedChoice(pool, cookieVariables(location, scope)),
    ...scriptedPass,
  ])

  // With a `route`, these lines name the pool and handle failures. Without one, the snippet
  // pool-choice.conf does both.
  return [
    ...(route
      ? poolNameDirectives(route)
      : [set('raft_pool', verbatim(pool)), includeSnippet('pool-choice')]),
    ...(route ? failureHandling() : []),
    ...when(followsPool, untilReload),
    ...responseRewriting(location),
    // PHP may get an extra query for its front controller, the script that gets all URLs without a
    // file. Other backends may get the path without its prefix (option `strip`).
    ...(runsPhp(location)
      ? frontControllerQuery(location, followsPool ? ifPoolChanged(scriptedPass) : undefined)
      : stripDirectives(location, scope)),
    // A gRPC call may stream its request body, with long pauses.
    ...when(module === 'grpc', directive('client_body_timeout', verbatim(timeout))),
    passTo(upstream, location, scope),
  ]
}

/** Returns the directives for the retry location (retry.ts). */
export function retryPassDirectives(
  route: Route,
  location: ResolvedLocation,
  scope: SiteScope,
): Statements {
  return [
    ...backendFailurePages(scope),
    ...retryDirectives(route, nginxModuleOf(location), canFollowPools(scope)),
    ...passAgain(route, location, scope, upstreamOf(route, transportOf(location, scope))),
  ]
}

/**
 * Returns the directives for the resend location (retry.ts).
 * @param names of the named locations: `next` gets a failed request. Only a pool with a hash has `rehash`.
 */
export function resendPassDirectives(
  route: Route,
  location: ResolvedLocation,
  scope: SiteScope,
  names: { readonly next: Value; readonly rehash: Value | undefined },
): Statements {
  const { next, rehash } = names
  const { cookie, hash } = route.balance ?? {}
  // A sticky cookie would choose the unreachable backend again.
  const backends = cookie ? { ...route, balance: undefined } : route
  return [
    ...(hash && rehash ? handOverHashed(route.pool, hash, rehash) : []),
    ...singleAttemptDirectives(nginxModuleOf(location), next),
    ...passAgain(route, location, scope, upstreamOf(backends, transportOf(location, scope))),
  ]
}

/**
 * Returns the directives for the rehash location (retry.ts). Only `*_next_upstream` can choose the
 * backend that follows in the order of the hash. Its first attempt goes to the unreachable backend
 * again. After a failure on a keepalive connection, nginx would grant itself a third attempt.
 */
export function rehashPassDirectives(
  route: Route,
  location: ResolvedLocation,
  scope: SiteScope,
): Statements {
  const upstream = upstreamOf(route, withoutKeepalive(transportOf(location, scope)))
  return [
    ...backendFailurePages(scope),
    ...nextUpstream(nginxModuleOf(location), 2),
    ...passAgain(route, location, scope, upstream),
  ]
}

/**
 * Returns the lines that pass a request on after its first attempt, which has already rewritten
 * the path. A request that has failed on a canary goes to the stable pool.
 */
function passAgain(
  route: Route,
  location: ResolvedLocation,
  scope: SiteScope,
  upstream: Value,
): Statements {
  const stripLines = runsPhp(location) ? [] : stripDirectives(location, scope)
  const { lines, target } = canFollowPools(scope)
    ? successorOr(upstream)
    : { lines: [], target: upstream }
  return [
    ...when(route.canary, set(POOL_NAME, text(route.pool))),
    ...responseRewriting(location),
    // The option `strip` has already changed the path. Only its `proxy_*` lines, which change the
    // response, are repeated.
    ...stripLines.filter(line => line.type === 'directive' && line.name.startsWith('proxy_')),
    ...lines,
    passTo(target, location, scope),
  ]
}

/**
 * Returns the `add_header` lines for the cookie of sticky sessions or of a canary. The snippet form
 * needs no such lines, because the njs script sets these cookies.
 */
export function poolCookies(location: SiteLocation, scope: SiteScope): Statements {
  return cookieVariables(location, scope).map(cookie =>
    directive('add_header', 'Set-Cookie', cookie, 'always'),
  )
}

function cookieVariables(location: SiteLocation, scope: SiteScope): readonly Value[] {
  const route = routeFor(location, scope.form)
  if (route === undefined) return []
  const sticky = route.balance?.cookie ? [stickyCookie(route, transportOf(location, scope))] : []
  return route.canary ? canaryCookie(route.canary.rule) : sticky
}

/**
 * Returns the lines that store the pool's name in a variable. If the pool has a canary, these lines
 * also choose between the stable pool and the canary.
 */
function poolNameDirectives({ pool, canary }: Route): Statements {
  if (canary === undefined) return [set(POOL_NAME, text(pool))]
  return [
    set(POOL_NAME, chosenPool(pool, canary.rule)),
    comment('For the traffic log: the stable pool, and the chosen one.'),
    set('rn_id', template`${pool} ${variable(POOL_NAME)}`),
  ]
}

/**
 * Returns the name of the `upstream` block for the first attempt. With a canary, nginx builds that
 * name for each request from the chosen pool. The result then carries the definitions of both
 * pools' blocks, so that the compiler writes both.
 */
function firstUpstream(route: Route, location: SiteLocation, scope: SiteScope): Value {
  const transport = transportOf(location, scope)
  const stable = upstreamOf(route, transport)
  if (route.canary === undefined) return stable
  const { definitions } = concat([stable, upstreamOf(route.canary.backends, transport)])
  return {
    ...template`${variable(POOL_NAME)}${transport.suffix}`,
    ...(definitions && { definitions }),
  }
}

function passTo(upstream: Value, location: ResolvedLocation, scope: SiteScope): Directive {
  const { protocol = 'http' } = location
  const target = template`${protocol}://${upstream}${passedUrl(location, scope)}`
  return directive(`${nginxModuleOf(location)}_pass`, usesCgi(location) ? upstream : target)
}

/**
 * Returns true if the location has a cache, buffering or a timeout, which would stall or end a
 * stream. WebSockets and event streams then need a location of their own.
 */
export function breaksStreaming(location: SiteLocation): boolean {
  const isPassed = location.pool !== undefined && nginxModuleOf(location) !== 'grpc'
  return (
    isPassed &&
    (Boolean(location.cache || location.bufferResponses) || location.timeout !== undefined)
  )
}

/**
 * Describes how a location in the snippet form connects to its pool. The compiler compares these
 * descriptions to decide which locations may share keepalive connections.
 */
export function poolUseOf(location: SiteLocation, context: SiteContext): PoolUse {
  const words = backendTls(location, context).flatMap(({ name, args }) => [name, ...args])

  // `?` stands for TLS settings that depend on the request.
  const tls = words.some(word => word.includes('$')) ? '?' : words.join(' ')
  const module = nginxModuleOf(location)
  return {
    pool: location.pool ?? '',
    isProxy: module === 'proxy',
    isGrpc: module === 'grpc',
    ...(module === 'fastcgi' && { isFastCgi: true }),
    tls,
  }
}
