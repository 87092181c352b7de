/**
 * Renders how a site in the plain form (form.ts) retries a failed request on another backend.
 *
 * Most sites leave retries to nginx's `proxy_next_upstream`, and need only `attemptLimits`. But
 * that directive repeats a PUT or DELETE that a backend may already have carried out. Sites from
 * before 1.4.0 must never repeat such a request. So these sites retry in two steps, and so do pools
 * with a canary or sticky sessions (see `needsRetryLocation` in form.ts):
 *
 *     first attempt    has `proxy_next_upstream off`; a 502 or 504 leads to a named location
 *     retry location   repeats a request that is safe to repeat, and ends any other request
 *
 * A `Route` describes a pool's backends and its balancing method. `inherited` has the directives of
 * the operator's `http {}`.
 */
import {
  comment,
  directive,
  entry,
  ifBlock,
  type Statements,
  VOLATILE,
  when,
} from '../../../compiler/output/directives.ts'
import { template, type Value, verbatim } from '../../../compiler/output/values.ts'
import { parseDays } from '../../../lib/duration.ts'
import type { Route } from '../../../model/pools/route.ts'
import type { SiteScope } from './context.ts'
import { hasAlternativeBackend } from './form.ts'
import type { Module } from './protocols.ts'
import { namedMap } from './variables.ts'

export const CONNECT_TIMEOUT = '2s'
const ATTEMPTS = 3
/** Matches a text that begins with a read-only HTTP method. */
const READ_METHOD_REGEX = '^(?:GET|HEAD|OPTIONS) '
/**
 * Decides whether a failed request is retried. This variable is empty if the request may be sent
 * again, because its method is GET, HEAD or OPTIONS, or because no byte was sent. Otherwise it is
 * `$upstream_status`, and the last status in that list is returned to the visitor.
 */
const FINAL_FAILURE_STATUS = namedMap(
  'rn_failure',
  template`$request_method $upstream_bytes_sent`,
  [
    comment('A request may go to another backend if it only reads, or if nothing was sent.'),
    VOLATILE,
    entry(`~${READ_METHOD_REGEX}| 0$`, ''),
    entry('default', '$upstream_status'),
  ],
)
/**
 * Like `FINAL_FAILURE_STATUS`, but for a pool with one backend. There, a retry helps only if the
 * backend has just closed a keepalive connection. So a request is repeated only if it has a
 * read-only method and no body, and failed with a 502 after it was sent.
 */
const SINGLE_BACKEND_FINAL_STATUS = namedMap(
  'rn_sole_fails',
  template`$request_method $upstream_status/$upstream_bytes_sent/$content_length$http_transfer_encoding`,
  [
    comment('A sole backend that has closed the connection gets a reading request again.'),
    VOLATILE,
    entry(`~${READ_METHOD_REGEX}.*502/(?:[^/]* )?[1-9][0-9]*/0?$`, ''),
    entry('default', '$upstream_status'),
  ],
)

/**
 * Returns the retry limits for the whole site. nginx starts no further attempt after
 * `*_next_upstream_timeout`. That timeout is just long enough for every attempt to use up its
 * connect timeout. So unreachable backends are skipped, but a request that fails after a longer
 * time is not repeated.
 */
export function attemptLimits(module: Module, { locations, inherited }: SiteScope): Statements {
  // Despite its name, `parseDays` converts a duration such as `2s` into milliseconds.
  const connectMs = locations.map(
    ({ connectTimeout = CONNECT_TIMEOUT }) => parseDays(connectTimeout) ?? 0,
  )
  const seconds = Math.ceil((ATTEMPTS * Math.max(...connectMs)) / 1000)
  return [
    ...when(
      inherited.has(`${module}_next_upstream`),
      directive(`${module}_next_upstream`, 'error', 'timeout'),
    ),
    directive(`${module}_next_upstream_tries`, ATTEMPTS),
    directive(`${module}_next_upstream_timeout`, verbatim(`${seconds}s`)),
  ]
}

/**
 * Returns the directives for the location of the first attempt.
 * @param retry the name of the location for retries
 */
export function firstAttemptDirectives(module: Module, retry: Value): Statements {
  return [
    directive(`${module}_next_upstream`, 'off'),
    directive('recursive_error_pages', 'on'),
    directive('error_page', 502, 504, '=', retry),
  ]
}

/** Returns the directives for the retry location. */
export function retryDirectives(route: Route, module: Module): Statements {
  // `hasAlternativeBackend` is true if the pool has a second backend, a backup or a canary.
  const failure = hasAlternativeBackend(route) ? FINAL_FAILURE_STATUS : SINGLE_BACKEND_FINAL_STATUS
  return [
    comment(`${module}_next_upstream alone would send a PUT or DELETE twice.`),
    ifBlock([failure, '~', '504$'], [directive('return', 504)]),
    ifBlock([failure], [directive('return', 502)]),
    directive(`${module}_next_upstream`, 'error', 'timeout'),
    // With balancing by a hash or a cookie (`route.ids`), the retry first goes to the failed
    // backend again. Such a pool gets one more attempt.
    directive(`${module}_next_upstream_tries`, route.ids ? ATTEMPTS : ATTEMPTS - 1),
    directive(`${module}_next_upstream_timeout`, 0),
  ]
}
