/**
 * Renders the option `machine`: nginx passes requests to a deployed state machine ("machine"),
 * through a socket that the agent of its own host keeps for visitors.
 */

import {
  CORS_HEADER,
  LIMITS_HEADER,
  type Purpose,
  SITE_HEADER,
  USER_HEADER,
} from '../../../types/visitors.ts'
import {
  block,
  comment,
  directive,
  entry,
  ifBlock,
  map,
  type Statements,
  when,
} from '../../compiler/output/directives.ts'
import { serverLine } from '../../compiler/output/upstreams.ts'
import { template, text, type Value, variable, verbatim } from '../../compiler/output/values.ts'
import { corsOf } from '../../model/sites/cors.ts'
import type { ResolvedLocation } from '../../model/sites/locations.ts'
import { machinesOf } from '../../model/sites/machines.ts'
import { knowsUser } from '../../model/sites/parts.ts'
import { limitsForAgent } from './connection-limit.ts'
import { override, passHeader, type SiteScope } from './context.ts'
import { ALLOWED_ORIGIN } from './cors.ts'
import { escapeForUrl, escapeRegex } from './escapes.ts'
import { FORWARDED_HOST } from './host-header.ts'
import { http3Headers } from './http3.ts'
import { type Header, headersOf, identityVariable, REMOVED, setHeaders } from './request-headers.ts'
import { responseRewriting } from './response-rewriting.ts'
import { passedUrl, stripDirectives } from './strip.ts'
import { namedMap, settableVariable } from './variables.ts'

const IS_EVENT_SOURCE = namedMap('rn_is_watcher', template`$request_method $http_accept`, [
  entry('GET text/event-stream', 1),
])

/** njs/src/rules/handlers/answer.ts reads it, and closes the connection in place of a 429. */
const WATCHER = settableVariable('rn_watcher')

/** For the server block, because rate limits apply before nginx chooses a location. */
export function markWatchers({ locations }: SiteScope): Statements {
  const hasMachine = locations.some(({ machine }) => machine !== undefined)
  return when(hasMachine, directive('set', WATCHER, IS_EVENT_SOURCE))
}

/**
 * Closes the connection. An `EventSource` then tries again, whereas it gives up after an error status. An empty stream would
 * do that too, but an `auth_request` has its visitor's headers, and would take the 200 for admission.
 */
export const RETRY_LATER: Statements = [directive('return', 444)]

/** @param forEventSource the `error_page` lines for such a client */
export function passToMachine(
  location: ResolvedLocation,
  scope: SiteScope,
  forEventSource: Statements,
): Statements {
  return [
    ...setHeaders('proxy', [
      ...headersOf(location, scope),
      ...agentHeaders(location.machine ?? '', 'target', location.base, scope),
      [USER_HEADER, verifiedUser(location, scope)],
      [CORS_HEADER, corsOf(location) ? ALLOWED_ORIGIN : REMOVED],
    ]),
    ifBlock([IS_EVENT_SOURCE], forEventSource),
    // A further nginx in front would hold back events without this header.
    ...passHeader('proxy', 'X-Accel-Buffering', scope),
    ...responseRewriting(location),
    ...stripDirectives(location, scope),
    ...passToAgent(passedUrl(location, scope), scope),
  ]
}

/** Returns all headers that the agent believes, so that no visitor can send one. */
export function agentHeaders(
  name: string,
  purpose: Purpose,
  base: string,
  scope: SiteScope,
): Header[] {
  const host = new Map(http3Headers(scope)).get('X-Forwarded-Host') ?? FORWARDED_HOST
  const origin = template`$raft_scheme://${host}`
  return [
    ['Connection', REMOVED],
    ['Upgrade', REMOVED],
    [SITE_HEADER, template`${name} ${purpose} $remote_addr ${escapeForUrl(base)} ${origin}`],
    [USER_HEADER, REMOVED],
    [CORS_HEADER, REMOVED],
    [LIMITS_HEADER, limitsForAgent(scope)],
    // After a reload, the agent ends the streams that keep an old worker alive.
    ['x-raft-worker', variable('pid')],
  ]
}

export function passToAgent(target: Value, scope: SiteScope): Statements {
  return [
    comment('Any request may run a command, so none is repeated.'),
    directive('proxy_next_upstream', 'off'),
    // The agent must learn that a visitor has left.
    ...override(scope, 'proxy_ignore_client_abort', 'off'),
    directive('proxy_pass', template`http://${agentUpstream(scope)}${target}`),
  ]
}

/** For the http block. `/readyz/SITE` in server.conf reads this variable. */
export function markMachineSites(sites: readonly Pick<SiteScope, 'site' | 'names'>[]): Statements {
  const entries = sites
    .filter(({ site }) => [site, ...(site.paths ?? [])].some(part => machinesOf(part).length > 0))
    .flatMap(({ names }) => names.map(name => entry(`~*^/readyz/${escapeRegex(name)}$`, 1)))
  const note = comment(
    'These sites are ready only while an agent or the relay takes their visitors.',
  )
  return when(entries.length > 0, map('$uri', 'rn_has_module', [note, ...entries]))
}

function agentUpstream({ namePrefix: prefix, visitorSocket }: SiteScope): Value {
  // No URL can have `^` in its host, so no site can name this block as its access service.
  const name = `${prefix}^modules`
  const lines = [
    serverLine(`unix:${visitorSocket}`, 'max_fails=0'),
    directive('keepalive', 64),
    directive('keepalive_requests', 1_000_000),
    // A stopping agent waits until nginx has closed its connections.
    directive('keepalive_timeout', '1s'),
  ]
  const statements = [block('upstream', [verbatim(name)], lines)]
  return { source: name, definitions: [{ name: `upstream ${name}`, statements }] }
}

function verifiedUser({ access }: ResolvedLocation, { site }: SiteScope): Value {
  if (knowsUser(access)) return variable('remote_user')
  if (access?.service?.headers?.length) return identityVariable(0)
  return site.clientCertificates ? variable('ssl_client_s_dn') : text('')
}
