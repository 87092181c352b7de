/**
 * Renders the option `rewrite`, which serves a request as if it had another path of the same site.
 * nginx chooses a location for the new path, but does not run the server block's checks again. The
 * new path may contain parts of the visitor's path (captures), so this file repeats these checks
 * for the new path.
 */
import {
  comment,
  directive,
  ifBlock,
  returnIf,
  type Statements,
  when,
} from '../../compiler/output/directives.ts'
import { verbatim } from '../../compiler/output/values.ts'
import type { ResolvedLocation } from '../../model/sites/locations.ts'
import { hasMatcher } from '../../model/sites/parts.ts'
import { closedPaths, highestCapture, UNSAFE_PATH } from '../../model/sites/rewrites.ts'
import { pathChangeVariable, recordPathChange } from './changed-path.ts'
import { includeSnippet, type SiteScope } from './context.ts'
import { locationRegex, pathLengthGuard } from './matchers.ts'
import { noteSentCaptures } from './sent-captures.ts'
import { pathSpellingGuards, strictPathRegex } from './spellings.ts'

/**
 * Returns the `rewrite` line and the checks of the new path. The captures come from `owner`, the
 * entry of `paths` that has the option.
 */
export function rewriteDirectives(location: ResolvedLocation, scope: SiteScope): Statements {
  const { rewrite = '', owner = location } = location
  const notFound = [directive('return', 404)]
  // `closedPaths` returns the paths with the option `internal` that a visitor could choose through
  // a capture.
  const internalPaths = closedPaths(rewrite, scope.locations).map(path =>
    hasMatcher(path) ? locationRegex(path) : `^${strictPathRegex(path)}`,
  )
  return [
    comment('A request is rewritten only once.'),
    // `pathChangeVariable` returns a variable that `recordPathChange` sets to `rewrite`.
    ifBlock([pathChangeVariable(scope), '=', 'rewrite'], notFound),
    ...recordPathChange('rewrite', scope),
    // The schema allows `$` only before the digit of a capture.
    directive('rewrite', verbatim(locationRegex(owner)), verbatim(rewrite)),
    comment('nginx does not normalise a rewritten path.'),
    returnIf(400, '$uri', '~', verbatim(UNSAFE_PATH)),
    ...noteSentCaptures(location),
    // These are the server block's checks. They refuse a very long path, and other spellings of a
    // protected path, such as `/ADMIN`.
    ...pathLengthGuard(scope),
    ...pathSpellingGuards(scope.site),
    ...when(internalPaths.length > 0, comment('A capture must not lead to an internal path.')),
    ...internalPaths.map(regex => ifBlock(['$uri', '~', verbatim(regex)], notFound)),
    // The operator may exempt some paths from maintenance mode. If the rewrite has a capture, a
    // visitor could use an exempt path to reach any other path, so maintenance mode is checked
    // again.
    ...when(highestCapture(rewrite) > 0, includeSnippet('rules-maintenance')),
  ]
}
