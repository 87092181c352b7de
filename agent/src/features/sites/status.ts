/** How a site is doing: its servers, its certificate and its gateways in one word. Pure. */
import type { Obstacle } from '../../model/gateways/progress.ts'
import { namesText } from '../../model/gateways/progress-text.ts'
import type { SiteStatus } from '../../model/sites/api-types.ts'
import { causeLines, EDGES_LISTED, siteVerdict } from '../../model/sites/gateways.ts'
import { isCertificateProblem } from '../../model/sites/problems.ts'
import type { Site } from '../../model/sites/site.ts'
import type { Reports } from '../compiler/feature.ts'

export type Parts = Pick<SiteStatus, 'pools' | 'certificate' | 'gateways'>
type State = SiteStatus['state']
type Finding = readonly [state: State, problem: string]

const WORST_FIRST: readonly State[] = ['down', 'degraded', 'pending']
const UNDER_WAY: readonly Obstacle[] = ['pending', 'blocked']

export function noGatewayText({ group }: Parts['gateways']): string {
  return group === undefined
    ? 'no member has an nginx'
    : `no gateway is in the group ${group}; see "raft-nginx group list"`
}

/**
 * What the gateways see of the site's visitors, and their probes.
 * @param serving how many gateways serve it; if it is down on so many, it is down
 */
export function visitorFindings(name: string, reports: Reports, serving: number): Finding[] {
  const members = reports.gateways.map(({ node, ...health }) => ({ ...health, nodes: [node] }))
  const byProblem = new Map<string, string[]>()
  let down = 0
  for (const { nodes, siteFaults, sitesWithErrors } of [...members, ...reports.edges]) {
    const fault = siteFaults?.find(({ site }) => site === name)
    if (fault === undefined && !sitesWithErrors?.includes(name)) continue
    const problem = fault?.problem ?? `it responds with errors; "raft-nginx top ${name}" shows them`
    byProblem.set(problem, [...(byProblem.get(problem) ?? []), ...nodes])
    if (fault?.isDown) down += nodes.length
  }
  const state = down > 0 && down >= serving ? 'down' : 'degraded'
  return [...byProblem].slice(0, members.length + EDGES_LISTED).map(([problem, nodes]) => {
    // Members are few, so all are named.
    const named = members.filter(each => nodes.includes(each.nodes[0] ?? '')).length + EDGES_LISTED
    return [state, `${namesText(nodes, 0, named)}: ${problem}`]
  })
}

/** @param ofVisitors see `visitorFindings` */
export function stateOf(
  site: Site,
  parts: Parts,
  ofVisitors: readonly Finding[] = [],
): Pick<SiteStatus, 'state' | 'problems'> {
  if (site.off) return { state: 'off', problems: [] }
  // A pool without a healthy backend is the cause of the errors, and is named below.
  const unexplained = parts.pools.some(isDown)
    ? ofVisitors.filter(([state]) => state === 'down')
    : ofVisitors
  const findings = [
    ...ofGateways(parts.gateways),
    ...ofCertificate(parts),
    ...ofPools(parts.pools),
    ...unexplained,
  ]
  const worst = WORST_FIRST.find(state => findings.some(([own]) => own === state))
  const isClosed = site.maintenance?.on && siteVerdict(parts.gateways).result === 'active'
  return {
    state: isClosed ? 'maintenance' : (worst ?? 'live'),
    problems: findings.map(([, problem]) => problem),
  }
}

function ofGateways(gateways: Parts['gateways']): Finding[] {
  const { total, failures } = siteVerdict(gateways)
  if (total === 0) return [['down', noGatewayText(gateways)]]
  const isNowhere =
    gateways.serving === 0 &&
    failures.every(({ obstacle }) => obstacle !== 'partial' && !UNDER_WAY.includes(obstacle))
  const isUnderWay = failures.every(({ obstacle }) => UNDER_WAY.includes(obstacle))
  const state = isNowhere ? 'down' : isUnderWay ? 'pending' : 'degraded'
  return causeLines(failures).map(line => [state, line])
}

function ofCertificate({ certificate }: Parts): Finding[] {
  if (!isCertificateProblem(certificate)) return []
  const { state, summary } = certificate
  const isUnderWay = state === 'waiting' || state === 'ordering'
  return [
    [state === 'failed' ? 'down' : isUnderWay ? 'pending' : 'degraded', `certificate: ${summary}`],
  ]
}

function isDown({ servers }: Pick<Parts['pools'][number], 'servers'>): boolean {
  return servers.every(({ state, healthy }) => state !== 'up' || healthy === false)
}

function ofPools(pools: Parts['pools']): Finding[] {
  return pools.flatMap(({ name, paths, servers }): Finding[] => {
    const up = servers.filter(({ state }) => state === 'up')
    const dead = up.filter(({ healthy }) => healthy === false)
    const causes = dead.map(({ address, detail }) => `${address} (${detail})`).join(', ')
    if (!isDown({ servers }))
      return dead.length === 0 ? [] : [['degraded', `pool ${name}: ${causes}`]]
    const problem =
      up.length === 0
        ? `the pool ${name} has no backend that is up`
        : `pool ${name} has no healthy backend: ${causes}`
    return [[paths.includes('/') || pools.length === 1 ? 'down' : 'degraded', problem]]
  })
}
