/**
 * Renders the option `compress`: gzip for responses with text, which is on by default. A backend
 * can exempt a response with `Cache-Control: no-transform`.
 *
 * `scope.locations` has the site itself and its paths. A location with a `pool` has backends.
 */
import {
  comment,
  directive,
  entry,
  map,
  type Statements,
  when,
} from '../../compiler/output/directives.ts'
import { variable } from '../../compiler/output/values.ts'
import { isProxied } from '../../model/sites/machines.ts'
import type { SiteLocation } from '../../model/sites/parts.ts'
import type { SiteScope } from './context.ts'

/**
 * The media types to compress. text/event-stream is left out, because gzip would delay events.
 * nginx always compresses text/html.
 */
const TYPES = [
  'text/plain',
  'text/css',
  'text/xml',
  'text/csv',
  'text/javascript',
  'application/javascript',
  'application/json',
  'application/xml',
  'application/wasm',
  'image/svg+xml',
] as const

const GZIP: Statements = [
  directive('gzip', 'on'),
  directive('gzip_vary', 'on'),
  directive('gzip_proxied', 'any'),
  directive('gzip_min_length', 1024),
  directive('gzip_types', ...TYPES),
]

/**
 * A variable that turns gzip off for a response with `Cache-Control: no-transform`. Backends need
 * this exemption, because gzip makes an ETag weak, and `If-Match` does not accept a weak ETag.
 *
 * No directive can turn gzip off for a single response, but an njs script can. The variable runs
 * that script, and is the argument of `expires`, because nginx evaluates `expires` just before
 * gzip. Its value is always `off`, so the `expires` line has no other effect.
 */
const NO_TRANSFORM = variable('rn_no_transform', [
  comment(
    'gzip ignores "Cache-Control: no-transform", so a script exempts those responses.',
    '"expires" reads this variable just before gzip decides. Its value is always "off".',
  ),
  directive('js_set', '$rn_skip_gzip', 'raft_site.more.variables.preventGzip'),
  map('$upstream_http_cache_control', 'rn_no_transform', [
    entry('~*no-transform', '$rn_skip_gzip'),
    entry('default', 'off'),
  ]),
])

export function compression({ compress = true }: SiteLocation): Statements {
  return compress ? GZIP : [directive('gzip', 'off')]
}

/** Returns the line that honours a backend's `no-transform`. A site without backends needs none. */
export function noTransform({ compress = true }: SiteLocation, scope: SiteScope): Statements {
  const hasBackends = scope.locations.some(isProxied)
  // If the operator's `http {}` has an `expires` line, the site must not override it.
  const maySet = !scope.inherited.has('expires')
  return when(hasBackends && maySet, directive('expires', compress ? NO_TRANSFORM : 'off'))
}
