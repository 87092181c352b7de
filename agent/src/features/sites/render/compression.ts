import { directive, type Statements } from '../../../compiler/output/directives.ts'
import type { SiteLocation } from '../../../model/sites/parts.ts'

/** Not text/event-stream. nginx always includes text/html. */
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

export function compression({ compress = true }: SiteLocation): Statements {
  return compress ? GZIP : [directive('gzip', 'off')]
}
