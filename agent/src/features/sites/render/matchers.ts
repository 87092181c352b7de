/** The regular expressions of paths by suffix or pattern. */
import {
  comment,
  directive,
  ifBlock,
  type Statements,
} from '../../../compiler/output/directives.ts'
import { verbatim } from '../../../compiler/output/values.ts'
import { literalStart } from '../../../model/expressions/expression.ts'
import { pathLimitOf } from '../../../model/sites/locations.ts'
import { hasMatcher, type SiteLocation } from '../../../model/sites/parts.ts'
import { sourceOf } from '../../../model/sites/patterns.ts'
import type { SiteScope } from './context.ts'
import { escapeRegex } from './escapes.ts'

/**
 * Returns a regular expression that matches the paths of an entry. Its groups are those of the
 * pattern. Without suffixes or a pattern, `$1` is the rest of the path.
 */
export function regexOf(entry: SiteLocation): string {
  const prefix = escapeRegex((entry.path ?? '').replace(/\/$/, ''))
  if (!hasMatcher(entry)) return `(?s)^${prefix}/?(.*)`
  const { path = '', pattern, suffixes = [], ignoreCase } = entry
  const flag = ignoreCase ? '(?i)' : ''
  const inPath = String.raw`^(?=${prefix}(?:/|\z))`
  if (pattern === undefined) {
    const endings = suffixes.map(suffix => escapeRegex(suffix.slice(1))).join('|')
    // A path with a dot may itself end with a suffix.
    const start = path.includes('.') ? inPath : `^${prefix}/`
    return String.raw`(?s)${start}.*${flag}\.(?:${endings})\z`
  }
  const start = literalStart(pattern)
  const isInPath = start.startsWith(path.replace(/\/?$/, '/')) && (!ignoreCase || prefix === '')
  return `(?s)${isInPath ? '' : inPath}${flag}${readable(sourceOf(entry))}`
}

/**
 * `sourceOf` writes only syntax that JavaScript understands too. This restores the usual spellings,
 * which PCRE supports with `(?s)`.
 */
function readable(source: string): string {
  return source
    .replaceAll(String.raw`(?![\s\S])`, String.raw`\z`)
    .replaceAll(String.raw`[\s\S]`, '.')
    .replace(/\\x(2[bde])/g, (_, code) => `\\${String.fromCharCode(Number.parseInt(code, 16))}`)
}

/** This guard must run before nginx tries the patterns. */
export function pathLengthGuard({ locations }: SiteScope): Statements {
  const limit = pathLimitOf(locations)
  if (limit === null) return []
  return [
    comment('A longer path could make the patterns of this site slow.'),
    ifBlock(['$uri', '~', verbatim(`(?s)^.{${limit + 1}}`)], [directive('return', 414)]),
  ]
}
