import {
  comment,
  directive,
  entry,
  map,
  type Statements,
  when,
} from '../../../compiler/output/directives.ts'
import { variable } from '../../../compiler/output/values.ts'
import type { SiteLocation } from '../../../model/sites/parts.ts'
import type { SiteScope } from './context.ts'

/** The compressed types exclude text/event-stream. nginx always includes text/html. */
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

/** gzip makes the ETag weak, which `If-Match` does not accept. No directive turns it off for a single response. */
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

/** Exempts the responses of backends that forbid compression. A site without backends needs no such line. */
export function noTransform({ compress = true }: SiteLocation, scope: SiteScope): Statements {
  const hasBackends = scope.locations.some(({ pool }) => pool !== undefined)
  // The operator's own `expires` line must keep its effect.
  const maySet = !scope.inherited.has('expires')
  return when(hasBackends && maySet, directive('expires', compress ? NO_TRANSFORM : 'off'))
}
