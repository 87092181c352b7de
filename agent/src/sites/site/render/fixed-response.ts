/**
 * Renders a response whose text is part of the configuration, for the option `respond` and for the
 * maintenance page. It needs no file, and nginx sends it for every method.
 */

import {
  block,
  directive,
  ifBlock,
  type Statements,
  set,
  when,
} from '../../compiler/output/directives.ts'
import { template, text, type Value, verbatim } from '../../compiler/output/values.ts'
import type { ResolvedLocation } from '../../model/sites/locations.ts'
import type { SiteLocation } from '../../model/sites/parts.ts'
import { escapeForUrl, escapeRegex } from './escapes.ts'

/**
 * Matches one part of the body. Each part must fit into one argument of a directive, which nginx
 * limits to 4 kB. After escaping, a character takes up to 12 bytes, so 320 characters always fit.
 */
const BODY_PART = /.{1,320}/gsu

export function fixedResponse(response: NonNullable<SiteLocation['respond']>): Statements {
  const { status, body, type = 'text/plain; charset=utf-8' } = response
  if (body === undefined) return [directive('return', status)]

  // The `set` lines join the parts again in `$raft_key`, a variable of our snippets that is free
  // for temporary use. With the empty `types` block, nginx uses `default_type` whatever the URL's
  // extension is.
  const parts = body.replaceAll('\0', '').match(BODY_PART) ?? []
  return [
    block('types', [], []),
    directive('default_type', verbatim(type)),
    set('raft_key', ''),
    ...parts.map(part => set('raft_key', template`\${raft_key}${part}`)),
    directive('return', status, '$raft_key'),
  ]
}

// Renders the option `redirect` of a site or path. With `keepPath`, the rest of the request's path
// is appended: if `/old` redirects to `https://example.com/new`, then `/old/a?x=1` leads to
// `https://example.com/new/a?x=1`.

/**
 * Returns the `return` lines. The visitor's query is passed on, unless the target URL has a query.
 */
export function redirectDirectives(location: ResolvedLocation): Statements {
  const { redirect = '', status = 301, keepPath, base } = location

  // The target URL is split into the part up to its path, its `?query` and its `#fragment`.
  const [, target = '', query, fragment = ''] =
    /^([^?#]*)(\?[^#]*)?(#.*)?$/.exec(escapeForUrl(redirect)) ?? []
  const redirectTo = (path: Value) =>
    directive('return', status, template`${path}${query ?? template`$is_args$args`}${fragment}`)

  // `rest` captures the path after the location's prefix (`base`), as the client has sent it. Extra
  // leading slashes are dropped. With the target `/`, they would give a URL such as
  // `//evil.example`, which names another host.
  const rest = verbatim(`^${escapeRegex(escapeForUrl(base))}/[/\\\\]*([^?]*)`)
  const withRest = redirectTo(template`${target.replace(/\/$/, '')}/$1`)
  return [
    ...when(keepPath, ifBlock(['$request_uri', '~*', rest], [withRest])),
    redirectTo(text(target)),
  ]
}
