/** Summarizes the state of a site's backends, certificate and gateways in one word. Pure. */
import type { Obstacle } from '../../model/gateways/progress.ts'
import { namesText } from '../../model/gateways/progress-text.ts'
import type { SiteStatus } from '../../model/sites/api-types.ts'
import { causeLines, EDGES_LISTED, siteVerdict } from '../../model/sites/gateways.ts'
import { errorsHint, isCertificateProblem, SITE_ERRORS } from '../../model/sites/problems.ts'
import type { Site } from '../../model/sites/site.ts'
import type { SiteFault } from '../../model/traffic/problems.ts'
import type { Reports } from '../compiler/feature.ts'
import { isLocal } from '../pools/feature.ts'

export type Parts = Pick<SiteStatus, 'pools' | 'certificate' | 'gateways'>
type PoolPart = Parts['pools'][number]
type State = SiteStatus['state']
type Finding = readonly [state: State, problem: string]

const WORST_FIRST: readonly State[] = ['down', 'degraded', 'pending']
const UNDER_WAY: readonly Obstacle[] = ['pending', 'blocked']

export function noGatewayText({ group }: Parts['gateways']): string {
  return group === undefined
    ? 'no member has an nginx'
    : `no gateway is in the group ${group}; see "raft-nginx group list"`
}

/** What some gateways report of one site. */
interface Sighting extends Omit<SiteFault, 'site'> {
  readonly nodes: readonly string[]
}

/** The worst fault that each gateway reports of the site. */
function sightingsOf(name: string, { gateways, edges }: Reports): Sighting[] {
  const members = gateways.map(({ node, ...health }) => ({ ...health, nodes: [node] }))
  return [...members, ...edges].flatMap(({ nodes, siteFaults, sitesWithErrors }): Sighting[] => {
    const fault = siteFaults?.find(({ site }) => site === name)
    if (fault !== undefined) return [{ ...fault, nodes }]
    return sitesWithErrors?.includes(name) ? [{ problem: SITE_ERRORS, isDown: false, nodes }] : []
  })
}

function countOf(sightings: readonly Sighting[]): number {
  return sightings.reduce((sum, { nodes }) => sum + nodes.length, 0)
}

/**
 * What the gateways see of the site's visitors, and what their own checks find.
 * @param serving how many gateways serve it; if it is down on so many, it is down
 * @param isExplained leaves out what another finding says
 */
export function visitorFindings(
  name: string,
  reports: Reports,
  serving: number,
  isExplained: (sighting: Sighting) => boolean = () => false,
): Finding[] {
  const sightings = sightingsOf(name, reports)
  const down = countOf(sightings.filter(({ isDown }) => isDown))
  const state = down > 0 && down >= serving ? 'down' : 'degraded'
  const byProblem = new Map<string, string[]>()
  for (const { problem, nodes } of sightings.filter(each => !isExplained(each)))
    byProblem.set(problem, [...(byProblem.get(problem) ?? []), ...nodes])
  const members = reports.gateways.map(({ node }) => node)
  return [...byProblem].slice(0, members.length + EDGES_LISTED).map(([problem, nodes]) => {
    // Members are few, so all are named.
    const named = members.filter(node => nodes.includes(node)).length + EDGES_LISTED
    const hint = problem === SITE_ERRORS ? errorsHint(name) : ''
    return [state, `${namesText(nodes, 0, named)}: ${problem}${hint}`]
  })
}

/** The stored verdict on a local backend is that of one host. If only some gateways find it failing, their reports count. */
function differsByGateway(
  pool: PoolPart,
  sightings: readonly Sighting[],
  serving: number,
): boolean {
  const reporting = countOf(sightings.filter(({ backends }) => backends?.pool === pool.name))
  const dead = pool.servers.filter(({ healthy }) => healthy === false)
  return reporting > 0 && reporting < serving && dead.every(({ address }) => isLocal(address))
}

/** Sockets have no stored verdicts. They count as unhealthy if every gateway finds their pool down. */
export function withSocketVerdicts(name: string, parts: Parts, reports: Reports): Parts['pools'] {
  const sightings = sightingsOf(name, reports).filter(({ backends }) => backends?.areAllDown)
  return parts.pools.map(pool => {
    const count = countOf(sightings.filter(({ backends }) => backends?.pool === pool.name))
    if (count === 0 || count < parts.gateways.serving) return pool
    const failing = { healthy: false, detail: 'it fails on every gateway' }
    const servers = pool.servers.map(each =>
      each.state === 'up' && each.healthy === null ? { ...each, ...failing } : each,
    )
    return { ...pool, servers }
  })
}

export function stateOf(
  name: string,
  site: Site,
  parts: Parts,
  {
    reports,
    probes,
  }: { readonly reports: Reports; readonly probes?: ReadonlyMap<string, readonly unknown[]> },
): Pick<SiteStatus, 'state' | 'problems'> {
  if (site.off) return { state: 'off', problems: [] }
  const { serving } = parts.gateways
  const sightings = sightingsOf(name, reports)
  // All gateways have taken part in a probe, and their reports may lag behind it.
  const pools = parts.pools.filter(
    pool => probes?.get(pool.name)?.length || !differsByGateway(pool, sightings, serving),
  )
  const isExplained = ({ problem, isDown: isSiteDown, backends }: Sighting): boolean => {
    // A pool without a healthy backend is the cause of the errors.
    if (backends === undefined)
      return pools.some(isDown) && (!isSiteDown || problem === SITE_ERRORS)
    const pool = pools.find(each => each.name === backends.pool)
    if (pool === undefined) return false
    return backends.areAllDown ? isDown(pool) : pool.servers.some(each => each.healthy === false)
  }
  const findings = [
    ...ofGateways(parts.gateways),
    ...ofCertificate(parts),
    ...ofPools(pools, parts.pools.length === 1),
    ...visitorFindings(name, reports, serving, isExplained),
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

function isDown({ servers }: Pick<PoolPart, 'servers'>): boolean {
  return servers.every(({ state, healthy }) => state !== 'up' || healthy === false)
}

function ofPools(pools: Parts['pools'], isOnlyPool: boolean): Finding[] {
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
    return [[paths.includes('/') || isOnlyPool ? 'down' : 'degraded', problem]]
  })
}
