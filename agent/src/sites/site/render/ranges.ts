/**
 * Renders how a location with a cache treats requests with a `Range` header.
 *
 * To fill its cache, nginx drops a request's `Range` and conditional headers, and fetches the whole
 * response. If that response is not cacheable, every request for a small range would fetch the
 * whole file again. So the backend gets the visitor's headers, and the response is not stored.
 *
 * The exception is the "whole range" `bytes=0-`, with which browsers begin to play a video. It fills
 * the cache. nginx turns the backend's 200 into a 206 only if the response is cacheable, or with
 * `*_force_ranges`. That directive would also offer ranges of pages that differ at each request. So
 * only the whole range gets it, in a named location that locations.ts writes.
 *
 * A location with `cacheShared` expects cacheable responses, and keeps nginx's defaults.
 */
import {
  comment,
  directive,
  entry,
  type Statements,
  VOLATILE,
} from '../../compiler/output/directives.ts'
import { template, type Value, variable } from '../../compiler/output/values.ts'
import type { SiteLocation } from '../../model/sites/parts.ts'
import { errorPageVariables } from './changed-path.ts'
import type { SiteScope } from './context.ts'
import { nginxModuleOf } from './protocols.ts'
import { namedMap } from './variables.ts'

const CONDITIONS = template`$http_if_range$http_if_match$http_if_none_match$http_if_modified_since$http_if_unmodified_since`

/** Returns a variable that is 1 for a GET of the whole range without conditions. */
export function wholeRangeVariable(scope: SiteScope): Value {
  // An error page cannot be handed to another location.
  const [isErrorPage] = errorPageVariables(scope)
  const name = isErrorPage ? 'rn_whole_e' : 'rn_whole'
  const fills = namedMap(
    `${name}_get`,
    template`$request_method:${CONDITIONS}${isErrorPage ?? ''}`,
    [
      comment('Only the backend can evaluate conditions for a response that is not cacheable.'),
      VOLATILE,
      entry('GET:', 1),
    ],
  )
  return namedMap(name, variable('http_range'), [VOLATILE, entry('bytes=0-', fills)])
}

/** Returns the lines that pass a range to the backends, unless the cache has the response. */
export function passedRangeDirectives(location: SiteLocation): Statements {
  return [directive(`${nginxModuleOf(location)}_cache_max_range_offset`, 0)]
}

/** Returns the lines of the named location for the whole range. */
export function wholeRangeDirectives(location: SiteLocation): Statements {
  const module = nginxModuleOf(location)
  return [
    directive(`${module}_cache_max_range_offset`, 1),
    directive(`${module}_force_ranges`, 'on'),
  ]
}
