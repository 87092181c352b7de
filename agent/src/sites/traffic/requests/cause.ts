/**
 * Writes the column `cause` of `site logs`: why a logged request failed, such as `timeout: the
 * backend did not answer` or `over the rate limit`. The text is empty if nothing went wrong. The
 * cause is derived from the log line, from the site's settings, and from the agent's own test
 * connections to the backend. An attempt is one try of a request on a backend, and its `hasHeader`
 * says whether the backend sent a response header.
 */
import type { Site } from '../../model/sites/site.ts'
import type { Outcome } from '../collect/by-path-tally.ts'
import type { ConnectCheck } from '../health/backend-watch.ts'
import type { Attempt, ParsedLine } from './parse.ts'
import { causeInSite } from './site-cause.ts'

/** What the agent knows about a request besides its log line. */
export interface BackendFacts {
  /** False if the site uses TLS to none of its backends. */
  readonly mayUseTls: boolean
  /** Whether the line is a session of a TCP or UDP site. */
  readonly isStream?: boolean | undefined
  /** Returns the result of a test connection to the backend at about the time of the request. */
  checkOf(backend: string): ConnectCheck | null
  /** The site's settings at the time of the request, if they are known. */
  readonly settings?: Site | undefined
}

/**
 * The cause that is shown if a rule of this kind has responded to the request. `ruleCause` appends
 * the rule's name.
 */
const RULE_CAUSES = new Map([
  ['deny', 'the address is banned'],
  ['limit', 'over the rate limit'],
  ['maintenance', 'maintenance'],
  ['redirect', 'redirected'],
  ['auth', 'not signed in at the access service'],
  // No rule has the kind `unknown`. nginx logs this word if it had to refuse a request because it had not received any
  // rules yet.
  ['unknown', 'nginx has not got its rules yet'],
])

/** What a state machine that is an access service may say besides 401. */
const ACCESS_SERVICE_CAUSES = new Map([
  [429, 'the access service answered 429: too many requests'],
  [503, 'the access service answered 503: it is unavailable'],
])

/**
 * The cause that is shown for a status that nginx itself sent, if the site's settings give no more
 * specific one.
 */
const NGINX_CAUSES = new Map([
  [400, 'malformed request, or a header is too large'],
  [401, 'password missing or wrong, or not signed in'],
  [
    403,
    'forbidden by an address list, a refused User-Agent, the access service, file permissions or a missing index.html',
  ],
  [404, 'no such file or location'],
  [405, 'method not allowed'],
  [408, 'timeout: the visitor sent the request too slowly'],
  [411, 'the request has no Content-Length, which PHP needs with --buffer-requests off'],
  [412, 'a condition of the request, such as If-Match, is not met'],
  [413, 'body too large'],
  [414, 'URL too long'],
  [416, 'the requested range is outside the file'],
  [421, 'the connection was made for another name'],
  [444, 'the connection was closed without a response'],
  [494, 'a header is too large'],
  [495, 'the client certificate is not valid'],
  [496, 'the client certificate is missing'],
  [497, 'plain HTTP on a port for HTTPS'],
])

/** The statuses that site/render/streams/stream-block.ts logs for a session without a backend. */
const SESSION_CAUSES = new Map([
  [400, 'the TLS handshake failed'],
  [403, "refused by the site's address lists (--allow, --deny)"],
  [429, 'over --connections-per-client'],
  [503, 'over the connection limit of the site'],
])

/**
 * Explains a request's result, or returns an empty text. A redirect by a rule, or a success after a failed attempt,
 * gets an explanation too. `outcome` is the class of the request's result, such as `notFound`.
 * If one of nginx's built-in limits, such as `limit_req`, has refused the request, `line.limitedBy` names that limit.
 */
export function causeOf(line: ParsedLine, outcome: Outcome, facts: BackendFacts): string {
  const { status, attempts, rule } = line
  if (rule !== null) return ruleCause(rule.kind, rule.id, status)
  const sessionCause = facts.isStream && SESSION_CAUSES.get(status)
  if (sessionCause) return sessionCause
  if (line.limitedBy === 'limit_req') return 'over a limit_req of nginx'
  if (line.limitedBy === 'upload space') return "over the site's share of disk space for uploads"

  // There are two connection limits: one for each client, and one for the site. nginx uses the same
  // status for both in a location, so a 429 may come from either limit.
  if (line.limitedBy === 'limit_conn')
    return `over the connection limit of the ${status === 429 ? 'client or the ' : ''}site`

  if (outcome === 'incomplete') return 'the backend broke off its response'
  // If a backend's response is not HTTP, nginx treats it as HTTP/0.9, passes it on, and logs the
  // status 009.
  if (status < 100 && attempts.at(-1)?.hasHeader) return "the backend's response is not HTTP"
  if (status === 499)
    return `the visitor left ${attempts.length > 0 ? 'while waiting for the backend' : 'before the response'}`
  return status < 400 ? successNote(line, facts) : errorStatusCause(line, facts)
}

/** Explains a 4xx or 5xx status, which came either from a backend or from nginx itself. */
function errorStatusCause(line: ParsedLine, facts: BackendFacts): string {
  const { status, attempts, ranOutOfBackends } = line
  // Find the attempt that caused the status. It need not be the last one, because nginx may have
  // fetched an error page from a backend afterwards.
  const last = attempts.findLast(attempt => attempt.status === status) ?? attempts.at(-1)
  if (last?.hasHeader && last.status >= 400) return `the backend answered ${last.status}`
  if (status >= 500 && last && !last.hasHeader && last.status >= 502)
    return attemptCause(last, facts)
  if (status >= 500 && ranOutOfBackends) return 'no healthy backend'

  const siteCause = facts.settings && causeInSite(facts.settings, line)
  if (siteCause) return siteCause
  if (status >= 500) return "nginx itself gave this status, not a backend: see nginx's error log"
  return NGINX_CAUSES.get(status) ?? `nginx answered ${status} itself`
}

function ruleCause(kind: string, id: string, status: number): string {
  if (kind === 'auth' && status > 401)
    return ACCESS_SERVICE_CAUSES.get(status) ?? `the access service answered ${status}`
  const words = RULE_CAUSES.get(kind) ?? 'refused'
  if (id === '') return RULE_CAUSES.has(kind) ? words : `${words} by a ${kind} rule`
  // A rule that is part of a site's settings has an id that begins with `site:`.
  return id.startsWith('site:') ? `${words} (set in the site)` : `${words} (rule ${kind} ${id})`
}

/**
 * Describes a problem that occurred although the status is below 400: the visitor left early, or an earlier attempt
 * failed. Returns an empty text if there was none.
 */
function successNote(line: ParsedLine, facts: BackendFacts): string {
  const { status, attempts, hasVisitorLeft } = line
  if (hasVisitorLeft && status >= 200) return 'the visitor left during the response'
  const failed = attempts.find(attempt => !attempt.hasHeader && attempt.status >= 502)
  return failed ? `served after a failed attempt: ${attemptCause(failed, facts)}` : ''
}

/**
 * Explains an attempt that got no response. `wasConnected` is null for a TCP or UDP site.
 */
function attemptCause({ backend, status, wasConnected }: Attempt, facts: BackendFacts): string {
  if (wasConnected === null) return status === 504 ? 'timeout' : 'no response from the backend'
  if (status === 504)
    return wasConnected ? 'timeout: the backend did not answer' : 'timeout while connecting'
  return wasConnected
    ? 'the backend closed the connection, or its header is invalid or too large'
    : connectCause(backend, facts)
}

/**
 * Explains why nginx could not connect. The log does not say, so the agent's test connection is
 * used.
 */
function connectCause(backend: string, { mayUseTls, checkOf }: BackendFacts): string {
  const check = checkOf(backend)
  if (backend.startsWith('unix:') && check?.passed !== false)
    return 'cannot connect: nothing listens on the socket, or nginx may not open it'
  if (check === null)
    return `cannot connect: refused or no route${mayUseTls ? ', or TLS failed' : ''}`
  if (!check.passed) return `cannot connect: ${check.detail}`
  return mayUseTls
    ? 'TLS handshake failed, or the backend was restarting'
    : 'cannot connect, although a health check passed at about that time'
}
