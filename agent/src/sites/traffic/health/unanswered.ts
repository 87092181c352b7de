/**
 * Tracks for each site when it last responded on this gateway, and how many visitors have given up
 * waiting since then (status 499). This pair of values is called the site's *silence*. A site whose
 * backends hang logs no errors until nginx times out, so capacity.ts uses the silence to detect it.
 * Times are Unix seconds.
 *
 * A `SiteTally` has a site's requests of one second, grouped by *outcome*, such as `notFound`. The
 * *catalog* is a summary of the stored sites and pools.
 */

import { sum } from '../../../lib/pure/sums.ts'
import type { Catalog } from '../catalog.ts'
import type { Outcome } from '../collect/by-path-tally.ts'
import { latencyBucketIndex } from '../collect/latency.ts'
import type { SiteTally } from '../collect/tally.ts'

/**
 * The outcomes that show a working backend. Redirects and 4xx statuses other than 404 are left out,
 * because nginx often sends them itself.
 */
const RESPONSE_OUTCOMES: readonly Outcome[] = ['succeededGet', 'succeededOther', 'notFound']
/**
 * A visitor counts as having given up only after waiting this long. A client that leaves sooner,
 * such as a scanner, did not want a response.
 */
const GAVE_UP_AFTER_MS = 500
/** A silence is forgotten after this time without visitors, unless `confirm` renews it. */
const KEPT_SECONDS = 120

export interface Silence {
  /** When the site last responded, or -Infinity if it has not responded recently. */
  readonly answeredAt: number
  /** The number of visitors who have given up waiting since then. */
  readonly gaveUp: number
}

export class SiteSilences {
  /**
   * Each site's silence. `at` is the time of its last update, and `version` identifies the site's
   * settings and backends at that time.
   */
  readonly #bySite = new Map<string, Silence & { readonly at: number; readonly version: string }>()

  /** Adds a site's requests of the second `at`. */
  add(site: string, at: number, { outcomes, counts }: SiteTally, catalog: Catalog): void {
    if (!catalog.sites.has(site)) return
    const version = siteFingerprint(site, catalog)
    const known = this.of(site)
    if (at < known.answeredAt) return

    // Only visitors who left after waiting longer than `GAVE_UP_AFTER_MS` have given up. Their
    // number is estimated as the smaller of two counts: the requests with the status 499
    // (`abandoned`), and the requests above that time in the latency histogram.
    const abandoned = sum(outcomes.get('abandoned')?.names.map(([, count]) => count) ?? [])
    const slow = sum(counts.latency.slice(latencyBucketIndex(GAVE_UP_AFTER_MS) + 1))
    const waited = Math.min(abandoned, slow)
    if (RESPONSE_OUTCOMES.some(outcome => outcomes.has(outcome)))
      this.#bySite.set(site, { at, version, answeredAt: at, gaveUp: 0 })
    else if (waited > 0)
      this.#bySite.set(site, { ...known, at, version, gaveUp: known.gaveUp + waited })
  }

  of(site: string): Silence {
    return this.#bySite.get(site) ?? { answeredAt: Number.NEGATIVE_INFINITY, gaveUp: 0 }
  }

  /** Returns the sites on which some visitor has given up since their last response. */
  abandonedSites(): string[] {
    return [...this.#bySite].flatMap(([site, { gaveUp }]) => (gaveUp > 0 ? site : []))
  }

  /**
   * Keeps a site's silence from being forgotten. The monitor calls this if the site's backends do
   * not respond to the agent's own requests either.
   */
  confirm(site: string, now: number): void {
    const known = this.#bySite.get(site)
    if (known !== undefined) this.#bySite.set(site, { ...known, at: now })
  }

  /**
   * Forgets old silences. It also forgets a site's silence if the site or its backends have
   * changed, because the change may be a fix.
   */
  forget(now: number, catalog: Catalog): void {
    for (const [site, { at, version, gaveUp }] of this.#bySite) {
      const isChanged = gaveUp > 0 && version !== siteFingerprint(site, catalog)
      if (isChanged || Math.abs(now - at) > KEPT_SECONDS) this.#bySite.delete(site)
    }
  }
}

/** Returns a text that changes whenever the site or the backends of its pools change. */
export function siteFingerprint(name: string, { sites, pools }: Catalog): string {
  const site = sites.get(name)
  const backends = site?.pools.flatMap(pool => pools.get(pool)?.backends ?? []) ?? []
  return `${site?.index} ${backends.map(({ address, state }) => `${address} ${state}`)}`
}
