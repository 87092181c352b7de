/**
 * Further attempts in a plain site. nginx's `proxy_next_upstream` would repeat a PUT or DELETE that a backend may have carried
 * out. So the first attempt has it off, and a failure leads to a named location, which has it on and admits only safe requests.
 */
import {
  comment,
  directive,
  entry,
  ifBlock,
  type Statements,
  VOLATILE,
} from '../../../compiler/output/directives.ts'
import { template, type Value } from '../../../compiler/output/values.ts'
import type { Route } from '../../../model/pools/route.ts'
import { hasAlternative } from './form.ts'
import type { Module } from './protocols.ts'
import { namedMap } from './variables.ts'

const READS = '^(?:GET|HEAD|OPTIONS) '
/** Both are empty if the request may be sent again. Otherwise they end in the status for the visitor. */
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

/** For the location of the first attempt. @param retry the name of the location for the others */
export function onFailure(module: Module, retry: Value): Statements {
  return [
    directive(`${module}_next_upstream`, 'off'),
    directive('recursive_error_pages', 'on'),
    directive('error_page', 502, 504, '=', retry),
  ]
}

/** For the location of further attempts. */
export function retryDirectives(route: Route, module: Module): Statements {
  const failure = hasAlternative(route) ? FAILURE : FAILURE_OF_SOLE
  return [
    comment(`${module}_next_upstream alone would send a PUT or DELETE twice.`),
    ifBlock([failure, '~', '504$'], [directive('return', 504)]),
    ifBlock([failure], [directive('return', 502)]),
    directive(`${module}_next_upstream`, 'error', 'timeout'),
    // A hash or a cookie leads once more to the backend that has failed.
    directive(`${module}_next_upstream_tries`, route.ids ? 3 : 2),
  ]
}
