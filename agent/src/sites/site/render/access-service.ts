/**
 * Renders the option `access.service`: nginx asks a login service, such as Authelia or
 * oauth2-proxy, whether each request is allowed (`auth_request`).
 *
 * A protected location gets the lines of `authRequestDirectives`. The server block gets one
 * internal location for each service, which sends the subrequest, and the location `@sign-in`,
 * which redirects a visitor to the login page after a 401.
 */

import { isIP } from 'node:net'
import { isDeepStrictEqual } from 'node:util'
import {
  FIELDS_HEADER,
  RATES_HEADER,
  REFUSAL_HEADER,
  STATUS_HEADER,
} from '../../../types/visitors.ts'
import {
  comment,
  directive,
  entry,
  ifBlock,
  location,
  map,
  returnIf,
  type Statements,
  set,
  VOLATILE,
  when,
} from '../../compiler/output/directives.ts'
import { template, text, type Value, variable, verbatim } from '../../compiler/output/values.ts'
import type { ResolvedLocation } from '../../model/sites/locations.ts'
import { accessMachineOf, type MachineRoute, machineRouteOf } from '../../model/sites/machines.ts'
import type { SiteLocation } from '../../model/sites/parts.ts'
import { accelRedirectGuard } from './accel-redirect.ts'
import { tlsDirectives } from './backend-tls.ts'
import { responseBuffers } from './buffering.ts'
import type { SiteScope } from './context.ts'
import { escapeForUrl } from './escapes.ts'
import { visitedHost } from './http3.ts'
import { agentHeaders, passToAgent } from './machines.ts'
import {
  forwardingHeaders,
  type Header,
  identityVariable,
  REMOVED,
  setHeaders,
} from './request-headers.ts'
import { certificateHeaders } from './tls.ts'
import { digestNamedMap, namedMap, responseHeader, settableVariable } from './variables.ts'

type Service = NonNullable<NonNullable<SiteLocation['access']>['service']>

/** The `Set-Cookie` lines of the login service. nginx joins them with commas; before 1.23 it has only the first. */
const JOINED_COOKIES = settableVariable('rn_auth_cookie')
const COOKIES_MAX = 4
/** Unlike the comma in the date of `Expires`, it is followed by a cookie's name. */
const COOKIE_SEPARATOR = String.raw`, (?=[^\s;,=]+=)`

/** These directives pass the service's cookies on to the visitor. A browser takes only one cookie from each line. */
export const SERVICE_COOKIES: Statements = Array.from({ length: COOKIES_MAX }, (_, index) => {
  const pattern = `~^(?:.+?${COOKIE_SEPARATOR}){${index}}(.+?)(?:${COOKIE_SEPARATOR}|$)`
  const cookie = namedMap(`rn_cookie_${index}`, JOINED_COOKIES, [entry(pattern, '$1')])
  return directive('add_header', 'Set-Cookie', cookie, 'always')
})

const SIGN_IN = '@sign-in'
const NO_CHECKS = [
  directive('allow', 'all'),
  directive('auth_basic', 'off'),
  directive('auth_request', 'off'),
]
/**
 * The content of the location `@sign-in`. `$rn_al` holds the URL of the login page. That variable
 * cannot be renamed, because the njs script and files exported by `site show --nginx` use it.
 */
const SIGN_IN_DIRECTIVES = [
  comment('Redirects to the URL in $rn_al. After a "+", the script appends the original URL.'),
  returnIf(401, '$rn_al', '=', ''),
  // `$raft_rule` tells the logs what has stopped the request.
  set('raft_rule', 'auth'),
  ...NO_CHECKS,
  directive('js_content', 'raft_site.more.variables.signIn'),
]
/** The same location in a site that asks a machine. */
const REFUSAL_DIRECTIVES = [
  comment("Responds with the machine's status and body, or redirects to the URL in $rn_al."),
  ...NO_CHECKS,
  directive('js_content', 'raft_site.more.variables.refuse'),
]

/** The request headers that Authelia, Authentik and oauth2-proxy read. */
function serviceHeaders(scope: SiteScope): Header[] {
  const host = visitedHost(scope)
  const originalUrl = template`$raft_scheme://${host}$request_uri`
  return [
    ['Content-Length', REMOVED],
    ['Connection', text('close')],
    ['X-Real-IP', variable('remote_addr')],
    ...forwardingHeaders(undefined, scope),
    ['X-Forwarded-For', variable('remote_addr')],
    ['X-Forwarded-Method', variable('request_method')],
    ['X-Original-Method', variable('request_method')],
    ['X-Forwarded-Proto', variable('raft_scheme')],
    ['X-Forwarded-Host', host],
    ['X-Forwarded-Uri', variable('request_uri')],
    ['X-Original-URI', variable('request_uri')],
    ['X-Original-URL', originalUrl],
    ['X-Auth-Request-Redirect', originalUrl],
    ...certificateHeaders(scope),
  ]
}

/**
 * Returns the lines that make a location ask the login service. They also save headers of the
 * service's response in variables.
 */
export function authRequestDirectives(service: Service, scope: SiteScope): Statements {
  const { headers = [], signIn } = service
  const asked = serviceLocationName(service, servicesOf(scope))
  const read = machineRouteOf(service.url) ? headerOrSaved : responseHeader
  const save = (name: string, into: Value) => directive('auth_request_set', into, read(name, into))
  // The leading `+` tells the njs script in `@sign-in` to append the URL that the visitor wanted.
  const target = signIn ? template`+${escapeForUrl(signIn)}` : responseHeader('Location')
  return [
    directive('auth_request', verbatim(asked)),
    directive('auth_request_set', '$rn_al', target),
    save('Set-Cookie', JOINED_COOKIES),
    ...saveVerdict(asked, scope),
    // `headers` names the service's response headers that identify the visitor. Each is saved in a
    // variable, and passed on to the backends.
    ...headers.map((name, index) => save(name, identityVariable(index))),
  ]
}

/** Returns the line that sends a 401 to `@sign-in`, if the location has a login service. */
export function signInErrorPage(location: SiteLocation, scope: SiteScope): Statements {
  if (!location.access?.service) return []
  return [directive('error_page', 401, '=', verbatim(signInName(location, scope)))]
}

/** A machine's refusal has the headers of its path. So paths with other headers than the site's get copies of `@sign-in`. */
function signInName({ headers, headersFrom }: SiteLocation, scope: SiteScope): string {
  const hasSameHeaders = (other: SiteLocation): boolean =>
    isDeepStrictEqual([other.headers, other.headersFrom], [headers, headersFrom])
  const first = asksMachine(scope) ? scope.locations.findIndex(hasSameHeaders) : 0
  return first > 0 ? `${SIGN_IN}-${first}` : SIGN_IN
}

/** Returns the internal location of each distinct service, and `@sign-in`. */
export function serviceLocations(
  scope: SiteScope,
  headersOf: (location: ResolvedLocation, scope: SiteScope) => Statements,
): Statements {
  const services = servicesOf(scope)
  if (services.length === 0) return []
  const byName = new Map(services.map(service => [serviceLocationName(service, services), service]))
  const blocks = [...byName].map(([exact, { url, headers: fields = [] }]) => {
    const route = machineRouteOf(url)
    const lines = route
      ? [
          ...withoutBody(scope),
          ...askMachine({ ...route, fields }, exact, serviceHeaders(scope), scope),
        ]
      : subrequest(new URL(url), scope)
    return location({ exact }, [
      comment('Asks the login service. No visitor can send this path, because it lacks the slash.'),
      directive('internal'),
      ...accelRedirectGuard(scope),
      ...lines,
    ])
  })
  const paths = new Map(scope.locations.map(path => [signInName(path, scope), path]))
  // `accelRedirectGuard` keeps a backend from sending a request here by X-Accel-Redirect.
  const signIns = [...paths].map(([named, { headers, headersFrom }]) =>
    location({ named }, [
      ...accelRedirectGuard(scope),
      ...(named === SIGN_IN
        ? []
        : headersOf({ ...scope.locations[0], headers, headersFrom }, scope)),
      ...(asksMachine(scope)
        ? [...preferErrorPages(scope), ...REFUSAL_DIRECTIVES]
        : SIGN_IN_DIRECTIVES),
    ]),
  )
  return [...blocks, ...signIns]
}

function servicesOf({ locations }: SiteScope): Service[] {
  return locations.flatMap(({ access }) => access?.service ?? [])
}

/** Returns the name of the service's internal location, such as `raft-access-1`. */
function serviceLocationName(service: Service, services: readonly Service[]): string {
  // A machine's verdict is saved together with the headers, so it holds only for the same list of them.
  const keyOf = ({ url, headers }: Service): string =>
    machineRouteOf(url) ? `${url} ${headers}` : url
  return `raft-access-${services.findIndex(other => keyOf(other) === keyOf(service)) + 1}`
}

/** Returns the lines that send a request's headers to the service. */
function subrequest(url: URL, scope: SiteScope): Statements {
  const { protocol, host, hostname, port, pathname, search } = url
  // `addressOf` looks the name up in /etc/hosts, which nginx's resolver does not read.
  const address = scope.addressOf(hostname) ?? hostname
  const isIpAddress = isIP(address.replace(/[[\]]/g, '')) !== 0

  // nginx resolves the host name in `proxy_pass` at start-up, and does not start if that fails. If
  // the URL contains a variable, nginx resolves the name for each request instead. So a URL with a
  // host name gets `$is_args`, which is always empty in this subrequest.
  const lookupDeferral = isIpAddress ? '' : variable('is_args')

  const path = `${pathname}${search}`.replaceAll('$', '%24')
  const resolver = directive('resolver', ...scope.resolvers.map(verbatim), 'valid=10s')
  return [
    // `inherited` has the directives of the operator's `http {}`.
    ...when(!isIpAddress && !scope.inherited.has('resolver'), resolver),
    ...(protocol === 'https:' ? tlsDirectives('proxy', { name: hostname }, scope) : []),
    ...withoutBody(scope),
    ...setHeaders('proxy', [['Host', text(host)], ...serviceHeaders(scope)]),
    directive(
      'proxy_pass',
      template`${protocol}//${address}${port && `:${port}`}${path}${lookupDeferral}`,
    ),
  ]
}

function withoutBody(scope: SiteScope): Statements {
  return [
    directive('proxy_pass_request_body', 'off'),
    directive('client_max_body_size', 0),
    directive('proxy_http_version', '1.1'),
    directive('proxy_connect_timeout', '2s'),
    directive('proxy_read_timeout', '30s'),
    ...responseBuffers('proxy', scope),
  ]
}

// What is added if the service is a machine. A machine may count requests, so it may
// refuse one with 429, and is asked only once for each. nginx would ask again after every internal
// redirect, such as that to an index file. The agent puts the status and the body of a refusal, and
// the headers about rate limits, into headers of its response. Scripts pass them on to the visitor.

/** The location that was asked last, and its status. */
const VERDICT = settableVariable('rn_auth_last')
const REAL_STATUS = settableVariable('rn_auth_status')
const RETRY_AFTER = settableVariable('rn_auth_retry')
const BODY = settableVariable('rn_auth_body')
const RATES = settableVariable('rn_auth_rates')

/** This variable is always empty. The script that adds the headers runs only if the machine has given some. */
const SHOW_RATES = variable('rn_auth_show', [
  directive('js_set', '$rn_add_rates', 'raft_site.more.variables.showRates'),
  map(RATES, 'rn_auth_show', [entry('', ''), entry('default', '$rn_add_rates')]),
])

/** Returns the header of the machine's response, or `saved` if the machine was not asked again. */
export function headerOrSaved(name: string, saved: Value): Value {
  return digestNamedMap('saved', variable('upstream_status'), [
    VOLATILE,
    // The variable is declared, because `nginx -t` may run without the sites that set it.
    entry('', settableVariable(saved.source.slice(1))),
    entry('default', responseHeader(name)),
  ])
}

/** @param asked the name of the location that sends the subrequest */
export function saveVerdict(asked: string, scope: SiteScope): Statements {
  return when(
    asksMachine(scope),
    directive('auth_request_set', VERDICT, template`${asked} $status`),
    directive('auth_request_set', REAL_STATUS, responseHeader(STATUS_HEADER)),
    directive('auth_request_set', RETRY_AFTER, responseHeader('Retry-After')),
    directive('auth_request_set', BODY, responseHeader(REFUSAL_HEADER)),
    directive('auth_request_set', RATES, headerOrSaved(RATES_HEADER, RATES)),
  )
}

/** `fields` has the names of `--auth-header`. */
export function askMachine(
  { name, target, fields }: MachineRoute & { readonly fields: readonly string[] },
  asked: string,
  headers: readonly Header[],
  scope: SiteScope,
): Statements {
  return [
    comment('The machine has admitted this request before an internal redirect.'),
    returnIf(204, VERDICT, '~', verbatim(`^${asked} 2`)),
    ...setHeaders('proxy', [
      ['Host', variable('host')],
      ...headers,
      ...agentHeaders(name, 'access', '', scope),
      // nginx would send no empty header.
      [FIELDS_HEADER, text(fields.join().toLowerCase() || ',')],
    ]),
    ...passToAgent(text(target), scope),
  ]
}

/** For the location that gets each 401. A browser gets the site's error page, if there is one, in place of the machine's JSON. */
export function preferErrorPages({ locations }: SiteScope): Statements {
  const statuses = new Set(locations.flatMap(({ errorPages = {} }) => Object.keys(errorPages)))
  const wantsPage = digestNamedMap('page', template`${REAL_STATUS} $http_accept`, [
    entry(`~^(?:${[...statuses].join('|')}) .*text/html`, 1),
  ])
  return when(statuses.size > 0, ifBlock([wantsPage], [directive('set', BODY, '')]))
}

/** Returns a variable that is 1 once the access service has not admitted the request. Null if the site asks no machine. */
export function machineRefusal(scope: SiteScope): Value | null {
  return asksMachine(scope)
    ? namedMap('rn_auth_failed', VERDICT, [VOLATILE, entry('~ [^2]', 1)])
    : null
}

export function rateHeaders(scope: SiteScope): Statements {
  return when(
    asksMachine(scope),
    directive('add_header', 'Retry-After', RETRY_AFTER, 'always'),
    directive('add_header', 'RateLimit', SHOW_RATES, 'always'),
  )
}

export function asksMachine({ locations }: SiteScope): boolean {
  return locations.some(accessMachineOf)
}
