/**
 * Ranges and the cache. To fill its cache, nginx drops `Range` and fetches the whole response. That is right for `bytes=0-`, with
 * which browsers begin to play a film. For a part of a response that may never be stored, the backend must get the header.
 */
import { comment, directive, entry, type Statements } from '../../../compiler/output/directives.ts'
import { template, type Value, variable } from '../../../compiler/output/values.ts'
import type { SiteLocation } from '../../../model/sites/parts.ts'
import { moduleOf } from './protocols.ts'
import { namedMap } from './variables.ts'

/** The request's `Range`, unless it asks for the whole response. */
const PART = namedMap('rn_range', template`$request_method:$http_authorization:$http_range`, [
  comment('A request for the whole response fills the cache. Other ranges go to the backend.'),
  entry('GET::bytes=0-', ''),
  entry('default', variable('http_range')),
])
const CONDITION = namedMap('rn_if_range', PART, [
  entry('', ''),
  entry('default', variable('http_if_range')),
])

function passesRanges(location: SiteLocation): boolean {
  return Boolean(location.cache) && !location.cacheShared && moduleOf(location) !== 'grpc'
}

export function rangeHeaders(location: SiteLocation): [name: string, value: Value][] {
  if (!passesRanges(location)) return []
  return [
    ['Range', PART],
    ['If-Range', CONDITION],
  ]
}

/** Returns the range directives for a location that uses the cache. */
export function rangeDirectives(location: SiteLocation): Statements {
  if (!passesRanges(location)) return []
  const module = moduleOf(location)
  return [directive(`${module}_cache_max_range_offset`, 1), directive(`${module}_no_cache`, PART)]
}
