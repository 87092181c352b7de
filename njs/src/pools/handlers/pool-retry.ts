import { knowsNothing, rowsOf } from '../../rules/rows.ts'
import {
  ATTEMPTS_MAX,
  type Attempt,
  entryOf,
  type PoolRequest,
  poolRow,
  poolState,
} from '../pool.ts'
import followsPool from './follows-pool.inner.ts'
import setCookie from './pool-cookie.ts'
import otherServer from './pool-server.ts'
import withPresentRules from './present-rules.inner.ts'
import hasWholeBody from './whole-body.inner.ts'

interface Failure {
  readonly status: '502' | '504'
  /** whether the backend may have seen the request */
  readonly wasSent: boolean
  /** the status is the backend's own, and `proxy_intercept_errors` is on */
  readonly hasResponded: boolean
}

/** Decides what follows a failed attempt. @returns `retry`, or the status of the response */
export default function (r: PoolRequest): string {
  // The backend is the store's port, and wants an `EventSource` to connect again: see `closeConnection` in gateway.ts.
  if (r.variables.upstream_http_x_raft_close) r.raftOutcome = '444'
  // nginx asks twice.
  r.raftOutcome ??= outcomeOf(r)
  return r.raftOutcome
}

function outcomeOf(r: NginxHTTPRequest): string {
  const variables = r.variables
  if (variables.raft_pool_try === 'none') return withoutServer(r)
  const failure = failureOf(r)
  const failed = failedAttempt(r)
  if (failed === null) return failure.status
  if (!failure.hasResponded && failed.pool) remember(failed.server, failure)
  // After an error_page of the site, a retry would pass through the location that had the request before.
  const isFirstLocation =
    (variables.upstream_addr || '').split(' : ').length === failed.tried.split(',').length
  const isSafe = (!failure.wasSent && isFirstLocation) || /^(?:GET|HEAD|OPTIONS)$/.test(r.method)
  if (!isSafe || !hasWholeBody(r)) return failure.status
  const next = failed.pool
    ? attemptInPresentPool(r, failed, failure) || nextAttempt(r, failed, failure)
    : fallbackAgain(r, failed, failure)
  if (next === null) return failure.status
  const uri = validUtf8(next.uri)
  const args = validUtf8(next.args)
  variables.raft_pool_next = JSON.stringify(Object.assign({}, next, { uri, args }))
  if (uri !== validUtf8(r.uri)) variables.raft_pool_uri = next.uri
  // njs-types does not know that nginx lets $args be set.
  if (args !== validUtf8(variables.args || '')) (variables as { args: string }).args = next.args
  return 'retry'
}

/** Replaces invalid bytes, as njs 0.8.5 and later do themselves. In earlier versions, `JSON.stringify` throws on them. */
function validUtf8(text: string): string {
  return Buffer.from(text).toString()
}

function remember(server: string, failure: Failure): void {
  poolState()?.set(`failed ${server}`, Date.now())
  if (!failure.wasSent) poolState()?.set(`unreached ${server}`, Date.now())
}

function withoutServer(r: NginxHTTPRequest): string {
  r.headersOut['Retry-After'] = '1'
  if (knowsNothing(r)) return '503'
  const name = r.variables.raft_pool || ''
  const cause =
    poolRow(rowsOf(r, 'pool'), name) === null
      ? 'does not exist'
      : 'has no server that is up, or is count-only'
  r.error(`raft-nginx: the pool ${JSON.stringify(name)} ($raft_pool) ${cause}`)
  return '503'
}

/** These variables list all attempts. */
function lastOf(r: NginxHTTPRequest, variable: string): string {
  return (r.variables[variable] || '').split(/, | : /).pop() as string
}

function failureOf(r: NginxHTTPRequest): Failure {
  return {
    status: lastOf(r, 'upstream_status') === '504' ? '504' : '502',
    wasSent: lastOf(r, 'upstream_bytes_sent') !== '0',
    hasResponded: /^\d/.test(lastOf(r, 'upstream_header_time')),
  }
}

/** Null if a parallel subrequest has overwritten the variables. */
function failedAttempt(r: NginxHTTPRequest): Attempt | null {
  const variables = r.variables
  const chosen = variables.raft_chosen
  if (!variables.raft_pool_try && chosen) {
    const entry = entryOf(r)
    const server = lastOf(r, 'upstream_addr')
    // A site may have chosen the canary. Reading $raft_pool_name would make nginx forget what the retry writes.
    const sides = (variables.rn_id || '').split(' ')
    const pool = (sides[0] === chosen && sides[1]) || chosen
    return { home: chosen, pool, server, tried: '', uri: entry.uri, args: entry.args }
  }
  const fields = (variables.raft_pool_try || '').split('\0')
  if (fields[0] !== r.uri) return null
  return {
    home: fields[1] as string,
    // Once a cache key has read $raft_pool_name, nginx forgets what a script writes into it.
    pool: fields[6] as string,
    server: fields[5] ? lastOf(r, 'upstream_addr') : (variables.raft_pool_addr as string),
    tried: fields[2] as string,
    uri: fields[3] as string,
    args: fields[4] as string,
  }
}

/** The operator's upstream block avoids the backend that has failed, if it has another. */
function fallbackAgain(r: NginxHTTPRequest, failed: Attempt, failure: Failure): Attempt | null {
  const addresses = (r.variables.upstream_addr || '').split(/, | : /)
  const isRepeated =
    addresses.indexOf(addresses[addresses.length - 1] as string) < addresses.length - 1
  if (failure.hasResponded || isRepeated || addresses.length >= ATTEMPTS_MAX) return null
  return Object.assign({}, failed, { tried: `${failed.tried}${failed.server},` })
}

/** Null unless the pools have changed since the request began. */
function attemptInPresentPool(
  r: NginxHTTPRequest,
  failed: Attempt,
  failure: Failure,
): Attempt | null {
  const isPlainSite = Boolean(r.variables.raft_hits)
  return withPresentRules(r, () =>
    isPlainSite && !followsPool(r, failed.home) ? null : nextAttempt(r, failed, failure),
  )
}

function nextAttempt(r: NginxHTTPRequest, failed: Attempt, failure: Failure): Attempt | null {
  const rows = rowsOf(r, 'pool')
  const tried = `${failed.tried}${failed.server}`.split(',')
  if (tried.length >= ATTEMPTS_MAX) return null
  const attemptAt = (pool: string, server: string): Attempt => ({
    home: failed.home,
    pool,
    server,
    tried: `${tried.join(',')},`,
    uri: failed.uri,
    args: failed.args,
  })
  const again = attemptAt(failed.pool, failed.server)
  const otherIn = (name: string): Attempt => {
    const pool = poolRow(rows, name)
    return attemptAt(name, pool === null ? '' : otherServer(r, name, pool, tried))
  }
  // The last attempt of a canary's request goes to the stable pool.
  const isLast = tried.length === ATTEMPTS_MAX - 1
  const others = (isLast ? [failed.home, failed.pool] : [failed.pool, failed.home]).map(otherIn)
  const other = others.find(attempt => attempt.server !== '')
  // The backend may just have closed a keepalive connection. That matters unless the other one is as good.
  const mayBeClosed = failure.wasSent && failure.status === '502' && tried.length === 1
  const own = poolRow(rows, failed.pool)
  const isAsGood = other?.pool === failed.pool && !own?.ids && own?.servers.includes(other.server)
  if (mayBeClosed && !isAsGood) return again
  if (other === undefined) return null
  const pool = poolRow(rows, other.pool)
  if (pool?.balance?.cookie) setCookie(r, pool, other.server)
  return other
}
