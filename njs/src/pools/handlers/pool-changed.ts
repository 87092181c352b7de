import { row } from '../../rules/memory.ts'
import { isLive } from '../../rules/rows.ts'
import { tableRow } from '../../rules/table.ts'

/** Backends that get no requests are in no `upstream` block. */
const IDLE = /,"idle":\[".*?"\]/

/**
 * For a plain site: `1` if the pool of the location, or its canary, differs from that in the worker's generation.
 * agent/src/fleet/features/sites/render/changed-pool.ts has the overview.
 */
export default function (r: NginxHTTPRequest): string {
  if (!isLive(r, 'pool')) return ''
  const variables = r.variables
  // With a canary, `$raft_pool_name` is the chosen side, and `$rn_id` has the location's pool before it.
  const sides = (variables.rn_id || '').split(' ')
  const home = sides[1] === variables.raft_pool_name ? sides[0] : variables.raft_pool_name
  const pool = row(`pool ${home}`)
  // The pool was removed together with its use in the site, which needs the reload.
  if (pool === undefined) return ''
  const canary = pool.indexOf('"canary":') < 0 ? '' : JSON.parse(pool).canary.to
  if (!differs(r, `pool ${home}`) && !(canary && differs(r, `pool ${canary}`))) return ''
  if (!differs(r, `transport ${variables.rn_site} ${home}`)) return '1'
  // New backends may expect another protocol or other access rules than this location has. Drains of the known ones still act.
  const known = backendsIn(tableRow(r, 'raft_row', `pool ${home}`) || '{}')
  return !canary && backendsIn(pool).every(address => known.indexOf(address) >= 0) ? '1' : ''
}

function backendsIn(poolRow: string): string[] {
  const pool = JSON.parse(poolRow)
  return (pool.servers || []).concat(pool.idle || [])
}

function differs(r: NginxHTTPRequest, name: string): boolean {
  const now = row(name) || ''
  const built = tableRow(r, 'raft_row', name) || ''
  return now !== built && now.replace(IDLE, '') !== built.replace(IDLE, '')
}
