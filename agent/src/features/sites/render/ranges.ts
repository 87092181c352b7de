/**
 * Renders how a location with a cache treats requests with a `Range` header.
 *
 * To fill its cache, nginx drops a request's `Range` and conditional headers, and fetches the whole
 * response. That is right for `bytes=0-`, with which browsers begin to play a video. But if the
 * response turns out not to be cacheable, every request for a small range would fetch the whole
 * file again. So for any range other than `bytes=0-`, the backend gets the visitor's headers, and
 * the response is not stored.
 */
import {
  comment,
  directive,
  entry,
  type Statements,
  VOLATILE,
} from '../../../compiler/output/directives.ts'
import { template, type Value, variable } from '../../../compiler/output/values.ts'
import type { SiteLocation } from '../../../model/sites/parts.ts'
import { moduleOf } from './protocols.ts'
import { namedMap } from './variables.ts'

/** This variable is 1 if the location uses the cache, and the request is for the whole response. */
const FILLS_CACHE = namedMap(
  'rn_fills_cache',
  template`$upstream_cache_status:$request_method:$http_range`,
  [
    comment(
      'A request for the whole response fills the cache. Other requests keep their range and conditions.',
    ),
    VOLATILE,
    entry(String.raw`~^\w+:(?:\w+:|GET:bytes=0-)$`, 1),
  ],
)
const PASSED_RANGE = headerUnlessFillingCache('rn_range', 'http_range')

/**
 * The range and conditional headers for the backend. Each is empty if the request fills the cache,
 * and has the visitor's value otherwise. The site must set these headers explicitly, because nginx
 * would drop them for every range that begins at byte 0, even a short one.
 */
export const RANGE_HEADERS: readonly (readonly [name: string, value: Value])[] = [
  ['Range', PASSED_RANGE],
  ['If-Range', headerUnlessFillingCache('rn_if_range', 'http_if_range')],
  ['If-None-Match', headerUnlessFillingCache('rn_if_etag', 'http_if_none_match')],
  ['If-Modified-Since', headerUnlessFillingCache('rn_if_since', 'http_if_modified_since')],
]

/** Returns a variable with the header's value, which is empty while the request fills the cache. */
function headerUnlessFillingCache(name: string, header: string): Value {
  return namedMap(name, FILLS_CACHE, [VOLATILE, entry('', variable(header))])
}

/** Returns true if the location treats ranges as this file describes. */
export function passesRanges(location: SiteLocation): boolean {
  return Boolean(location.cache) && !location.cacheShared && moduleOf(location) !== 'grpc'
}

/** Returns the range directives for a location that uses the cache. */
export function rangeDirectives(location: SiteLocation): Statements {
  if (!passesRanges(location)) return []
  const module = moduleOf(location)
  return [
    directive(`${module}_cache_max_range_offset`, 1),
    directive(`${module}_no_cache`, PASSED_RANGE),
  ]
}
