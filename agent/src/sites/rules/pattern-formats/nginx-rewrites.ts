/**
 * Reads a file of nginx directives for `raft-nginx redirect import`. The file must be a part of one
 * `server` block, and may have these two forms of redirect:
 *
 *     rewrite ^/old/(.*)$ /new/$1 permanent;
 *     location = /old { return 301 /new; }
 */

import { fromPcre } from '../../../lib/pure/pcre.ts'
import { parseLocationMatch } from '../../../nginx/config/location.ts'
import type { Directive } from '../../../nginx/config/syntax.ts'
import { redirectsForRegex } from './expressions.ts'
import { parseWithPlaces, QUERY_SUFFIX, variablesToCaptures } from './nginx-map.ts'
import {
  type ParsedFile,
  parseRedirectStatus,
  quoted,
  type Redirect,
  refuseEscapesAndQuery,
  toExactPattern,
  tryConvertLine,
} from './redirect.ts'

/**
 * Whether a file has this format.
 * @param lines the file's lines, without comments
 */
export function hasRewrites(lines: readonly string[]): boolean {
  return (
    lines.some(line => /^(?:rewrite\s+\S+\s+\S|location\s+[=~^/])/.test(line)) &&
    !lines.some(line => /^map\s+["']?\$/.test(line))
  )
}

/**
 * Converts nginx's target into our `to` and `dropQuery`.
 * @param names the names of the regular expression's captures
 * @param keepsQuery whether the directive passes the query on by itself. If the target contains the
 * query, as with `$is_args$args`, the query is passed on in any case
 */
function targetOf(url: string, names: readonly string[], keepsQuery: boolean) {
  // `QUERY_SUFFIX` matches an ending such as `$is_args$args`. `variablesToCaptures` turns named
  // captures into `$1` to `$9`, and `$uri` into `$0`.
  const hasQuery = QUERY_SUFFIX.test(url) || /\$\{?request_uri/.test(url)
  return {
    to: variablesToCaptures(url.replace(QUERY_SUFFIX, ''), names),
    dropQuery: !keepsQuery && !hasQuery,
  }
}

/**
 * Converts the arguments of a `rewrite`. Throws if the rewrite is not a redirect, or if its pattern
 * can never match.
 */
function rewriteRedirects([pattern = '', url = '', flag, extra]: readonly string[]): Redirect[] {
  const isRedirect = flag === 'permanent' || flag === 'redirect' || /^https?:\/\//.test(url)
  if (!isRedirect || extra !== undefined)
    throw new Error('a rewrite without "permanent" or "redirect" at its end is not a redirect')

  refuseEscapesAndQuery(pattern, /\\\?/, 'nginx')

  const { source, names, ignoreCase } = fromPcre(pattern)

  // A final `?` tells nginx to drop the request's query.
  const target = targetOf(url.replace(/\?$/, ''), names, !url.endsWith('?'))
  const status = flag === 'permanent' ? 301 : 302
  // `redirectsForRegex` turns a simple regular expression into an exact or prefix pattern, and `''`
  // stands for every host. The import tries lower ranks first: rewrites have 0, and locations 1.
  return redirectsForRegex('', source, { ...target, status, ignoreCase, rank: [0] })
}

/**
 * Converts a `location =` block that contains only a `return`.
 * @throws Error for any other location, because the requests that it gets depend on all other
 * locations of the server
 */
function locationRedirects({ args, block }: Directive): Redirect[] {
  const { type, pattern: path } = parseLocationMatch(args)
  const [only, second] = (block ?? []).filter(({ name }) => name !== '')
  if (type !== 'exact' || !path.startsWith('/') || only?.name !== 'return' || second !== undefined)
    throw new Error(
      'a location can be imported only in the form "location = /old { return 301 /new; }"',
    )

  const [code = '', url = ''] = /^\d/.test(only.args[0] ?? '') ? only.args : ['302', ...only.args]

  // A location's path is decoded text, so characters with a meaning in our patterns are escaped.
  const from = toExactPattern(path.replace(/[%?#]/g, encodeURIComponent))
  return [{ from, ...targetOf(url, [], false), status: parseRedirectStatus(code), rank: [1] }]
}

/**
 * Reads the file. Rewrites take precedence, because nginx runs them before it looks for a location.
 */
export function readRewrites(text: string): ParsedFile {
  const { directives, places } = parseWithPlaces(text)
  const lines = directives
    .filter(({ name }) => name !== '')
    .map(directive =>
      // `tryConvertLine` catches an error, and keeps it as the error of this line alone.
      tryConvertLine(places.get(directive) ?? '', directive.args, () => {
        if (directive.name === 'rewrite') return rewriteRedirects(directive.args)
        if (directive.name === 'location') return locationRedirects(directive)
        throw new Error(
          `${quoted(directive.name)} is not understood; put the redirects of one server into a file of their own, and add --host`,
        )
      }),
    )
  // `firstWins` says that nginx uses the first of two redirects with the same pattern.
  return { tool: 'nginx', firstWins: true, lines, notes: [] }
}
