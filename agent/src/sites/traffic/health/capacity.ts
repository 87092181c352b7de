/**
 * Finds three problems on this gateway: a site whose backends hang, a site that uses up its share
 * of a worker's connections, and a worker that runs out of connections or files. Each finding is
 * returned as a *suspicion*. monitor.ts calls this file each second, and reports a suspicion as a
 * problem once it has lasted for its `waitMs`. This file does no I/O. model/gateways/capacity.ts
 * explains how the sites share a worker's connections.
 *
 * A site's *share* is the number of requests that it may have open in one worker. A suspicion's
 * `alert` names the kind of problem, and its `fault` is what the status of the site shows.
 */
import { namesText, thousands } from '../../../lib/pure/format.ts'
import type { WorkerUsage } from '../../../types/gateways/capacity-schema.ts'
import {
  connectionRemedy,
  requestLimitOf,
  type SiteBudget,
  sessionLimitOf,
} from '../../model/gateways/capacity.ts'
import { keepsUdpSessions } from '../../model/sites/streams.ts'
import type { Backend } from '../../pools/feature.ts'
import { type Catalog, entriesNamed, type KnownSite, passesPathCheck } from '../catalog.ts'
import type { BackendWatch } from './backend-watch.ts'
import type { Suspicion } from './suspicion.ts'
import type { SiteSilences } from './unanswered.ts'

export interface CapacityFacts {
  readonly node: string
  readonly catalog: Catalog
  /** The current Unix second. */
  readonly second: number
  /** The connections and files that nginx's workers have open. */
  readonly usage: WorkerUsage | undefined
  /** When each site last responded, and how many visitors have given up on it since. */
  readonly unanswered: Pick<SiteSilences, 'of' | 'abandonedSites'>
  /** The results of the agent's own requests for `/`, the start page, to suspected backends. */
  readonly startPages: Pick<BackendWatch, 'responds'>
}

/** Connections to the backends of one site. */
interface OpenConnections {
  readonly total: number
  /** The highest number of these connections in one worker. */
  readonly maxPerWorker: number
  /**
   * The sites whose connections are included in these counts. Connections are counted by backend address, so they
   * cannot be told apart if several sites use one backend. The list includes this site itself. If this site has several
   * backends, the list is that of the backend with the most sites.
   */
  readonly sites: readonly string[]
}

/** A limit counts as nearly reached once this fraction of it is in use. */
const NEARLY_FULL = 0.8
/**
 * A suspicion must last this long to become a problem. Within this time, nginx closes idle
 * connections to backends, and the workers' connections are measured at least twice. So a short
 * peak is not reported.
 */
const LASTING_MS = 10_000
/** A site hangs if this many visitors have given up and it has not responded for this long. */
const HUNG = { visitors: 5, seconds: 15 } as const
const NO_CONNECTIONS: OpenConnections = { total: 0, maxPerWorker: 0, sites: [] }

/** A site that has a pool, and is neither switched off nor in maintenance. */
interface ProxyingSite {
  readonly name: string
  readonly site: KnownSite
  readonly open: OpenConnections
}

/** @param budget nginx's limits, and the sites' default share of them. Undefined if the compiler does not report them. */
export function capacitySuspicions(
  facts: CapacityFacts,
  budget: SiteBudget | undefined,
): Suspicion[] {
  const ofSites = proxyingSites(facts).flatMap(
    each =>
      hungSite(facts, each, budget) ??
      (budget && siteShortOfConnections(facts, each, budget)) ??
      [],
  )
  return [...ofSites, ...(budget ? workerShortOfResources(facts, budget) : [])]
}

/**
 * Returns the backends of each *silent* site: a site that has not responded for a while, and whose
 * visitors give up. Either these backends hang, or the site only gets long polls. The monitor
 * requests `/` from the backends to find out.
 */
export function silentBackends(facts: CapacityFacts): Map<string, Backend[]> {
  const silent = proxyingSites(facts).filter(
    each => visitorsWhoGaveUp(facts, each) >= HUNG.visitors,
  )
  return new Map(silent.map(({ name, site }) => [name, poolsNotKnownToWork(facts, site).flat()]))
}

/**
 * Returns one list of backends for each pool of the site that is not known to work. A pool is known
 * to work if one of its backends passes a health check that requests a path.
 */
function poolsNotKnownToWork({ catalog }: CapacityFacts, site: KnownSite): Backend[][] {
  return site.pools.flatMap(pool => {
    const known = catalog.pools.get(pool)
    if (passesPathCheck(known)) return []
    const up = known?.backends.filter(({ state }) => state === 'up') ?? []
    return [up.flatMap(({ address }) => (address === null ? [] : [{ pool, address }]))]
  })
}

/** Returns only those that may have a problem: they have open connections, or visitors have given up. */
function proxyingSites(facts: CapacityFacts): ProxyingSite[] {
  const connections = connectionsBySite(facts)
  const names = [...facts.unanswered.abandonedSites(), ...connections.keys()]
  return [...entriesNamed(facts.catalog.sites, names)]
    .filter(([, { isOff, isClosed, pools }]) => !isOff && !isClosed && pools.length > 0)
    .map(([name, site]) => ({ name, site, open: connections.get(name) ?? NO_CONNECTIONS }))
}

/**
 * Returns how many visitors have given up on a silent site, or 0 if the site has responded
 * recently.
 */
function visitorsWhoGaveUp(facts: CapacityFacts, { name, site, open }: ProxyingSite): number {
  const isSilent = (siteName: string) =>
    facts.second - facts.unanswered.of(siteName).answeredAt >= HUNG.seconds
  if (!isSilent(name)) return 0
  const { gaveUp } = facts.unanswered.of(name)

  // On a site with a cache, nginx keeps waiting for the backend after the visitor has left, and
  // logs the request only when that wait ends. So these visitors are missing from `gaveUp`. Their
  // number is estimated from the site's open connections, and from `usage.abandoned`: the requests
  // that the workers still process although their visitors have left.
  const unlogged = site.hasCache ? Math.min(open.total, facts.usage?.abandoned ?? 0) : 0
  return gaveUp + (unlogged > 0 && open.sites.every(isSilent) ? unlogged : 0)
}

/**
 * Returns a suspicion if visitors give up waiting for the site. Returns null if each of the site's
 * pools has a backend that passes its health check or answers the request for `/`.
 */
function hungSite(facts: CapacityFacts, each: ProxyingSite, budget?: SiteBudget): Suspicion | null {
  const { name, site, open } = each
  const visitors = visitorsWhoGaveUp(facts, each)
  if (visitors < HUNG.visitors) return null
  const responds = (backend: Backend) => facts.startPages.responds(backend)
  if (poolsNotKnownToWork(facts, site).every(backends => backends.some(responds))) return null

  const refusing =
    open.maxPerWorker >= siteRequestLimit(budget, site)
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

/**
 * Returns a suspicion if the site has nearly or fully used up its share of a worker's connections.
 * A site that shares a backend is skipped, because its connections cannot be told from those of
 * other sites.
 */
function siteShortOfConnections(
  { node }: CapacityFacts,
  { name, site, open }: ProxyingSite,
  budget: SiteBudget,
): Suspicion | null {
  const limit = siteRequestLimit(budget, site)
  if (open.sites.length > 1 || open.maxPerWorker < NEARLY_FULL * limit) return null

  const what = site.isStream ? 'connections or sessions' : 'requests'
  const usageText = `site ${name} has ${Math.min(open.maxPerWorker, limit)} ${what} open in a worker of ${node}, and may have ${limit}`
  const remedy = `${streamShareRemedy(name, site) ?? "Check whether the site's backends are slow"}. If the site needs so many connections, raise its --connection-share, or the limits of nginx. ${connectionRemedy(budget)}`
  const common = { site: name, remedy, waitMs: LASTING_MS }
  if (open.maxPerWorker < limit) return { ...common, alert: 'RaftNginxCapacity', detail: usageText }
  const fate = site.isStream ? 'are refused' : 'get 503'
  const problem = `it has used up its share of the connections, so further ${site.isStream ? 'clients' : 'requests'} ${fate}`
  const detail = `${usageText}: further ones ${fate}`
  return { ...common, alert: 'RaftNginxSiteErrors', detail, fault: { problem, isDown: false } }
}

/** Returns what helps a TCP or UDP site that has too many connections. Null for an HTTP site. */
export function streamShareRemedy(name: string, site: KnownSite): string | null {
  if (!site.isStream) return null
  const command = `raft-nginx site set ${name}`
  return keepsUdpSessions(site.settings ?? {})
    ? `Each UDP client keeps its session until --server-timeout. If the backends send no response, as for syslog, run "${command} --udp-responses 0". If they send one, as for NTP, give it 1`
    : `If one client leaves its connections open, limit it: "${command} --connections-per-client COUNT"`
}

/**
 * Reports a worker that is nearly out of connections or files. That can happen although each site
 * keeps to its share, because the operator's own `server` blocks and clients that never finish
 * their header use connections too.
 */
function workerShortOfResources(facts: CapacityFacts, budget: SiteBudget): Suspicion[] {
  const { usage, node } = facts
  if (usage === undefined) return []
  const isShortOfSockets = usage.sockets >= NEARLY_FULL * budget.connections
  if (!isShortOfSockets && usage.descriptors < NEARLY_FULL * budget.openFiles) return []

  const usageText = isShortOfSockets
    ? `uses ${usage.sockets} of its ${budget.connections} connections`
    : `has ${usage.descriptors} of ${budget.openFiles} files open`
  // The message names the sites that hold at least a tenth of the worker's connections. Each open
  // request holds two: one to the visitor and one to the backend.
  const heavySites = [...connectionsBySite(facts)].filter(
    ([, { maxPerWorker }]) => 2 * maxPerWorker >= usage.sockets / 10,
  )
  const names = namesText(heavySites.map(([name]) => name))
  const detail = `a worker of ${node} ${usageText}${heavySites.length > 0 ? `, mostly for ${names}` : ''}`
  const remedy = connectionRemedy(budget)
  return [{ alert: 'RaftNginxCapacity', detail, remedy, waitMs: LASTING_MS }]
}

/** Returns the site's share as a limit: how many requests it may have open in one worker. */
function siteRequestLimit(budget: SiteBudget | undefined, site: KnownSite): number {
  const limitOf = site.isStream ? sessionLimitOf : requestLimitOf
  return (budget && limitOf(site.connectionShare, budget)) ?? Number.POSITIVE_INFINITY
}

/**
 * Returns the open connections to each site's backends. A site without open connections is left
 * out.
 */
export function connectionsBySite({ usage, catalog }: CapacityFacts): Map<string, OpenConnections> {
  const connections = new Map<string, OpenConnections>()
  if (usage === undefined || usage.backends.length === 0) return connections
  const sitesOf = sitesByBackend(usage, catalog)
  for (const { address, total, most: maxPerWorker } of usage.backends) {
    const sites = [...(sitesOf.get(address) ?? [])]
    for (const site of sites) {
      const known = connections.get(site) ?? NO_CONNECTIONS
      const all = known.sites.length > sites.length ? known.sites : sites
      connections.set(site, {
        total: known.total + total,
        maxPerWorker: known.maxPerWorker + maxPerWorker,
        sites: all,
      })
    }
  }
  return connections
}

/** Returns the sites that use each backend to which nginx has connections. */
function sitesByBackend(usage: WorkerUsage, { pools }: Catalog): Map<string, Set<string>> {
  const sitesOf = new Map(usage.backends.map(({ address }) => [address, new Set<string>()]))
  for (const { backends, sites } of pools.values())
    for (const { address } of backends)
      for (const site of sites) sitesOf.get(address ?? '')?.add(site)
  return sitesOf
}
