import type { MaintenanceRow } from '../../../../agent/src/types/njs-types.ts'
import { countHit } from '../memory.ts'
import { pathOf } from '../request.ts'
import type { Rows } from '../rows.ts'
import isChallenge from './is-challenge.ts'

export default function maintenance(r: NginxHTTPRequest, head: string, rows: Rows): number {
  const host = r.variables.host as string
  const own = rows(`maintenance ${host}`)
  if (own !== undefined && closes(r, host, own)) return 503
  const site = r.variables.rn_site
  const ofSite = site ? rows(`maintenance site:${site}`) : undefined
  if (ofSite !== undefined && closes(r, `site:${site}`, ofSite)) return 503
  const general = head === '*' ? rows('maintenance *') : undefined
  return general !== undefined && closes(r, '*', general) ? 503 : 0
}

function closes(r: NginxHTTPRequest, host: string, text: string): boolean {
  const rule = JSON.parse(text) as MaintenanceRow
  const path = pathOf(r)
  const covers = (open: string) =>
    open.endsWith('*') ? path.startsWith(open.slice(0, -1)) : path === open
  if (
    rule.except.some(covers) ||
    (path[1] === '.' && isChallenge(r)) ||
    r.variables.raft_allowed === '1'
  )
    return false
  countHit('maintenance', host)
  if (rule.dryRun) return false
  r.headersOut['Retry-After'] = String(rule.retryAfter)
  return true
}
