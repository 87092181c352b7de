import { row } from '../../rules/memory.ts'
import { isLive } from '../../rules/rows.ts'
import { tableRow } from '../../rules/table.ts'

/** Backends that get no requests are in no `upstream` block. */
const IDLE = /,"idle":\[".*?"\]/

/** Whether a plain site must use this pool as it is in nginx's memory, because it or its canary differs from the worker's generation. */
export default function (r: NginxHTTPRequest, home: string): boolean {
  if (!isLive(r, 'pool')) return false
  const pool = row(`pool ${home}`)
  // The pool was removed together with its use in the site, which needs the reload.
  if (pool === undefined) return false
  const canary = pool.indexOf('"canary":') < 0 ? '' : JSON.parse(pool).canary.to
  if (!differs(r, `pool ${home}`) && !(canary && differs(r, `pool ${canary}`))) return false
  if (!differs(r, `transport ${r.variables.rn_site} ${home}`)) return true
  // New backends may expect another protocol or other access rules than this location has. Drains of the known ones still act.
  const known = backendsIn(tableRow(r, 'raft_row', `pool ${home}`) || '{}')
  return !canary && backendsIn(pool).every(address => known.indexOf(address) >= 0)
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
