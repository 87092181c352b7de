import type { PoolRow } from '../../../../agent/src/types/njs-types.ts'
import { countHit, weightOf } from '../../rules/memory.ts'
import { isLive, rowsOf } from '../../rules/rows.ts'
import { AVOID_MS, hasMark, nextTurn, serverAt } from '../balancer.ts'
import { type Attempt, entryOf, type PoolRequest, poolRow } from '../pool.ts'
import canaryPool from './canary-pool.ts'
import noteSide from './note-side.inner.ts'
import setCookie from './pool-cookie.ts'
import otherServer from './pool-server.ts'

/**
 * Chooses a backend of the pool `$raft_pool`, or leaves that to the pool's upstream block.
 * @param isLate the rewrite phase is over
 * @returns the new `$raft_chosen`
 */
export default function (r: PoolRequest, isLate?: boolean): string {
  const variables = r.variables
  const stage = variables.raft_stage
  const chosen = choose(r, isLate === true, stage === '')
  variables.raft_chosen = chosen
  if (!isLate) variables.raft_stage = 'done'
  return chosen
}

function choose(r: PoolRequest, isLate: boolean, isFirst: boolean): string {
  const variables = r.variables
  let home = variables.raft_pool || ''
  if (isFirst && !isLate) {
    const isCompiled = home !== '' && !isLive(r, 'pool') && variables.raft_found === home
    if (isCompiled) countHit('pool', home, weightOf(r))
    else r.raftAttempt = firstAttempt(r, home, false)
    return isCompiled ? home : ''
  }
  // The request has left the choice to an upstream block, and then a subrequest came here. Only that has no length.
  const isSubrequest = variables.request_length === '0'
  if (isSubrequest && variables.raft_chosen) variables.rn_kp = variables.raft_chosen
  const kept = isLate && !isSubrequest ? variables.rn_kp : ''
  if (kept) home = kept
  if (!isRetry(r, home)) r.raftAttempt = firstAttempt(r, home, Boolean(kept))
  return ''
}

function isRetry(r: PoolRequest, home: string): boolean {
  const retry = r.variables.raft_pool_next
  if (!retry) return false
  r.variables.raft_pool_next = ''
  r.raftAttempt = JSON.parse(retry)
  return r.raftAttempt?.home === home
}

function firstAttempt(r: PoolRequest, home: string, isTakenOver: boolean): Attempt {
  const rows = rowsOf(r, 'pool')
  const stable = poolRow(rows, home)
  const canary = stable?.canary
  const next = canary && canaryPool(r, rows, home, canary)
  const name = next ? canary.to : home
  const pool = next || stable
  if (pool !== null && !isTakenOver) countHit('pool', name, weightOf(r))
  const server = pool !== null && pool.total > 0 ? firstServer(r, name, pool) : ''
  if (name !== home || server === '') noteSide(r, home, name, stable)
  const entry = isTakenOver ? entryOf(r) : null
  return {
    home,
    pool: server && name,
    server: server || r.variables.raft_pool_fallback || '',
    tried: '',
    uri: entry ? entry.uri : r.uri,
    args: entry ? entry.args : r.variables.args || '',
    isLeast: pool?.balance?.least,
  }
}

/** Weighted round robin over all workers, unless the pool wants more. It must have backends. */
function firstServer(r: PoolRequest, name: string, pool: PoolRow): string {
  if (pool.ids || pool.ramp) {
    const chosen = otherServer(r, name, pool, [])
    if (pool.balance?.cookie) setCookie(r, pool, chosen)
    return chosen
  }
  const servers = pool.servers
  if (servers.length === 1 && !pool.backups) return servers[0] as string
  const turn = nextTurn(`turn ${name}`)
  const server = serverAt(servers, pool.weights, ((turn % pool.total) * pool.stride) % pool.total)
  return hasMark('failed', server, AVOID_MS) ? otherServer(r, name, pool, []) : server
}
