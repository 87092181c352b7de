/**
 * Renders the option `strip`, which removes a path prefix before a request goes to the backend.
 * With the path `/app` (the location's `base`), a request for `/app/users` reaches the backend as
 * `/users`. In the response, the prefix is added to redirects and to the paths of cookies.
 */
import {
  comment,
  directive,
  entry,
  ifBlock,
  map,
  type Statements,
  set,
  VOLATILE,
  when,
} from '../../compiler/output/directives.ts'
import { template, text, type Value, variable, verbatim } from '../../compiler/output/values.ts'
import { isWildcard } from '../../model/host-names.ts'
import type { ResolvedLocation } from '../../model/sites/locations.ts'
import { targetsOf } from '../../model/sites/options/table.ts'
import { pathChangeVariable } from './changed-path.ts'
import type { SiteScope } from './context.ts'
import { escapeForUrl, escapeRegex, NO_DOT_SEGMENT } from './escapes.ts'
import { nginxModuleOf } from './protocols.ts'
import { keepsSentCaptures, SENT_URL } from './rewrites.ts'
import { digestNamedMap, namedMap, settableVariable } from './variables.ts'

/** The name of the variable with the prefix to strip, escaped as in a URL. */
const PREFIX_VARIABLE = 'rn_strip_base'

/**
 * The part of the request's URI after the prefix, exactly as the visitor has sent it, so that `%2F`
 * is kept. The variable is empty in three cases: the prefix is spelled in another way; the path has
 * a `.` or `..` segment; the rest begins with `//`, which URL parsers read as a host. If the
 * variable is empty, `proxy_pass` sends the normalised path without the prefix.
 */
const STRIPPED_URI = variable('rn_stripped', [
  // This empty map declares the variable, because `nginx -t` may run without the sites that set it.
  map('', PREFIX_VARIABLE, []),
  map(template`${variable(PREFIX_VARIABLE)} $request_uri`, 'rn_stripped', [
    comment('The URL without that prefix, as it was sent. Empty: nginx sends the normalised path.'),
    VOLATILE,
    entry(String.raw`~*^(\S+) ${NO_DOT_SEGMENT}\1(/(?!/).*)`, '$2'),
  ]),
])

/** `SENT_URL` as it was before the prefix was removed. */
const SENT_BEFORE_STRIP = settableVariable('rn_sent_whole')

/**
 * Matches a browser's request for a page. The expression is applied to `REQUEST`, which joins the
 * method, `Upgrade`, a space and `Accept`. Requests of API clients do not match, because these
 * clients may not follow a redirect.
 */
const PAGE_REQUEST = '^(?:GET|HEAD) .*text/html'
/** Like `PAGE_REQUEST`, but also matches a client that accepts all media types, such as curl. */
const PAGE_OR_ANY_REQUEST = String.raw`^(?:GET|HEAD) (?:\*/\*$|.*text/html)`
const REQUEST = template`$request_method$http_upgrade $http_accept`

/**
 * Returns a regular expression for the requests that are redirected from `/app` to `/app/`. If the
 * paths of a site lead to several targets, such as two pools, only browsers are redirected. A site
 * with a single target is treated as one web application, so clients like curl are redirected too.
 */
export function slashRedirectRequestRegex(locations: readonly ResolvedLocation[]): string {
  // `owner` is the entry of `paths` that sets a location's target, or undefined if the site does.
  const targets = locations
    .filter(location => targetsOf({ ...location }).length > 0)
    .map(({ owner }) => owner)
  return new Set(targets).size > 1 ? PAGE_REQUEST : PAGE_OR_ANY_REQUEST
}

export function isStripped({ strip, base }: ResolvedLocation): boolean {
  return Boolean(strip) && base !== ''
}

/**
 * Whether `/app` redirects to `/app/`. Without the final slash, a browser would resolve the page's
 * relative links outside `/app`.
 */
export function needsFinalSlash(location: ResolvedLocation): boolean {
  return isStripped(location) && !location.exact && location.pool !== undefined && isHttp(location)
}

/** Returns the redirect from `/app` to `/app/`, for the block `location = /app`. */
export function finalSlashRedirect(location: ResolvedLocation, scope: SiteScope): Statements {
  if (!needsFinalSlash(location)) return []
  const regex = slashRedirectRequestRegex(scope.locations)
  const name = regex === PAGE_REQUEST ? 'rn_wants_html' : 'rn_is_page'
  const isPage = namedMap(name, REQUEST, [entry(`~${regex}`, 1)])
  const target = template`${escapeForUrl(location.base)}/$is_args$args`
  return [ifBlock([isPage], [directive('return', 301, target)])]
}

/**
 * Returns the lines that remove the prefix. Their `rewrite` has the flag `break`, so nginx runs no
 * later `set`, `if` or `rewrite` of the location.
 */
export function stripDirectives(location: ResolvedLocation, scope: SiteScope): Statements {
  if (!isStripped(location)) return []
  const { base, keepRedirects } = location

  // After a rewrite or a backend's X-Accel-Redirect, `$request_uri` is no longer the path to serve,
  // so `STRIPPED_URI` must be empty. To achieve that, the prefix is wrapped in two variables that
  // are normally empty: the one that a rewrite sets (`pathChangeVariable`), and the
  // X-Accel-Redirect header. If either has a value, the wrapped prefix no longer matches
  // `$request_uri`, and the map yields an empty value.
  const prefixToMatch = template`${pathChangeVariable(scope)}${escapeForUrl(base)}$upstream_http_x_accel_redirect`
  return [
    ...when(keepsSpelling(location), set(PREFIX_VARIABLE, prefixToMatch)),
    ...when(
      keepsSpelling(location) && keepsSentCaptures(scope),
      directive('set', SENT_BEFORE_STRIP, SENT_URL),
    ),
    directive('rewrite', verbatim(`(?s)^${escapeRegex(base)}/?(.*)`), '/$1', 'break'),
    ...(isHttp(location) && !keepRedirects ? prefixResponses(escapeForUrl(base), scope.names) : []),
  ]
}

/** Returns what follows the upstream in `proxy_pass`: the URL after `strip` or a rewrite, with its escapes. */
export function passedUrl(location: ResolvedLocation, scope: SiteScope): Value {
  if (!keepsSpelling(location)) return text('')
  if (!keepsSentCaptures(scope)) return isStripped(location) ? STRIPPED_URI : text('')
  if (!isStripped(location)) return SENT_URL
  // `STRIPPED_URI` is empty after a rewrite, and this variable is empty without one.
  const afterRewrite = digestNamedMap('strip', SENT_BEFORE_STRIP, [
    VOLATILE,
    entry(`~*^${escapeRegex(escapeForUrl(location.base))}(/(?!/).*)`, '$1'),
  ])
  return template`${STRIPPED_URI}${afterRewrite}`
}

/**
 * Returns true if the backend gets the path as the visitor has sent it, not normalised by nginx.
 */
function keepsSpelling(location: ResolvedLocation): boolean {
  return isHttp(location) && !location.normalizePath
}

function isHttp(location: ResolvedLocation): boolean {
  return nginxModuleOf(location) === 'proxy'
}

/**
 * Returns the lines that add the prefix to the backend's redirects and cookie paths. A value that
 * already has the prefix is not changed. A cookie for `/` is not changed either, because browsers
 * send it for every path anyway.
 */
function prefixResponses(base: string, names: readonly string[]): Statements {
  const outside = `(?!${escapeRegex(base)}(?:[/?#]|$))`
  const origin = String.raw`(?i:https?://(?:${names.map(hostPattern).join('|')})(?::\d+)?)`
  return [
    comment("The backends' redirects and cookie paths get the prefix, unless they have it."),
    directive(
      'proxy_redirect',
      verbatim(`~^(${origin}|(?!//))${outside}(/.*)`),
      template`$1${base}$2`,
    ),
    directive('proxy_cookie_path', verbatim(`~^${outside}(/.+)`), template`${base}$1`),
  ]
}

function hostPattern(name: string): string {
  return isWildcard(name) ? `[^/]+${escapeRegex(name.slice(1))}` : escapeRegex(name)
}
