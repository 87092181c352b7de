/**
 * Builds the first line of `raft-nginx status`, which says whether the sites are being served. The
 * line sums up what the Raft members and the edges (gateways that are not members) report about
 * their nginx and its traffic.
 */

import { namesText } from '../../../lib/pure/format.ts'
import type { EdgeFleet } from '../../../sites/status/commands.ts'
import type { ServingProblem } from '../../../types/gateways/serving-status.ts'
import type { MemberStatus } from './statuses.ts'

/** A problem that visitors notice. `alert` is its type, and `node` the gateway that reports it. */
type ReportedServingProblem = Pick<ServingProblem, 'site' | 'pool'> & {
  readonly alert: string
  readonly node: string
}

/**
 * Returns a line such as `sites: served by all 3 gateways`, or `sites: errors on shop.example;
 * nginx is down on gw2`.
 * @param members the members that are gateways
 */
export function sitesLine(members: readonly MemberStatus[], edges: EdgeFleet | null): string {
  const reported: ReportedServingProblem[] = [
    ...members.flatMap(({ id, status }) =>
      (status?.serving?.problems ?? []).map(problem => ({ ...problem, node: id })),
    ),
    ...(edges?.serving ?? []),
  ]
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
    ...(unknownEdges > 0 ? [`${unknownEdges} ${unknownEdges === 1 ? 'edge' : 'edges'}`] : []),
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
function failurePhrases(reported: readonly ReportedServingProblem[]): string[] {
  const phrase = (
    alert: string,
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
