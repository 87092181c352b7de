/** Finds the sites that hang or use up their share of this gateway's connections. Pure. model/gateways/capacity.ts has the overview. */
import { thousands } from '../../../lib/thousands.ts'
import {
  connectionRemedy,
  requestLimitOf,
  type SiteBudget,
} from '../../../model/gateways/capacity.ts'
import type { WorkerUsage } from '../../../model/gateways/capacity-schema.ts'
import { namesText } from '../../../model/gateways/progress-text.ts'
import type { Catalog, KnownSite } from '../catalog.ts'
import type { Suspicion } from './suspicion.ts'
import type { Unanswered } from './unanswered.ts'

export interface CapacityFacts {
  readonly node: string
  readonly catalog: Catalog
  /** Unix time */
  readonly second: number
  /** undefined: no compiler tells */
  readonly budget: SiteBudget | undefined
  readonly usage: WorkerUsage | undefined
  readonly unanswered: Pick<Unanswered, 'of'>
}

/** Connections to the backends of one site. */
interface Holding {
  readonly total: number
  /** in one worker */
  readonly most: number
  /** those of its most widely shared backend; their connections are included */
  readonly sites: readonly string[]
}

const NEARLY = 0.8
/** Longer than a backend's idle connections stay, and than two looks at the workers take. */
const LASTING_MS = 10_000
/** A site hangs if so many visitors have given up, and it has not responded for so long. */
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

/**
 * The sites that hang while the gateway is nearly full and others need it, and those that were restricted before.
 * Each comes with the number of its visitors who have given up.
 */
export function sitesToRestrict(facts: CapacityFacts): [name: string, gaveUp: number][] {
  const { budget, unanswered } = facts
  const all = heldByAll(facts)
  const isNearlyFull = budget !== undefined && all >= NEARLY * budget.requests
  const holdings = isNearlyFull ? holdingsOf(facts) : new Map<string, Holding>()
  return proxyingSites(facts).flatMap(([name, site]) => {
    const { isRestricted, gaveUp } = unanswered.of(name)
    if (isRestricted) return [[name, gaveUp]]
    const held = holdings.get(name)
    if (budget === undefined || held === undefined) return []
    const limit = limitOf(facts, site)
    // Its usual limit leaves the others a reserve. As long as that is ample, nginx is spared the reload.
    const reserve = budget.requests * (1 - budget.connectionShare / 100)
    const areOthersShort = reserve > 0 && all - Math.min(held.most, limit) >= reserve / 2
    const visitors = abandoning(facts, name, site, held)
    const isDue = areOthersShort && Number.isFinite(limit) && visitors >= HUNG.visitors
    return isDue ? [[name, visitors]] : []
  })
}

function proxyingSites({ catalog }: CapacityFacts): [string, KnownSite][] {
  return [...catalog.sites].filter(
    ([, { isOff, isClosed, pools }]) => !isOff && !isClosed && pools.length > 0,
  )
}

/** Whether all sites get 503, also those that hold nothing. */
export function isGatewayFull(facts: CapacityFacts): boolean {
  return facts.budget !== undefined && heldByAll(facts) >= facts.budget.requests
}

/** The visitors who have given up on a site that has not responded for long; 0 if it has. */
function abandoning(facts: CapacityFacts, name: string, site: KnownSite, held: Holding): number {
  const isSilent = (each: string) =>
    facts.second - facts.unanswered.of(each).answeredAt >= HUNG.seconds
  if (!isSilent(name)) return 0
  const { gaveUp, isRestricted } = facts.unanswered.of(name)
  // nginx goes on waiting for a response that it may cache, and logs nothing until then.
  const mayBeHeld = !isRestricted && site.demand?.buffersResponses && held.sites.every(isSilent)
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
  const refusing = facts.unanswered.of(name).isRestricted
    ? '. Until they do, the site gets fewer connections, so that the other sites are served'
    : isAtLimit(facts, site, held)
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
  const larger = limit < budget.requests ? ', or give the site more with --connection-share' : ''
  const remedy = `Check whether the site's backends are slow. If the site needs so many connections: ${connectionRemedy(budget)}${larger}`
  const common = { site: name, remedy, waitMs: LASTING_MS }
  if (held.most < limit) return { ...common, alert: 'RaftNginxCapacity', detail: use }
  const problem = 'it has used up its share of the connections, so further requests get 503'
  const detail = `${use}: further ones get 503`
  return { ...common, alert: 'RaftNginxSiteErrors', detail, fault: { problem, isDown: false } }
}

/** Also by what no share covers: the operator's own servers, and clients that never finish their header. */
function crowdedGateway(facts: CapacityFacts, holdings: ReadonlyMap<string, Holding>): Suspicion[] {
  const { budget, usage, node } = facts
  if (budget === undefined || usage === undefined) return []
  const found = (detail: string): Suspicion[] => [
    { alert: 'RaftNginxCapacity', detail, remedy: connectionRemedy(budget), waitMs: LASTING_MS },
  ]
  const held = heldByAll(facts)
  const largest = Math.max(
    0,
    ...[...holdings.values()].map(each => (each.sites.length > 1 ? 0 : each.most)),
  )
  // A single site has its own problem.
  if (largest >= NEARLY * held && largest >= budget.requests / 2) return []
  if (held >= NEARLY * budget.requests)
    return found(
      `the sites have ${Math.min(held, budget.requests)} requests open in a worker of ${node}, and may have ${budget.requests}; mostly ${largestOf(holdings)}`,
    )
  if (usage.sockets >= NEARLY * budget.connections)
    return found(
      `a worker of ${node} uses ${usage.sockets} of its ${budget.connections} connections`,
    )
  if (usage.descriptors >= NEARLY * budget.openFiles)
    return found(`a worker of ${node} has ${usage.descriptors} of ${budget.openFiles} files open`)
  return []
}

function isAtLimit(facts: CapacityFacts, site: KnownSite, { most }: Holding): boolean {
  return most >= limitOf(facts, site)
}

function limitOf({ budget }: CapacityFacts, { demand }: KnownSite): number {
  return (budget && demand && requestLimitOf(demand, budget)) ?? Number.POSITIVE_INFINITY
}

/** Only the sites that have any. */
function holdingsOf(facts: CapacityFacts): Map<string, Holding> {
  const holdings = new Map<string, Holding>()
  for (const { total, most, sites } of backendsOf(facts)) {
    for (const site of sites) {
      const known = holdings.get(site) ?? NOTHING
      const all = known.sites.length > sites.length ? known.sites : sites
      holdings.set(site, { total: known.total + total, most: known.most + most, sites: all })
    }
  }
  return holdings
}

function heldByAll(facts: CapacityFacts): number {
  return backendsOf(facts).reduce((sum, { most }) => sum + most, 0)
}

/** Those that belong to a site. */
function backendsOf({ usage, catalog }: CapacityFacts) {
  if (usage === undefined || usage.backends.length === 0) return []
  const sitesOf = new Map(usage.backends.map(({ address }) => [address, new Set<string>()]))
  for (const { servers, sites } of catalog.pools.values())
    for (const { address } of servers)
      for (const site of sites) sitesOf.get(address ?? '')?.add(site)
  return usage.backends
    .map(backend => ({ ...backend, sites: [...(sitesOf.get(backend.address) ?? [])] }))
    .filter(({ sites }) => sites.length > 0)
}

/** Such as `a.example, b.example`. */
function largestOf(holdings: ReadonlyMap<string, Holding>): string {
  const sorted = [...holdings].sort(([, a], [, b]) => b.most - a.most)
  const top = sorted[0]?.[1].most ?? 0
  const names = sorted.filter(([, { most }]) => most >= top / 4).map(([name]) => name)
  return namesText(names)
}
