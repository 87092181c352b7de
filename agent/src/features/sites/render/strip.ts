/** An application below a path that it does not know: it gets the rest of the path, and its redirects stay below the path. */
import {
  directive,
  entry,
  ifBlock,
  map,
  type Statements,
  set,
  VOLATILE,
  when,
} from '../../../compiler/output/directives.ts'
import { template, text, type Value, variable, verbatim } from '../../../compiler/output/values.ts'
import { isWildcard } from '../../../model/host-names.ts'
import type { ResolvedLocation } from '../../../model/sites/locations.ts'
import { rewriteCause } from './changed-path.ts'
import type { SiteScope } from './context.ts'
import { asUrl, escapeRegex } from './escapes.ts'
import { moduleOf } from './protocols.ts'

/** The path to strip, as in a URL. */
const BASE = 'rn_strip_base'
const NO_DOT_SEGMENT = String.raw`(?![^?]*(?:/|%2f)(?:\.|%2e){1,2}(?:[/?]|%2f|$))`

/**
 * The rest of the target as the visitor has sent it, so that `%2F` stays. Empty if the path is spelled in another way, or has `..`:
 * the backends then get the rest of the normalised path, by which nginx has chosen the location.
 */
const REST = variable('rn_strip_rest', [
  // The compiler may test these lines without the sites that set the variable.
  map('', BASE, []),
  map(template`${variable(BASE)} $request_uri`, 'rn_strip_rest', [
    VOLATILE,
    entry(String.raw`~*^(\S+) ${NO_DOT_SEGMENT}\1(/.*)`, '$2'),
  ]),
])

/** For the method, `Upgrade`, a space and `Accept`. Clients of an API have no use for a redirect, and may not follow it. */
export const PAGE_REQUEST = String.raw`^(?:GET|HEAD) (?:\*/\*$|.*text/html)`

const IS_PAGE = variable('rn_is_page', [
  map('$request_method$http_upgrade $http_accept', 'rn_is_page', [entry(`~${PAGE_REQUEST}`, 1)]),
])

export function isStripped({ strip, base }: ResolvedLocation): boolean {
  return Boolean(strip) && base !== ''
}

/** Whether `/app` leads to `/app/`, without which relative links leave the path. Only for a `PAGE_REQUEST`. */
export function needsFinalSlash(location: ResolvedLocation): boolean {
  return isStripped(location) && !location.exact && location.pool !== undefined && isHttp(location)
}

/** For the block of the path itself. */
export function finalSlashRedirect(location: ResolvedLocation): Statements {
  const target = template`${asUrl(location.base)}/$is_args$args`
  return when(needsFinalSlash(location), ifBlock([IS_PAGE], [directive('return', 301, target)]))
}

/** It ends the rewrite directives of its location. */
export function stripDirectives(location: ResolvedLocation, scope: SiteScope): Statements {
  if (!isStripped(location)) return []
  const { base, keepRedirects } = location
  // After a rewrite or a backend's X-Accel-Redirect, the visitor's target is no longer the path, and must not match.
  const start = template`${rewriteCause(scope)}${asUrl(base)}$upstream_http_x_accel_redirect`
  return [
    ...when(isHttp(location), set(BASE, start)),
    directive('rewrite', verbatim(`(?s)^${escapeRegex(base)}/?(.*)`), '/$1', 'break'),
    ...(isHttp(location) && !keepRedirects ? responsesBelow(asUrl(base), scope.names) : []),
  ]
}

/** What follows the upstream in `proxy_pass`. */
export function strippedTarget(location: ResolvedLocation): Value {
  return isStripped(location) && isHttp(location) ? REST : text('')
}

function isHttp(location: ResolvedLocation): boolean {
  return moduleOf(location) === 'proxy'
}

/** An application that knows the path has it in its URLs already. A cookie for `/` reaches the application as it is. */
function responsesBelow(base: string, names: readonly string[]): Statements {
  const outside = `(?!${escapeRegex(base)}(?:[/?#]|$))`
  const origin = String.raw`(?i:https?://(?:${names.map(hostPattern).join('|')})(?::\d+)?)`
  return [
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
