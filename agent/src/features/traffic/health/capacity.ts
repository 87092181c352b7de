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
  const ofSites = [...facts.catalog.sites].flatMap(([name, site]) => {
    if (site.isOff || site.isClosed || site.pools.length === 0) return []
    const holding = holdings.get(name) ?? NOTHING
    return hung(facts, name, site, holding) ?? crowded(facts, name, site, holding) ?? []
  })
  return [...ofSites, ...crowdedGateway(facts, holdings)]
}

/** Whether all sites get 503, also those that hold nothing. */
export function isGatewayFull(facts: CapacityFacts): boolean {
  return facts.budget !== undefined && heldByAll(facts) >= facts.budget.requests
}

function hung(
  facts: CapacityFacts,
  name: string,
  site: KnownSite,
  held: Holding,
): Suspicion | null {
  const isSilent = (each: string) =>
    facts.second - facts.unanswered.of(each).answeredAt >= HUNG.seconds
  if (!isSilent(name)) return null
  const { gaveUp } = facts.unanswered.of(name)
  // nginx goes on waiting for a response that it may cache, and logs nothing until then.
  const mayBeHeld = site.demand?.buffersResponses && held.sites.every(isSilent)
  const stillHeld = mayBeHeld ? Math.min(held.total, facts.usage?.abandoned ?? 0) : 0
  if (gaveUp + stillHeld < HUNG.visitors) return null
  const refusing = isAtLimit(facts, site, held)
    ? '. It has used up its share of the connections, so further requests get 503'
    : ''
  const problem = `its backends do not respond${refusing}`
  return {
    alert: 'RaftNginxSiteErrors',
    site: name,
    detail: `site ${name} hangs on ${facts.node}: ${thousands(gaveUp + stillHeld)} visitors have given up, and ${problem}`,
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
  const remedy = `Look whether its backends are slow. If it needs so many: ${connectionRemedy(budget)}${larger}`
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
  const sitesOf = new Map(usage?.backends.map(({ address }) => [address, new Set<string>()]))
  for (const { servers, sites } of catalog.pools.values())
    for (const { address } of servers)
      for (const site of sites) sitesOf.get(address ?? '')?.add(site)
  return (usage?.backends ?? [])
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
