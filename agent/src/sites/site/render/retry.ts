/**
 * Renders how a site in the plain form (form.ts) retries a failed request on another backend.
 *
 * nginx's `proxy_next_upstream` repeats a PUT or DELETE that a backend may already have carried
 * out. So a site decides in named locations, which a request reaches only after a failure:
 *
 *     first attempt     has `proxy_next_upstream off`; a 502 or 504 leads to the resend location
 *                       or to the retry location
 *     resend location   sends a request such as a DELETE, whose backend was unreachable, to one
 *                       more backend at a time
 *     rehash location   gets such a request if a hash would choose the unreachable backend again
 *     retry location    ends a request that is not safe to repeat, and leaves the others to nginx
 *
 * With `proxy_intercept_errors`, a backend's own 502 or 504 would lead there too, and lose its body.
 * Such a location leaves retries to nginx, and first hands a request such as a PUT to a named location.
 *
 * Each `location` and each `if` costs nginx memory in every site (docs/internals/gateway.md).
 * So a variable in `error_page` chooses the next location. Only an `if` can end a request with its
 * status, or keep X-Accel-Redirect out of a named location (accel-redirect.ts).
 *
 * gRPC has no such locations, because only `grpc_next_upstream` can retry a call. Each call is a
 * POST, which nginx does not repeat once it is sent.
 *
 * A `Route` describes a pool's backends and its balancing method.
 */
import {
  comment,
  directive,
  entry,
  ifBlock,
  returnIf,
  type Statements,
  set,
  VOLATILE,
} from '../../compiler/output/directives.ts'
import { hashKey } from '../../compiler/output/upstreams.ts'
import { template, type Value, verbatim } from '../../compiler/output/values.ts'
import type { Route } from '../../model/pools/route.ts'
import { unlessSuccessor } from './changed-pool.ts'
import { escapeRegex } from './escapes.ts'
import { hasAlternativeBackend } from './form.ts'
import { jump } from './handover.ts'
import type { NginxModule } from './protocols.ts'
import { namedMap } from './variables.ts'

const ATTEMPTS = 3
/** Matches a text that begins with a read-only HTTP method. */
const READ_METHOD_REGEX = '^(?:GET|HEAD|OPTIONS) '
/** The same for the methods that nginx does not repeat once they are sent. */
const UNREPEATED_METHOD_REGEX = '^(?:POST|PATCH|LOCK) '
/**
 * Decides whether a failed request is retried. This variable is empty if the request may be sent
 * again, because its method is GET, HEAD or OPTIONS, or because no byte was sent. Otherwise, and
 * after the third attempt, it is `$upstream_status`. The visitor gets the last status in that list.
 */
const FINAL_FAILURE_STATUS = namedMap(
  'rn_failure',
  template`$request_method $upstream_bytes_sent`,
  [
    comment('A request may go to another backend if it only reads, or if nothing was sent.'),
    VOLATILE,
    entry('~ 0 : 0 : 0$', '$upstream_status'),
    entry(`~${READ_METHOD_REGEX}| 0$`, ''),
    entry('default', '$upstream_status'),
  ],
)
/**
 * The word in the name of the location that gets a failed request. It is `retry` if the request has
 * failed for good, or if nginx's own retries are safe for it: its method only reads, or nginx does
 * not repeat that method once it is sent.
 */
export const RETRY_OR_RESEND = namedMap(
  'rn_next_try',
  template`$request_method ${FINAL_FAILURE_STATUS}`,
  [
    comment('Only a request such as a PUT or DELETE is resent, and only if nothing was sent.'),
    VOLATILE,
    entry(`~${READ_METHOD_REGEX}|${UNREPEATED_METHOD_REGEX}| .`, 'retry'),
    entry('default', 'resend'),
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
const FINAL_WITHOUT_SUCCESSOR = unlessSuccessor('rn_sole_final', SINGLE_BACKEND_FINAL_STATUS)

/**
 * Returns the directives for a location that makes one attempt.
 * @param next the named location that gets a failed request
 */
export function singleAttemptDirectives(module: NginxModule, next: Value): Statements {
  return [
    directive(`${module}_next_upstream`, 'off'),
    directive('recursive_error_pages', 'on'),
    directive('error_page', 502, 504, '=', next),
  ]
}

/**
 * Returns the directives for a location that leaves retries to nginx.
 * @param write the named location for the requests that nginx must not repeat
 */
export function nginxRetryDirectives(module: NginxModule, write: Value): Statements {
  const isRepeatedWrite = namedMap('rn_like_put', template`$request_method `, [
    VOLATILE,
    entry(`~${READ_METHOD_REGEX}|${UNREPEATED_METHOD_REGEX}`, ''),
    entry('default', 1),
  ])
  return [
    comment(`${module}_next_upstream would send a PUT or DELETE twice.`),
    ifBlock([isRepeatedWrite], jump(write)),
    ...nextUpstream(module, ATTEMPTS),
  ]
}

/**
 * Returns the directives for the retry location.
 * @param followsPools true if a backend that has left the pool may have a successor (changed-pool.ts)
 */
export function retryDirectives(
  route: Route,
  module: NginxModule,
  followsPools: boolean,
): Statements {
  const ofSoleBackend = followsPools ? FINAL_WITHOUT_SUCCESSOR : SINGLE_BACKEND_FINAL_STATUS
  // `hasAlternativeBackend` is true if the pool has a second backend, a backup or a canary.
  const failure = hasAlternativeBackend(route) ? FINAL_FAILURE_STATUS : ofSoleBackend
  return [
    comment(`${module}_next_upstream alone would send a PUT or DELETE twice.`),
    returnIf(504, failure, '~', '504$'),
    returnIf(502, failure),
    // With balancing by a hash or a cookie (`route.ids`), the retry first goes to the failed
    // backend again. Such a pool gets one more attempt.
    ...nextUpstream(module, route.ids ? ATTEMPTS : ATTEMPTS - 1),
  ]
}

/**
 * Whether nginx, in the retry location, could send a request to one backend and then to another.
 * With a hash over two backends, one of the two is the unreachable one.
 */
export function needsResendLocation(route: Route): boolean {
  const isHashedPair = route.balance?.hash && route.servers.length <= 2 && !route.canary
  return hasAlternativeBackend(route) && !isHashedPair
}

/**
 * Returns the lines that send a request from the resend location to the rehash location. A
 * request stays if it has no key for the hash, or if it has failed on the canary.
 */
export function handOverHashed(pool: string, key: string, rehash: Value): Statements {
  // One variable serves all pools, because a map for each would crowd nginx's variables_hash.
  return [
    set('rn_hashed', template`$raft_pool_name ${hashKey(key)}`),
    ifBlock(['$rn_hashed', '~', verbatim(`^${escapeRegex(pool)} .`)], jump(rehash)),
  ]
}

/** Returns the directives with which nginx makes this many attempts, however long they take. */
export function nextUpstream(module: NginxModule, tries: number): Statements {
  return [
    directive(`${module}_next_upstream`, 'error', 'timeout'),
    directive(`${module}_next_upstream_tries`, tries),
    directive(`${module}_next_upstream_timeout`, 0),
  ]
}
