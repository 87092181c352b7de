/** A gateway's report names the sites that it cannot serve, and their directories. */

import type { GatewayRules } from '../../fleet/model/rules/compiled.ts'
import type { Caller } from './permissions.ts'
import { isRefusal } from './reply.ts'

/** Whether the caller has a token that may not see the whole cluster. Agents ask each other without one. */
export function isLimited(caller: Caller): boolean {
  const rights = caller.rights()
  if (isRefusal(rights)) return true
  return !(rights.unrestricted || rights.role === 'monitor' || rights.accessor === null)
}

/** A limited token learns only of its own sites. */
export function visibleReport<Report extends Pick<GatewayRules, 'siteProblems'>>(
  report: Report,
  caller: Caller,
): Report {
  if (report.siteProblems === undefined) return report
  const rights = caller.rights()
  if (isRefusal(rights)) return { ...report, siteProblems: [] }
  if (!isLimited(caller)) return report
  const siteProblems = report.siteProblems
    .map(each => ({
      ...each,
      sites: each.sites.filter(site => rights.scopes.covers('site', site)),
    }))
    .filter(({ sites }) => sites.length > 0)
  return { ...report, siteProblems }
}
