import { pathOf } from '../../rules/request.ts'
import { tableRow } from '../../rules/table.ts'
import type { Attempt, PoolRequest } from '../pool.ts'
import choose from './pool-choose.ts'

/** What follows `http://` in `proxy_pass`. */
export default function (r: PoolRequest): string {
  const variables = r.variables
  // `limit_except` and `break` skip the choice in the rewrite phase.
  const isLate = r.raftAttempt === undefined && !variables.raft_kept
  if (r.raftAttempt === undefined) choose(r, true)
  const attempt = r.raftAttempt as Attempt
  if (attempt.server === '') {
    variables.raft_pool_try = 'none'
    return 'raft_no_server'
  }
  variables.raft_pool_name = attempt.pool
  variables.raft_pool_addr = attempt.server
  // No retry if the URI was rewritten before the choice: it may belong to another location.
  const isOnly = isLate && rawTarget(r) === ''
  // Cheaper than JSON. nginx allows no NUL in a URI.
  variables.raft_pool_try = isOnly
    ? 'only'
    : `${r.uri}\0${attempt.home}\0${attempt.tried}\0${attempt.uri}\0${attempt.args}`
  // A keepalive connection may have been the cause of a failure, so a further attempt makes a new one.
  return attempt.tried === '' ? upstreamOf(r, attempt.server) : attempt.server + rawTarget(r)
}

/** nginx keeps only the connections of an upstream block. */
function upstreamOf(r: PoolRequest, server: string): string {
  const compiled = r.variables.raft_built && tableRow(r, 'raft_row', `pool@${server}`)
  // Declared by the file that `raft-nginx pool upstreams` prints.
  return compiled || r.variables.raft_declared || server
}

/**
 * After an internal redirect nginx would send its decoded path, and `a%2Fb` would become `a/b`.
 * @returns the target as the client sent it; empty if the operator has rewritten it
 */
function rawTarget(r: PoolRequest): string {
  const raw = r.variables.request_uri || ''
  const path = raw.split('?')[0] as string
  if (raw.slice(path.length + 1) !== (r.variables.args || '')) return ''
  try {
    return decodeURIComponent(path).replace(/\/+/g, '/') === pathOf(r) ? raw : ''
  } catch {
    return ''
  }
}
