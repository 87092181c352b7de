/**
 * This gateway's requests of the last hour, for each site by name and by path: `FleetTraffic.byPath`. Times are Unix seconds.
 *
 *     await traffic.intake.catchUp()
 *     traffic.byPath.counts('shop.example', from, end).paths.get('/checkout')?.serverErrors
 *     traffic.byPath.working('shop.example', from, end).paths
 *
 * They are in memory only, and a restart forgets them. Among very many different names or paths a count may be too low, and a rare
 * one is missing; a count is never too high. `FleetTraffic.ownSums` has the exact totals.
 */
import { fairShare } from '../../lib/fair-share.ts'
import { OUTCOMES, type Outcome } from './collect/by-path-tally.ts'
import type { Ranking, Tally } from './collect/tally.ts'

/** `requests` is the sum of the others. */
export type OutcomeCounts = Record<Outcome | 'requests', number>

export interface SiteCounts {
  readonly names: ReadonlyMap<string, OutcomeCounts>
  readonly paths: ReadonlyMap<string, OutcomeCounts>
}

/**
 * The names and paths that have worked, each with its number of successes, the most frequent first.
 */
export interface Working {
  /** The names that had a success or a redirect. */
  readonly names: Ranking
  /**
   * The paths that had a successful GET and can be requested again: printable ASCII, and not
   * truncated.
   */
  readonly paths: Ranking
}

/** Steps of `step` seconds are kept for `span` seconds. */
const TIERS = [
  { step: 1, span: 90 },
  { step: 10, span: 600 },
  { step: 300, span: 3_600 },
] as const
/** The maximum number of names and paths, over all sites, outcomes and steps. */
export const ENTRIES_MAX = 60_000
/** The maximum number of names, and of paths, for one outcome in one step. */
const TEXTS_MAX = 200
const SWEEP_SECONDS = 10
/** Matches a path that is shorter than the 128 bytes at which nginx truncates it. */
const WHOLE_PATH = /^\/[!-~]{0,126}$/

type Texts = Map<string, number>
type Step = Map<Outcome, { readonly names: Texts; readonly paths: Texts }>
/** For each of `TIERS`, the steps by their first second. */
type Steps = readonly Map<number, Step>[]

export class ByPath {
  /** The time at which the agent started. Earlier requests may be missing. */
  readonly since: number
  readonly #now: () => number
  readonly #sites = new Map<string, Steps>()
  #entries = 0
  #sweptAt: number

  constructor(clock: { wallMs(): number }) {
    this.#now = () => Math.floor(clock.wallMs() / 1000)
    this.since = this.#now()
    this.#sweptAt = this.since
  }

  /** The number of stored names and paths. */
  get entries(): number {
    return this.#entries
  }

  add({ second, sites }: Tally): void {
    const now = this.#now()
    for (const [site, { outcomes }] of sites) {
      const tiers = this.#sites.get(site) ?? TIERS.map(() => new Map<number, Step>())
      this.#sites.set(site, tiers)
      for (const [at, { step: length, span }] of TIERS.entries()) {
        if (second < now - span) continue
        const first = second - (second % length)
        const step: Step = tiers[at]?.get(first) ?? new Map()
        tiers[at]?.set(first, step)
        for (const [outcome, { names, paths }] of outcomes) {
          const texts = step.get(outcome) ?? { names: new Map(), paths: new Map() }
          step.set(outcome, texts)
          this.#entries += addRanking(texts.names, names) + addRanking(texts.paths, paths)
        }
      }
    }
    if (this.#entries > ENTRIES_MAX || Math.abs(now - this.#sweptAt) >= SWEEP_SECONDS)
      this.#sweep(now)
  }

  /**
   * Returns a site's counts from `from` until before `end`. They are exact if `from` is at most 90
   * s ago. Otherwise they cover the steps that begin within that time: steps of 10 s for the last
   * 10 minutes, else of 5 minutes.
   * @param site the site's first name
   */
  counts(site: string, from: number, end: number): SiteCounts {
    const found = TIERS.findIndex(({ span }) => from >= this.#now() - span)
    const sums = {
      names: new Map<string, OutcomeCounts>(),
      paths: new Map<string, OutcomeCounts>(),
    }
    for (const [first, step] of this.#sites.get(site)?.at(found) ?? []) {
      if (first < from || first >= end) continue
      for (const [outcome, { names, paths }] of step) {
        addOutcome(sums.names, outcome, names)
        addOutcome(sums.paths, outcome, paths)
      }
    }
    return sums
  }

  /** Returns the names and paths that have worked. The parameters are the same as for `counts`. */
  working(site: string, from: number, end: number): Working {
    const { names, paths } = this.counts(site, from, end)
    return {
      names: rankedBy(names, each => each.succeededGet + each.succeededOther + each.redirects),
      paths: rankedBy(paths, each => each.succeededGet).filter(([path]) => WHOLE_PATH.test(path)),
    }
  }

  /**
   * Drops old steps. If that is not enough, the largest sites are shrunk, so that one site cannot
   * displace the others.
   */
  #sweep(now: number): void {
    this.#sweptAt = now
    for (const [site, tiers] of this.#sites) {
      dropExpired(tiers, now)
      if (tiers.every(steps => steps.size === 0)) this.#sites.delete(site)
    }
    const sizes = Array.from(this.#sites.values(), tiers => ({ tiers, size: sizeOf(tiers) }))
    this.#entries = sizes.reduce((sum, { size }) => sum + size, 0)
    if (this.#entries <= ENTRIES_MAX) return
    const share = fairShare(
      sizes.map(({ size }) => size),
      0.75 * ENTRIES_MAX,
    )
    for (const { tiers, size } of sizes) {
      if (size > share) this.#entries -= size - shrink(tiers, share)
    }
  }
}

export function noOutcomes(): OutcomeCounts {
  return Object.fromEntries(['requests', ...OUTCOMES].map(name => [name, 0])) as OutcomeCounts
}

/** Ranks the texts by `countOf`, the highest first. Texts with a count of 0 are left out. */
export function rankedBy(
  counts: SiteCounts['paths'],
  countOf: (counts: OutcomeCounts) => number,
): Ranking {
  return Array.from(counts, ([text, own]) => [text, countOf(own)] as const)
    .filter(([, count]) => count > 0)
    .sort((one, other) => other[1] - one[1])
}

/** @returns the change in the number of entries */
function addRanking(texts: Texts, ranking: Ranking): number {
  const before = texts.size
  for (const [text, count] of ranking) texts.set(text, (texts.get(text) ?? 0) + count)
  if (texts.size > TEXTS_MAX) halve(texts)
  return texts.size - before
}

function addOutcome(sums: Map<string, OutcomeCounts>, outcome: Outcome, texts: Texts): void {
  for (const [text, count] of texts) {
    const sum = sums.get(text) ?? noOutcomes()
    sums.set(text, sum)
    sum[outcome] += count
    sum.requests += count
  }
}

/** Drops old steps, and steps that lie in the future because the clock was set back. */
function dropExpired(tiers: Steps, now: number): void {
  for (const [at, { step, span }] of TIERS.entries()) {
    for (const first of tiers[at]?.keys() ?? [])
      if (first + step <= now - span || first > now + span) tiers[at]?.delete(first)
  }
}

/** Drops the rarer half. */
function halve(texts: Texts): void {
  const ranked = [...texts].sort((one, other) => other[1] - one[1])
  for (const [text] of ranked.slice(Math.ceil(ranked.length / 2))) texts.delete(text)
}

function textsOf(tiers: Steps): Texts[] {
  const all: Texts[] = []
  for (const steps of tiers) {
    for (const step of steps.values())
      for (const { names, paths } of step.values()) all.push(names, paths)
  }
  return all
}

/** An empty list counts as one entry, because a step with only malformed requests has no texts. */
function sizeOf(tiers: Steps): number {
  return textsOf(tiers).reduce((sum, texts) => sum + Math.max(1, texts.size), 0)
}

/** The longest lists lose their rarest texts first, and the oldest steps go last. @returns the new size */
function shrink(tiers: Steps, sizeMax: number): number {
  let size = sizeOf(tiers)
  while (size > sizeMax) {
    const all = textsOf(tiers)
    const longest = all.reduce((most, texts) => Math.max(most, texts.size), 0)
    if (longest > 4) all.filter(texts => 2 * texts.size > longest).forEach(halve)
    else tiers.forEach(dropOlderHalf)
    size = sizeOf(tiers)
  }
  return size
}

function dropOlderHalf(steps: Map<number, Step>): void {
  const firsts = [...steps.keys()].sort((one, other) => one - other)
  for (const first of firsts.slice(0, Math.ceil(firsts.length / 2))) steps.delete(first)
}
