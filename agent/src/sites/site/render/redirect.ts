/**
 * Renders the option `redirect` of a site or path. With `keepPath`, the rest of the request's path
 * is appended: if `/old` redirects to `https://example.com/new`, then `/old/a?x=1` leads to
 * `https://example.com/new/a?x=1`.
 */
import { directive, ifBlock, type Statements, when } from '../../compiler/output/directives.ts'
import { template, text, type Value, verbatim } from '../../compiler/output/values.ts'
import type { ResolvedLocation } from '../../model/sites/locations.ts'
import { escapeForUrl, escapeRegex } from './escapes.ts'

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
