/**
 * Keeps the running totals of each site, pool and backend since this agent started. intake.ts adds
 * the counts of each second, and metrics.ts exports the totals as Prometheus counters.
 *
 * A `Series` identifies what a total is about: `of` is `site`, `pool`, or `server` for a backend.
 * For a backend, `name` is its pool and `server` its address. `Sums` is an array of request
 * counters, and a *refusal* is a request that a rule has turned away.
 */
import type { Tally } from './collect/tally.ts'
import { type Entry, OTHER, type Series, seriesKey } from './last-week/types.ts'
import { addSums, type Sums } from './sums.ts'

/**
 * The maximum number of sites that get their own total. The same limit holds for pools and for
 * backends. All further ones are counted together under the name `(other)`.
 */
export const NAMES_MAX = 1_000
/** Once a map has `NAMES_MAX` entries, names without requests for this long are dropped. */
const IDLE_SECONDS = 3_600
/** The maximum number of rule kinds for which a site counts refusals. */
const KINDS_MAX = 32

/** The counters of one site, pool or backend. */
export interface Total extends Series {
  readonly sums: Sums
  /** The refusals by kind of rule. */
  readonly refusals: Map<string, number>
  /** The last second with a request. */
  at: number
}

export class Totals {
  readonly site = new Map<string, Total>()
  readonly pool = new Map<string, Total>()
  readonly server = new Map<string, Total>()
  /** The number of seconds in which requests may have gone uncounted. */
  lostSeconds = 0
  #sweptAt = 0

  siteNames(): string[] {
    return Array.from(this.site.values(), ({ name }) => name)
  }

  /**
   * Adds the requests of one second. The tally supplies the time and each site's refusals.
   * @param entries the counters of each site, pool and backend in that second
   */
  add({ second, sites }: Tally, entries: readonly Entry[]): void {
    if (second > this.#sweptAt + 60) this.#sweep(second)
    for (const entry of entries) {
      // The entry for the whole gateway is only the sum of the sites, and is not exported.
      if (entry.of === 'gateway') continue
      const total = ensureTotal(this[entry.of], entry)
      addSums(total.sums, entry.sums)
      total.at = second
      if (entry.of === 'site') addRefusals(total.refusals, sites.get(entry.name)?.refusals ?? [])
    }
  }

  #sweep(now: number): void {
    this.#sweptAt = now
    for (const totals of [this.site, this.pool, this.server]) {
      if (totals.size < NAMES_MAX) continue
      for (const [key, { at }] of totals) if (at < now - IDLE_SECONDS) totals.delete(key)
    }
  }
}

/**
 * Returns the total of a site, pool or backend, and creates it if necessary. If the map is already
 * full, it returns the shared total `(other)` instead of creating one.
 */
function ensureTotal(totals: Map<string, Total>, { of, name, server }: Series): Total {
  const hasRoom = totals.size < NAMES_MAX || totals.has(seriesKey({ of, name, server }))
  const series = hasRoom ? { of, name, server } : { of, name: OTHER, server: server && OTHER }
  const total = totals.get(seriesKey(series)) ?? { ...series, sums: [], refusals: new Map(), at: 0 }
  totals.set(seriesKey(series), total)
  return total
}

/** Adds refusals by rule, such as `limit login`, to the counts by kind, such as `limit`. */
function addRefusals(byKind: Map<string, number>, byRule: Iterable<[string, number]>): void {
  for (const [rule, count] of byRule) {
    const [kind = ''] = rule.split(' ', 1)
    if (byKind.size < KINDS_MAX || byKind.has(kind))
      byKind.set(kind, (byKind.get(kind) ?? 0) + count)
  }
}
