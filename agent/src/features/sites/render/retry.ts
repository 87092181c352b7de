/**
 * Retries in a plain site. A new site leaves them to nginx's `proxy_next_upstream`. That repeats a
 * PUT or DELETE which a backend may already have carried out, and sites from before 1.4.0 never do
 * that. So their first attempt has `proxy_next_upstream` off, and a failure leads to a named
 * location, which has it on and admits only safe requests.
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
import { hasAlternative } from './form.ts'
import type { Module } from './protocols.ts'
import { namedMap } from './variables.ts'

export const CONNECT_TIMEOUT = '2s'
const ATTEMPTS = 3
const READS = '^(?:GET|HEAD|OPTIONS) '
/**
 * This variable and the next are empty if the request may be sent again. Otherwise they end with
 * the status for the visitor.
 */
const FAILURE = namedMap('rn_failure', template`$request_method $upstream_bytes_sent`, [
  comment('A request may go to another backend if it only reads, or if nothing was sent.'),
  VOLATILE,
  entry(`~${READS}| 0$`, ''),
  entry('default', '$upstream_status'),
])
const FAILURE_OF_SOLE = namedMap(
  'rn_sole_fails',
  template`$request_method $upstream_status/$upstream_bytes_sent/$content_length$http_transfer_encoding`,
  [
    comment('A sole backend that has closed the connection gets a reading request again.'),
    VOLATILE,
    entry(`~${READS}.*502/(?:[^/]* )?[1-9][0-9]*/0?$`, ''),
    entry('default', '$upstream_status'),
  ],
)

/**
 * Returns the retry limits for the whole site. The timeout is long enough to skip backends that
 * accept no connection, but a slow request is not repeated.
 */
export function attemptLimits(module: Module, { locations, inherited }: SiteScope): Statements {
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
export function onFailure(module: Module, retry: Value): Statements {
  return [
    directive(`${module}_next_upstream`, 'off'),
    directive('recursive_error_pages', 'on'),
    directive('error_page', 502, 504, '=', retry),
  ]
}

/** Returns the directives for the retry location. */
export function retryDirectives(route: Route, module: Module): Statements {
  const failure = hasAlternative(route) ? FAILURE : FAILURE_OF_SOLE
  return [
    comment(`${module}_next_upstream alone would send a PUT or DELETE twice.`),
    ifBlock([failure, '~', '504$'], [directive('return', 504)]),
    ifBlock([failure], [directive('return', 502)]),
    directive(`${module}_next_upstream`, 'error', 'timeout'),
    // A hash or a cookie leads to the failed backend once more, which uses up one attempt.
    directive(`${module}_next_upstream_tries`, route.ids ? ATTEMPTS : ATTEMPTS - 1),
    directive(`${module}_next_upstream_timeout`, 0),
  ]
}
