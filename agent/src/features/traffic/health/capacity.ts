/** Finds the sites that hang or use up their share of this gateway's connections. Pure. model/gateways/capacity.ts has the overview. */
import { thousands } from '../../../lib/thousands.ts'
import {
  connectionRemedy,
  requestLimitOf,
  type SiteBudget,
} from '../../../model/gateways/capacity.ts'
import type { WorkerUsage } from '../../../model/gateways/capacity-schema.ts'
import { namesText } from '../../../model/gateways/progress-text.ts'
import { type Catalog, type KnownSite, passesPathCheck } from '../catalog.ts'
import type { Backend, StartPages } from './start-pages.ts'
import type { Suspicion } from './suspicion.ts'
import type { Unanswered } from './unanswered.ts'

export interface CapacityFacts {
  readonly node: string
  readonly catalog: Catalog
  /** The current Unix second. */
  readonly second: number
  /** Undefined if no compiler reports a budget. */
  readonly budget: SiteBudget | undefined
  readonly usage: WorkerUsage | undefined
  readonly unanswered: Pick<Unanswered, 'of'>
  readonly startPages: Pick<StartPages, 'responds'>
}

type TrafficFacts = Omit<CapacityFacts, 'budget'>

/** Connections to the backends of one site. */
interface Holding {
  readonly total: number
  /** The highest number in one worker. */
  readonly most: number
  /**
   * The sites that use this site's most widely shared backend. The counts include their
   * connections.
   */
  readonly sites: readonly string[]
}

const NEARLY = 0.8
/**
 * This is longer than idle connections to a backend stay open, and longer than two samples of the
 * workers take.
 */
const LASTING_MS = 10_000
/** A site hangs if this many visitors have given up and it has not responded for this long. */
const HUNG = { visitors: 5, seconds: 15 } as const
const NOTHING: Holding = { total: 0, most: 0, sites: [] }

export function capacitySuspicions(facts: CapacityFacts): Suspicion[] {
  const holdings = holdingsOf(facts)
  const ofSites = proxyingSites(facts).flatMap(([name, site]) => {
    const holding = holdings.get(name) ?? NOTHING
    return hung(facts, name, site, holding) ?? crowded(facts, name, site, holding) ?? []
  })
  return [...ofSites, ...crowdedGateway(facts, holdings)]
}

/** Returns, by site, the backends that either hang or only hold long polls. */
export function silentBackends(facts: TrafficFacts): Map<string, Backend[]> {
  const holdings = holdingsOf(facts)
  const silent = proxyingSites(facts).filter(
    ([name, site]) => abandoning(facts, name, site, holdings.get(name) ?? NOTHING) >= HUNG.visitors,
  )
  return new Map(silent.map(([name, site]) => [name, unprovenPools(facts, site).flat()]))
}

/** Returns the backends of each of the site's pools that does not pass a path check. */
function unprovenPools({ catalog }: TrafficFacts, site: KnownSite): Backend[][] {
  return site.pools.flatMap(pool => {
    const known = catalog.pools.get(pool)
    if (passesPathCheck(known)) return []
    const up = known?.servers.filter(({ state }) => state === 'up') ?? []
    return [up.flatMap(({ address }) => (address === null ? [] : [{ pool, address }]))]
  })
}

function proxyingSites({ catalog }: TrafficFacts): [string, KnownSite][] {
  return [...catalog.sites].filter(
    ([, { isOff, isClosed, pools }]) => !isOff && !isClosed && pools.length > 0,
  )
}

/**
 * Returns how many visitors have given up on a silent site, or 0 if the site has responded
 * recently.
 */
function abandoning(facts: TrafficFacts, name: string, site: KnownSite, held: Holding): number {
  const isSilent = (each: string) =>
    facts.second - facts.unanswered.of(each).answeredAt >= HUNG.seconds
  if (!isSilent(name)) return 0
  const { gaveUp } = facts.unanswered.of(name)
  // nginx goes on waiting for a response that it may cache, and logs nothing until then.
  const mayBeHeld = site.hasCache && held.sites.every(isSilent)
  return gaveUp + (mayBeHeld ? Math.min(held.total, facts.usage?.abandoned ?? 0) : 0)
}

function hung(
  facts: CapacityFacts,
  name: string,
  site: KnownSite,
  held: Holding,
): Suspicion | null {
  const visitors = abandoning(facts, name, site, held)
  if (visitors < HUNG.visitors) return null
  const responds = (backend: Backend) => facts.startPages.responds(backend)
  if (unprovenPools(facts, site).every(backends => backends.some(responds))) return null
  const refusing =
    held.most >= limitOf(facts, site)
      ? '. It has used up its share of the connections, so further requests get 503'
      : ''
  const problem = `its backends do not respond${refusing}`
  return {
    alert: 'RaftNginxSiteErrors',
    site: name,
    detail: `site ${name} hangs on ${facts.node}: ${thousands(visitors)} visitors have given up, and ${problem}`,
    remedy: `Restart the backends of ${name}. "raft-nginx site set ${name} --server-timeout 60s" makes nginx give up sooner`,
    fault: { problem, isDown: true },
    waitMs: LASTING_MS,
  }
}

function crowded(
  facts: CapacityFacts,
  name: string,
  site: KnownSite,
  held: Holding,
): Suspicion | null {
  const { budget, node } = facts
  const limit = limitOf(facts, site)
  if (budget === undefined || held.sites.length > 1 || held.most < NEARLY * limit) return null
  const use = `site ${name} has ${Math.min(held.most, limit)} requests open in a worker of ${node}, and may have ${limit}`
  const remedy = `Check whether the site's backends are slow. If the site needs so many connections, raise its --connection-share, or the limits of nginx. ${connectionRemedy(budget)}`
  const common = { site: name, remedy, waitMs: LASTING_MS }
  if (held.most < limit) return { ...common, alert: 'RaftNginxCapacity', detail: use }
  const problem = 'it has used up its share of the connections, so further requests get 503'
  const detail = `${use}: further ones get 503`
  return { ...common, alert: 'RaftNginxSiteErrors', detail, fault: { problem, isDown: false } }
}

/**
 * Reports a worker that is nearly out of connections or files. This includes use that no site's
 * share covers: the operator's own servers, and clients that never finish their header.
 */
function crowdedGateway(facts: CapacityFacts, holdings: ReadonlyMap<string, Holding>): Suspicion[] {
  const { budget, usage, node } = facts
  if (budget === undefined || usage === undefined) return []
  const isShortOfSockets = usage.sockets >= NEARLY * budget.connections
  if (!isShortOfSockets && usage.descriptors < NEARLY * budget.openFiles) return []
  const use = isShortOfSockets
    ? `uses ${usage.sockets} of its ${budget.connections} connections`
    : `has ${usage.descriptors} of ${budget.openFiles} files open`
  // A site holds two connections for each request. Sites with at least a tenth of all connections
  // are named.
  const holders = [...holdings].filter(([, { most }]) => 2 * most >= usage.sockets / 10)
  const names = namesText(holders.map(([name]) => name))
  const detail = `a worker of ${node} ${use}${holders.length > 0 ? `, mostly for ${names}` : ''}`
  const remedy = connectionRemedy(budget)
  return [{ alert: 'RaftNginxCapacity', detail, remedy, waitMs: LASTING_MS }]
}

function limitOf({ budget }: CapacityFacts, { connectionShare }: KnownSite): number {
  return (budget && requestLimitOf(connectionShare, budget)) ?? Number.POSITIVE_INFINITY
}

/** The sites that use each of these backends. */
function sitesByBackend(
  addresses: readonly string[],
  catalog: CapacityFacts['catalog'],
): Map<string, Set<string>> {
  const sitesOf = new Map(addresses.map(address => [address, new Set<string>()]))
  for (const { servers, sites } of catalog.pools.values())
    for (const { address } of servers)
      for (const site of sites) sitesOf.get(address ?? '')?.add(site)
  return sitesOf
}

/** The open connections to each site's backends. A site without any is left out. */
function holdingsOf({ usage, catalog }: TrafficFacts): Map<string, Holding> {
  const holdings = new Map<string, Holding>()
  if (usage === undefined || usage.backends.length === 0) return holdings
  const addresses = usage.backends.map(({ address }) => address)
  const sitesOf = sitesByBackend(addresses, catalog)
  for (const { address, total, most } of usage.backends) {
    const sites = [...(sitesOf.get(address) ?? [])]
    for (const site of sites) {
      const known = holdings.get(site) ?? NOTHING
      const all = known.sites.length > sites.length ? known.sites : sites
      holdings.set(site, { total: known.total + total, most: known.most + most, sites: all })
    }
  }
  return holdings
}
