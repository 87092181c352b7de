/** Tells which sites have stopped responding, by their latest requests on this gateway. Times are Unix seconds. */

import type { Catalog } from '../catalog.ts'
import type { Outcome } from '../collect/by-path-tally.ts'
import { bucketOf } from '../collect/latency.ts'
import type { SiteTally } from '../collect/tally.ts'

/** Not redirects and other client errors, which nginx often gives by itself. */
const ANSWERS: readonly Outcome[] = ['succeededGet', 'succeededOther', 'notFound']
/** A client that leaves sooner, such as a scanner, has not waited for a response. */
const PATIENCE_MS = 500
/** A silence is forgotten after this time without visitors, unless it is confirmed. */
const KEPT_SECONDS = 120

export interface Silence {
  /** when the site has last responded; -Infinity: not lately */
  readonly answeredAt: number
  /** visitors who have given up waiting since then */
  readonly gaveUp: number
}

export class Unanswered {
  readonly #bySite = new Map<string, Silence & { readonly at: number; readonly version: string }>()

  add(site: string, at: number, { outcomes, counts }: SiteTally, catalog: Catalog): void {
    if (!catalog.sites.has(site)) return
    const version = versionOf(site, catalog)
    const known = this.of(site)
    if (at < known.answeredAt) return
    const left = sumOf(outcomes.get('abandoned')?.names.map(([, count]) => count) ?? [])
    const waited = Math.min(left, sumOf(counts.latency.slice(bucketOf(PATIENCE_MS) + 1)))
    if (ANSWERS.some(outcome => outcomes.has(outcome)))
      this.#bySite.set(site, { at, version, answeredAt: at, gaveUp: 0 })
    else if (waited > 0)
      this.#bySite.set(site, { ...known, at, version, gaveUp: known.gaveUp + waited })
  }

  of(site: string): Silence {
    return this.#bySite.get(site) ?? { answeredAt: Number.NEGATIVE_INFINITY, gaveUp: 0 }
  }

  /** The site's backends do not respond to this gateway's own requests either. */
  confirm(site: string, now: number): void {
    const known = this.#bySite.get(site)
    if (known !== undefined) this.#bySite.set(site, { ...known, at: now })
  }

  /** What is old, and what a change of the site or of its backends may have fixed. */
  forget(now: number, catalog: Catalog): void {
    for (const [site, { at, version, gaveUp }] of this.#bySite) {
      const isChanged = gaveUp > 0 && version !== versionOf(site, catalog)
      if (isChanged || Math.abs(now - at) > KEPT_SECONDS) this.#bySite.delete(site)
    }
  }
}

/** It changes with the site, and with the backends of its pools. */
export function versionOf(name: string, { sites, pools }: Catalog): string {
  const site = sites.get(name)
  const servers = site?.pools.flatMap(pool => pools.get(pool)?.servers ?? []) ?? []
  return `${site?.index} ${servers.map(({ address, state }) => `${address} ${state}`)}`
}

function sumOf(counts: readonly number[]): number {
  return counts.reduce((sum, count) => sum + count, 0)
}
