/**
 * Builds the regular expressions for the entries of a site's `paths` that select requests by
 * `suffixes` or by a `pattern`, for use in `location ~` and in `rewrite`. For example, the path
 * `/img` with the suffix `.png` gives `(?s)^/img/.*\.(?:png)\z`.
 */
import { comment, returnIf, type Statements } from '../../compiler/output/directives.ts'
import { verbatim } from '../../compiler/output/values.ts'
import { literalStart } from '../../model/expressions/expression.ts'
import { pathLimitOf } from '../../model/sites/locations.ts'
import { hasMatcher, type SiteLocation } from '../../model/sites/parts.ts'
import { sourceOf } from '../../model/sites/patterns.ts'
import type { SiteScope } from './context.ts'
import { escapeRegex } from './escapes.ts'

/**
 * Returns a regular expression that matches the paths of an entry. If the entry has a pattern, the
 * capture groups are the pattern's groups. If it has neither suffixes nor a pattern, `$1` is the
 * part of the request's path after the entry's path.
 */
export function locationRegex(entry: SiteLocation): string {
  const prefix = escapeRegex((entry.path ?? '').replace(/\/$/, ''))
  // `hasMatcher` is true for an entry with suffixes or a pattern.
  if (!hasMatcher(entry)) return `(?s)^${prefix}/?(.*)`
  const { path = '', pattern, suffixes = [], ignoreCase } = entry
  const flag = ignoreCase ? '(?i)' : ''

  // This lookahead restricts the expression to the entry's path.
  const inPath = String.raw`^(?=${prefix}(?:/|\z))`
  if (pattern === undefined) {
    const endings = suffixes.map(suffix => escapeRegex(suffix.slice(1))).join('|')
    // A path with a dot, such as `/app.js`, may itself end with one of the suffixes. The expression
    // must then match that path too, and not only the paths below it.
    const start = path.includes('.') ? inPath : `^${prefix}/`
    return String.raw`(?s)${start}.*${flag}\.(?:${endings})\z`
  }

  // The lookahead is not needed if the pattern itself begins with the entry's path. `literalStart`
  // returns the fixed text with which every match begins.
  const start = literalStart(pattern)
  const isInPath = start.startsWith(path.replace(/\/?$/, '/')) && (!ignoreCase || prefix === '')
  return `(?s)${isInPath ? '' : inPath}${flag}${readable(sourceOf(entry))}`
}

/**
 * Makes a pattern easier to read in the configuration. `sourceOf` returns the entry's pattern as a
 * regular expression, and writes only syntax that JavaScript understands too, such as `[\s\S]`.
 * This restores the usual PCRE spellings: `\z`, `.`, and `\+`, `\-` and `\.` for their hexadecimal
 * escapes.
 */
function readable(source: string): string {
  return source
    .replaceAll(String.raw`(?![\s\S])`, String.raw`\z`)
    .replaceAll(String.raw`[\s\S]`, '.')
    .replace(/\\x(2[bde])/g, (_, code) => `\\${String.fromCharCode(Number.parseInt(code, 16))}`)
}

/**
 * Responds with 414 if the path is so long that matching the site's patterns against it could be
 * slow. This test must run before nginx tries the patterns.
 */
export function pathLengthGuard({ locations }: SiteScope): Statements {
  const limit = pathLimitOf(locations)
  if (limit === null) return []
  return [
    comment('A longer path could make the patterns of this site slow.'),
    returnIf(414, '$uri', '~', verbatim(`(?s)^.{${limit + 1}}`)),
  ]
}
