/** The regular expressions of paths by suffix or pattern. */
import {
  comment,
  directive,
  ifBlock,
  type Statements,
} from '../../../compiler/output/directives.ts'
import { verbatim } from '../../../compiler/output/values.ts'
import { pathLimitOf } from '../../../model/sites/locations.ts'
import { hasMatcher, type SiteLocation } from '../../../model/sites/parts.ts'
import { sourceOf } from '../../../model/sites/patterns.ts'
import type { SiteScope } from './context.ts'
import { escapeRegex } from './escapes.ts'

/** Matches the paths of an entry. Its groups are those of the pattern; without suffixes or a pattern, `$1` is the rest of the path. */
export function regexOf(entry: SiteLocation): string {
  const prefix = escapeRegex((entry.path ?? '').replace(/\/$/, ''))
  if (!hasMatcher(entry)) return `(?s)^${prefix}/?(.*)`
  return String.raw`^(?=${prefix}(?:/|\z))${entry.ignoreCase ? '(?i)' : ''}${sourceOf(entry)}`
}

/** Must run before nginx tries the patterns. */
export function pathLengthGuard({ locations }: SiteScope): Statements {
  const limit = pathLimitOf(locations)
  if (limit === null) return []
  return [
    comment('A longer path could make the patterns of this site slow.'),
    ifBlock(['$uri', '~', verbatim(`(?s)^.{${limit + 1}}`)], [directive('return', 414)]),
  ]
}
