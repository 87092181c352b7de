import { directive, ifBlock, type Statements, when } from '../../../compiler/output/directives.ts'
import { template, text, type Value, verbatim } from '../../../compiler/output/values.ts'
import type { ResolvedLocation } from '../../../model/sites/locations.ts'
import { asUrl, escapeRegex } from './escapes.ts'

/** The visitor's query is passed on, unless the target has its own. */
export function redirectDirectives(location: ResolvedLocation): Statements {
  const { redirect = '', status = 301, keepPath, base } = location
  const [, target = '', query, fragment = ''] =
    /^([^?#]*)(\?[^#]*)?(#.*)?$/.exec(asUrl(redirect)) ?? []
  const redirectTo = (path: Value) =>
    directive('return', status, template`${path}${query ?? template`$is_args$args`}${fragment}`)
  // Matches the rest of the path as the client has sent it. Extra slashes are dropped, because
  // after a target of `/` they would name another host.
  const rest = verbatim(`^${escapeRegex(asUrl(base))}/[/\\\\]*([^?]*)`)
  const withRest = redirectTo(template`${target.replace(/\/$/, '')}/$1`)
  return [
    ...when(keepPath, ifBlock(['$request_uri', '~*', rest], [withRest])),
    redirectTo(text(target)),
  ]
}
