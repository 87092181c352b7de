/** Why a request has ended as it has, in words. Empty if nothing went wrong. */
import type { Outcome } from '../collect/by-path-tally.ts'
import type { Attempt, ParsedLine } from './parse.ts'

/** By the kind of the rule, which the name of the rule follows. */
const OF_RULES = new Map([
  ['deny', 'the address is banned'],
  ['limit', 'over the rate limit'],
  ['maintenance', 'maintenance'],
  ['redirect', 'redirected'],
  ['auth', 'not signed in at the access service'],
  ['unknown', 'nginx has not got its rules yet'],
])

/** For statuses that no backend has given. */
const OF_NGINX = new Map([
  [400, 'malformed request, or a header is too large'],
  [401, 'password missing or wrong, or not signed in'],
  [403, 'forbidden by an address list, the access service or file permissions'],
  [404, 'no such file or location'],
  [405, 'method not allowed'],
  [408, 'timeout: the visitor sent the request too slowly'],
  [413, 'body too large'],
  [414, 'URL too long'],
  [421, 'the connection was made for another name'],
])

export function causeOf(line: ParsedLine, outcome: Outcome): string {
  const { status, attempts, rule } = line
  if (rule !== null) return ofRule(rule.kind, rule.id)
  if (line.limitedBy === 'limit_req') return 'over a limit_req of nginx'
  // A location has one status for all its connection limits.
  if (line.limitedBy === 'limit_conn')
    return `over the connection limit of the ${status === 429 ? 'client or the ' : ''}site`
  if (outcome === 'incomplete') return 'the backend broke off its response'
  if (status === 499)
    return `the visitor left ${attempts.length > 0 ? 'while waiting for the backend' : 'before the response'}`
  return status < 400 ? ofSuccess(line) : ofFailure(line)
}

function ofFailure({ status, attempts, ranOutOfBackends }: ParsedLine): string {
  const last = attempts.at(-1)
  if (last?.hasHeader && last.status >= 400) return `the backend answered ${last.status}`
  if (status >= 500 && last && !last.hasHeader && last.status >= 502) return failureOf(last)
  if (status >= 500 && ranOutOfBackends) return 'no healthy backend'
  if (status >= 500) return 'no backend gave this status: see the error log of nginx'
  return OF_NGINX.get(status) ?? `nginx answered ${status} itself`
}

function ofRule(kind: string, id: string): string {
  const words = OF_RULES.get(kind) ?? 'refused'
  if (id === '') return OF_RULES.has(kind) ? words : `${words} by a ${kind} rule`
  return id.startsWith('site:') ? `${words} (set in the site)` : `${words} (rule ${kind} ${id})`
}

function ofSuccess({ status, attempts, hasVisitorLeft }: ParsedLine): string {
  if (hasVisitorLeft && status >= 200) return 'the visitor left during the response'
  const failed = attempts.find(attempt => !attempt.hasHeader && attempt.status >= 502)
  return failed ? `served after a failed attempt: ${failureOf(failed)}` : ''
}

/** nginx's variables do not tell a refused connection from a missing route or a failed handshake. Its error log does. */
function failureOf({ status, wasConnected }: Attempt): string {
  if (wasConnected === null) return status === 504 ? 'timeout' : 'no response from the backend'
  if (status === 504)
    return wasConnected ? 'timeout: the backend did not answer' : 'timeout while connecting'
  return wasConnected
    ? 'the backend closed the connection, or its header is invalid'
    : 'connection refused (or no route, or TLS failed)'
}
