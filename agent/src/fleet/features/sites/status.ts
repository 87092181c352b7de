/**
 * Sums up a site's backends, certificate and gateways in one word, for `site list` and `site show`:
 * `live`, `pending`, `degraded`, `down`, `maintenance` or `off`. This file does no I/O.
 *
 * The pools, the certificate and the gateways are the parts of a site's status (`StatusParts`).
 * Each part yields `StateFinding`s: a state with a line that describes the problem.
 * `summarizeSiteState` takes the worst state, and lists all problems. `serving` is the number of
 * gateways that serve the site.
 *
 * A "fault" is a failure of the site that one gateway reports from its own traffic or checks. If
 * the cause is a pool, the fault's `backends` names that pool. A backend's `state` is what the
 * operator has set (`up`, `drain` or `down`), and `healthy` is the result of its health check.
 */

import { namesText } from '../../../shared/model/gateways/progress-text.ts'
import type { Obstacle } from '../../model/gateways/progress.ts'
import type { SiteStatus } from '../../model/sites/api-types.ts'
import { causeLines, EDGES_LISTED, siteVerdict } from '../../model/sites/gateways.ts'
import { errorsHint, isCertificateProblem, SITE_ERRORS } from '../../model/sites/problems.ts'
import type { Site } from '../../model/sites/site.ts'
import type { SiteFault } from '../../model/traffic/problems.ts'
import type { Reports } from '../compiler/feature.ts'
import { isLocal } from '../pools/feature.ts'

export type StatusParts = Pick<SiteStatus, 'pools' | 'certificate' | 'gateways'>
type PoolPart = StatusParts['pools'][number]
type State = SiteStatus['state']
type StateFinding = readonly [state: State, problem: string]

const WORST_FIRST: readonly State[] = ['down', 'degraded', 'pending']
/** A gateway that is behind for one of these reasons is expected to apply the change soon. */
const UNDER_WAY: readonly Obstacle[] = ['pending', 'blocked']

export function noGatewayText({ group }: StatusParts['gateways']): string {
  return group === undefined
    ? 'no member has an nginx'
    : `no gateway is in the group ${group}; see "raft-nginx group list"`
}

/** A fault of one site, and the gateways that report it. */
interface FaultReport extends Omit<SiteFault, 'site'> {
  readonly nodes: readonly string[]
}

/** Returns the worst fault of this site on each gateway that reports a fault. */
function faultReportsOf(name: string, { gateways, edges }: Reports): FaultReport[] {
  const members = gateways.map(({ node, ...health }) => ({ ...health, nodes: [node] }))
  return [...members, ...edges].flatMap(({ nodes, siteFaults, sitesWithErrors }): FaultReport[] => {
    const fault = siteFaults?.find(({ site }) => site === name)
    if (fault !== undefined) return [{ ...fault, nodes }]
    // A gateway may report only that the site responds with errors, without details.
    return sitesWithErrors?.includes(name) ? [{ problem: SITE_ERRORS, isDown: false, nodes }] : []
  })
}

function countGateways(faults: readonly FaultReport[]): number {
  return faults.reduce((sum, { nodes }) => sum + nodes.length, 0)
}

/**
 * Returns the faults that the gateways see in the site's traffic and in their own checks. Gateways
 * with the same problem share a line.
 * @param serving the number of gateways that serve the site. The site is `down` if it is down on
 * all of them.
 * @param isExplained returns true for a fault that another finding already covers
 */
export function reportedFaultFindings(
  name: string,
  reports: Reports,
  serving: number,
  isExplained: (fault: FaultReport) => boolean = () => false,
): StateFinding[] {
  const faults = faultReportsOf(name, reports)
  const down = countGateways(faults.filter(({ isDown }) => isDown))
  const state = down > 0 && down >= serving ? 'down' : 'degraded'

  const byProblem = new Map<string, string[]>()
  for (const { problem, nodes } of faults.filter(fault => !isExplained(fault)))
    byProblem.set(problem, [...(byProblem.get(problem) ?? []), ...nodes])

  const members = reports.gateways.map(({ node }) => node)
  return [...byProblem].slice(0, members.length + EDGES_LISTED).map(([problem, nodes]) => {
    // A line names all affected members, because there are few, but only `EDGES_LISTED` edges.
    const namesMax = members.filter(node => nodes.includes(node)).length + EDGES_LISTED
    const hint = problem === SITE_ERRORS ? errorsHint(name) : ''
    return [state, `${namesText(nodes, 0, namesMax)}: ${problem}${hint}`]
  })
}

/**
 * Returns true if a pool fails on some gateways, but may work on the other gateways. That happens
 * with local backends, such as 127.0.0.1, which are a different process on each host. For such a
 * pool, the gateways' own reports are used instead of the pool's stored health.
 */
function differsByGateway(
  pool: PoolPart,
  faults: readonly FaultReport[],
  serving: number,
): boolean {
  const reporting = countGateways(faults.filter(({ backends }) => backends?.pool === pool.name))
  const dead = pool.servers.filter(({ healthy }) => healthy === false)
  return reporting > 0 && reporting < serving && dead.every(({ address }) => isLocal(address))
}

/**
 * Returns the pools with the health of their unix sockets filled in. The cluster stores no health
 * for a unix socket. So a socket counts as unhealthy if every gateway reports that its pool is
 * down.
 */
export function poolsWithSocketHealth(
  name: string,
  parts: StatusParts,
  reports: Reports,
): StatusParts['pools'] {
  const faults = faultReportsOf(name, reports).filter(({ backends }) => backends?.areAllDown)
  return parts.pools.map(pool => {
    const count = countGateways(faults.filter(({ backends }) => backends?.pool === pool.name))
    if (count === 0 || count < parts.gateways.serving) return pool
    const failing = { healthy: false, detail: 'it fails on every gateway' }
    const servers = pool.servers.map(server =>
      server.state === 'up' && server.healthy === null ? { ...server, ...failing } : server,
    )
    return { ...pool, servers }
  })
}

/** Returns the site's state, and a line for each of its problems. */
export function summarizeSiteState(
  name: string,
  site: Site,
  parts: StatusParts,
  {
    reports,
    probes,
  }: { readonly reports: Reports; readonly probes?: ReadonlyMap<string, readonly unknown[]> },
): Pick<SiteStatus, 'state' | 'problems'> {
  if (site.off) return { state: 'off', problems: [] }
  const { serving } = parts.gateways
  const faults = faultReportsOf(name, reports)

  // Selects the pools whose health is the same on all gateways. That includes each pool with a
  // fresh probe result: all gateways have taken part in the probe, and their own reports may be
  // older.
  const pools = parts.pools.filter(
    pool => probes?.get(pool.name)?.length || !differsByGateway(pool, faults, serving),
  )

  // A gateway's fault gets no line of its own if a finding about a pool already explains it.
  const isExplained = ({ problem, isDown: isSiteDown, backends }: FaultReport): boolean => {
    // This fault names no pool, but a pool without a healthy backend would cause it.
    if (backends === undefined)
      return pools.some(isDown) && (!isSiteDown || problem === SITE_ERRORS)
    const pool = pools.find(candidate => candidate.name === backends.pool)
    if (pool === undefined) return false
    return backends.areAllDown
      ? isDown(pool)
      : pool.servers.some(server => server.healthy === false)
  }

  const findings = [
    ...gatewayFindings(parts.gateways),
    ...certificateFindings(parts),
    ...poolFindings(pools, parts.pools.length === 1),
    ...reportedFaultFindings(name, reports, serving, isExplained),
  ]
  const worst = WORST_FIRST.find(state => findings.some(([found]) => found === state))
  const isInMaintenance = site.maintenance?.on && siteVerdict(parts.gateways).result === 'active'
  return {
    state: isInMaintenance ? 'maintenance' : (worst ?? 'live'),
    problems: findings.map(([, problem]) => problem),
  }
}

function gatewayFindings(gateways: StatusParts['gateways']): StateFinding[] {
  // `failures` lists the gateways that are behind. The `obstacle` of each says why; `partial` means
  // that the gateway serves only a part of the site, or an earlier version.
  const { total, failures } = siteVerdict(gateways)
  if (total === 0) return [['down', noGatewayText(gateways)]]
  const isServedNowhere =
    gateways.serving === 0 &&
    failures.every(({ obstacle }) => obstacle !== 'partial' && !UNDER_WAY.includes(obstacle))
  const isUnderWay = failures.every(({ obstacle }) => UNDER_WAY.includes(obstacle))
  const state = stateFor(isServedNowhere, isUnderWay)
  return causeLines(failures).map(line => [state, line])
}

function certificateFindings({ certificate }: StatusParts): StateFinding[] {
  if (!isCertificateProblem(certificate)) return []
  const { state, summary } = certificate
  const isUnderWay = state === 'waiting' || state === 'ordering'
  return [[stateFor(state === 'failed', isUnderWay), `certificate: ${summary}`]]
}

function stateFor(hasFailed: boolean, isUnderWay: boolean): State {
  if (hasFailed) return 'down'
  return isUnderWay ? 'pending' : 'degraded'
}

function isDown({ servers }: Pick<PoolPart, 'servers'>): boolean {
  return servers.every(({ state, healthy }) => state !== 'up' || healthy === false)
}

/**
 * Returns the findings about backends. A pool without a healthy backend makes the site `down` if
 * that pool serves `/` or is the only pool. Any other failing backend makes the site `degraded`.
 */
function poolFindings(pools: StatusParts['pools'], isOnlyPool: boolean): StateFinding[] {
  return pools.flatMap(({ name, paths, servers }): StateFinding[] => {
    const up = servers.filter(({ state }) => state === 'up')
    const dead = up.filter(({ healthy }) => healthy === false)
    const causes = dead.map(({ address, detail }) => `${address} (${detail})`).join(', ')
    if (!isDown({ servers }))
      return dead.length === 0 ? [] : [['degraded', `pool ${name}: ${causes}`]]
    const problem =
      up.length === 0
        ? `the pool ${name} has no backend that is up`
        : `pool ${name} has no healthy backend: ${causes}`
    return [[paths.includes('/') || isOnlyPool ? 'down' : 'degraded', problem]]
  })
}
