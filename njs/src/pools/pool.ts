/**
 * Pools in nginx (pool-choice.conf, rules-pools-http.conf, rules-pools-server.conf).
 *
 * In the static configuration the first attempt needs no script: `$raft_chosen` names the pool, and its `upstream` block chooses
 * the backend. Plain sites come here only between a change of their pool and the next reload (pool-changed.ts). All else does,
 * such as canaries, cookies, slow starts, further attempts, a second location or subrequest with a pool, and dynamic rules:
 *
 *     rewrite phase    pool-choose.ts   canary (canary-pool.ts), then the backend (pool-server.ts, unless they just take turns)
 *     proxy_pass       pool-target.ts   the way to that backend: an upstream block of its own, or a new connection
 *     after an error   pool-retry.ts    another backend, if that is safe; the request enters its location again
 *
 * Subrequests share their variables with the request, and `auth_request` runs between the first two steps. So the choice
 * is kept in the request object until `proxy_pass`, and only then in a variable, which outlives internal redirects.
 */

import type { PoolRow } from '../../../agent/src/types/njs-types.ts'
import type { Rows } from '../rules/rows.ts'

/** Each further attempt takes two of the ten internal redirects that nginx allows a request. */
export const ATTEMPTS_MAX = 3

export interface Attempt {
  /** the pool that the location names */
  readonly home: string
  /** `home` or its canary; empty if `server` is the operator's fallback */
  readonly pool: string
  /** empty: there is none */
  readonly server: string
  /** backends of earlier attempts, each followed by a comma */
  readonly tried: string
  /** the request as it entered the location */
  readonly uri: string
  readonly args: string
  /** The backend with the fewest connections is wanted. `server` is for the case that nginx cannot tell. */
  readonly isLeast?: boolean | undefined
}

export type PoolRequest = NginxHTTPRequest & { raftAttempt?: Attempt; raftOutcome?: string }

/** Looking the zone up costs more than reading from it. */
let state: NgxSharedDict<number> | undefined

export function poolRow(rows: Rows, name: string): PoolRow | null {
  const text = rows(`pool ${name}`)
  return text === undefined ? null : JSON.parse(text)
}

/**
 * What only this nginx knows: `turn POOL` and `detour POOL` (counters), `failed SERVER` and `unreached SERVER` (times).
 * Undefined without shared memory.
 */
export function poolState(): NgxSharedDict<number> | undefined {
  state ||= ngx.shared?.raft_balancer as typeof state
  return state
}

/** How a request that used the static configuration has entered its location. */
export function entryOf(r: NginxHTTPRequest): Pick<Attempt, 'uri' | 'args'> {
  const entry = r.variables.raft_entry as string
  const end = entry.indexOf('\n')
  return { args: entry.slice(0, end), uri: entry.slice(end + 1) }
}
