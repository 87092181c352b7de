/** The mistakes in a site's suffixes, patterns and rewrites. */

import type { FieldError } from '../../../types/field-errors.ts'
import { setsAccess } from './access.ts'
import { locationFor, pathLimitOf, resolveLocations } from './locations.ts'
import { hasMatcher, pathKey, type SpecPath } from './parts.ts'
import { patternFault } from './patterns.ts'
import { capturesOf, examplePath, highestCapture } from './rewrites.ts'
import type { SiteSpec } from './site.ts'

/** Each is a block in nginx. */
const COMBINATIONS_MAX = 256

/** No pattern of a site may be run while it has one of these. */
export function patternFaults(site: SiteSpec): FieldError[] {
  const { paths = [] } = site
  if (!paths.some(hasMatcher)) return []
  const invalid = paths.flatMap(({ pattern }, at) => {
    const message = pattern === undefined ? null : patternFault(pattern)
    return message === null ? [] : { field: `paths.${at}.pattern`, message }
  })
  if (invalid.length > 0) return invalid
  const message = sizeFault(site)
  return message ? [{ field: 'paths', message }] : []
}

function sizeFault(site: SiteSpec): string | false {
  const locations = resolveLocations(site)
  const count = locations.filter(hasMatcher).length
  if (count > COMBINATIONS_MAX)
    return `its suffixes and patterns form ${count} combinations with its paths, and the limit is ${COMBINATIONS_MAX}: give them a path, or begin patterns with ^/ and a name`
  return (
    pathLimitOf(locations) === 0 &&
    'its patterns can backtrack so far that one request could stall nginx: begin them with ^, and write [^/]+ in place of .*'
  )
}

/** @returns each field with its mistake, if it has one */
export function entryFaults(site: SiteSpec, entry: SpecPath): [string, string | false][] {
  const { suffixes, pattern, exact, access, strip, ignoreCase, path, ...rest } = entry
  const rewrite: [string, string | false] = ['rewrite', rewriteFault(site, entry)]
  if (!hasMatcher(entry))
    return [
      rewrite,
      ['ignoreCase', Boolean(ignoreCase) && 'has no effect without suffixes or a pattern'],
    ]
  const isIdle = !access && !strip && Object.values(rest).every(value => value === undefined)
  return [
    rewrite,
    [
      'pattern',
      Boolean(suffixes && pattern) && 'an entry can have suffixes or a pattern, not both',
    ],
    ['exact', Boolean(exact) && 'an exact path cannot have suffixes or a pattern'],
    [
      access === undefined ? 'public' : 'access',
      setsAccess(entry) &&
        'suffixes and patterns cannot have access settings of their own: set the access on a path or an exact path',
    ],
    ['path', isIdle && `${pathKey(entry)} needs a target or an option`],
  ]
}

function rewriteFault(site: SiteSpec, entry: SpecPath): string | false {
  const { rewrite } = entry
  if (rewrite === undefined) return false
  const highest = highestCapture(rewrite)
  if (highest > capturesOf(entry))
    return `there is no $${highest}: with a pattern, $1 to $9 are its groups; without a pattern, $1 is the rest of the path`
  const next = locationFor(resolveLocations(site), examplePath(rewrite))
  return (
    next.rewrite !== undefined &&
    `leads to ${pathKey(next)}, which rewrites too; a request is rewritten only once`
  )
}
