/**
 * Builds the first line of `raft-nginx status`, which says whether the sites are being served. The
 * line sums up what the Raft members and the edges report about
 * their nginx and its traffic.
 */

import { countOf, namesText } from '../../../lib/pure/format.ts'
import type { EdgeFleet } from '../../../sites/status/commands.ts'
import type { AlertName } from '../../../types/alerts.ts'
import type { ReportedProblem } from '../../../types/problems.ts'
import type { MemberStatus } from './statuses.ts'
import { servingProblems } from './statuses.ts'

/**
 * Returns a line such as `sites: served by all 3 gateways`, or `sites: errors on shop.example;
 * nginx is down on gw2`.
 * @param members the members that are gateways
 */
export function sitesLine(members: readonly MemberStatus[], edges: EdgeFleet | null): string {
  const reported = servingProblems(members, edges)
  const reports = members.flatMap(({ status }) => status?.serving ?? [])
  const hasNoSites = reports.length > 0 && reports.every(({ hasSites }) => hasSites === false)
  if (hasNoSites && reported.length === 0) return 'sites: none'

  const gateways = members.filter(({ status }) => status?.rules?.hasNginx !== false)
  const total = gateways.length + (edges?.total ?? 0)
  if (total === 0) return 'sites: not served, because no member has an nginx'

  // A gateway counts as unknown if it does not respond, or cannot tell the state of its nginx.
  const unknown = gateways.filter(
    ({ status }) => (status?.serving?.nginx ?? 'unknown') === 'unknown',
  )
  // `failure` is set if no edge could be asked, and `off` counts the edges that do not respond.
  const unknownEdges = edges?.failure ? edges.total : (edges?.off ?? 0)
  const known = total - unknown.length - unknownEdges

  const failures = failurePhrases(reported)
  const served = failures.length === 0 && known > 0 ? [servedText(known, total)] : []
  const unreported = [
    ...(unknown.length > 0 ? [namesText(unknown.map(({ id }) => id))] : []),
    ...(unknownEdges > 0 ? [countOf(unknownEdges, 'edge')] : []),
  ]
  const unknownPhrase =
    unreported.length > 0 ? [`state unknown on ${unreported.join(' and ')}`] : []
  return `sites: ${[...failures, ...served, ...unknownPhrase].join('; ')}`
}

function servedText(serving: number, total: number): string {
  if (serving < total) return `served by ${serving} of ${total} gateways`
  return total === 1 ? 'served by 1 gateway' : `served by all ${total} gateways`
}

/** Returns one phrase for each type of failure, with the affected sites, pools or gateways. */
function failurePhrases(reported: readonly ReportedProblem[]): string[] {
  const phrase = (
    alert: AlertName,
    field: 'site' | 'pool' | 'node',
    text: (names: string) => string,
  ) => {
    const problems = reported.filter(problem => problem.alert === alert)
    const names = [...new Set(problems.flatMap(problem => problem[field] ?? []))]
    if (names.length === 0) return []
    // If a gateway has too many problems, it replaces the rest with one problem that names no site
    // or pool. The number of affected names is then unknown.
    const isTruncated = problems.some(problem => problem[field] === undefined)
    return [text(isTruncated ? `${names[0]} and many more` : namesText(names))]
  }
  return [
    ...phrase('RaftNginxSiteErrors', 'site', names => `errors on ${names}`),
    ...phrase('RaftNginxPoolDown', 'pool', names => `no healthy backend in pool ${names}`),
    ...phrase('RaftNginxSiteNotServed', 'site', names => `${names} not served as configured`),
    ...phrase('RaftNginxNginxDown', 'node', names => `nginx is down on ${names}`),
  ]
}
