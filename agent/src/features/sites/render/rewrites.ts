/** Internal rewrites. nginx chooses a location for the new path, but runs none of the server's checks again. */
import { directive, ifBlock, type Statements, when } from '../../../compiler/output/directives.ts'
import { verbatim } from '../../../compiler/output/values.ts'
import type { ResolvedLocation } from '../../../model/sites/locations.ts'
import { closedPaths, highestCapture, UNSAFE_PATH } from '../../../model/sites/rewrites.ts'
import { markRewritten, rewriteCause } from './changed-path.ts'
import { type SiteScope, snippet } from './context.ts'
import { pathLengthGuard, regexOf } from './matchers.ts'
import { pathSpellingGuards, strictOf } from './spellings.ts'

export function rewriteDirectives(location: ResolvedLocation, scope: SiteScope): Statements {
  const { rewrite = '', owner = location } = location
  const notFound = [directive('return', 404)]
  return [
    ifBlock([rewriteCause(scope), '=', 'rewrite'], notFound),
    ...markRewritten('rewrite', scope),
    // The schema allows `$` only before the digit of a capture.
    directive('rewrite', verbatim(regexOf(owner)), verbatim(rewrite)),
    ifBlock(['$uri', '~', verbatim(UNSAFE_PATH)], [directive('return', 400)]),
    ...pathLengthGuard(scope),
    ...pathSpellingGuards(scope.site),
    ...closedPaths(rewrite, scope.locations).map(closed =>
      ifBlock(['$uri', '~', verbatim(`^${strictOf(closed)}`)], notFound),
    ),
    // By a capture, the visitor could get from a path that stays open to any other.
    ...when(highestCapture(rewrite) > 0, snippet('rules-maintenance')),
  ]
}
