/**
 * Internal rewrites. nginx chooses a location for the new path, but runs none of the server block's
 * checks again.
 */
import {
  comment,
  directive,
  ifBlock,
  type Statements,
  when,
} from '../../../compiler/output/directives.ts'
import { verbatim } from '../../../compiler/output/values.ts'
import type { ResolvedLocation } from '../../../model/sites/locations.ts'
import { hasMatcher } from '../../../model/sites/parts.ts'
import { closedPaths, highestCapture, UNSAFE_PATH } from '../../../model/sites/rewrites.ts'
import { markRewritten, rewriteCause } from './changed-path.ts'
import { type SiteScope, snippet } from './context.ts'
import { pathLengthGuard, regexOf } from './matchers.ts'
import { pathSpellingGuards, strictOf } from './spellings.ts'

export function rewriteDirectives(location: ResolvedLocation, scope: SiteScope): Statements {
  const { rewrite = '', owner = location } = location
  const notFound = [directive('return', 404)]
  const closed = closedPaths(rewrite, scope.locations).map(each =>
    hasMatcher(each) ? regexOf(each) : `^${strictOf(each)}`,
  )
  return [
    comment('A request is rewritten only once.'),
    ifBlock([rewriteCause(scope), '=', 'rewrite'], notFound),
    ...markRewritten('rewrite', scope),
    // The schema allows `$` only before the digit of a capture.
    directive('rewrite', verbatim(regexOf(owner)), verbatim(rewrite)),
    comment('nginx does not normalise a rewritten path.'),
    ifBlock(['$uri', '~', verbatim(UNSAFE_PATH)], [directive('return', 400)]),
    ...pathLengthGuard(scope),
    ...pathSpellingGuards(scope.site),
    ...when(closed.length > 0, comment('A capture must not lead to an internal path.')),
    ...closed.map(regex => ifBlock(['$uri', '~', verbatim(regex)], notFound)),
    // Through a capture, a visitor could get from a path that stays open during maintenance to any
    // other path.
    ...when(highestCapture(rewrite) > 0, snippet('rules-maintenance')),
  ]
}
