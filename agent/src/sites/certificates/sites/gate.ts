/**
 * Delays the ACME order for a site until the gateways serve that site, and so can answer its
 * HTTP-01 challenges. An order that is placed before then would fail, and a CA allows only a few
 * failed validations an hour. `site-certificates.ts` calls `askInBackground` regularly, and
 * requests the order once `mayOrder` returns true.
 *
 * A gateway reports two digests for each site that it serves: one of the site's id, and one of all
 * its names. The second digest shows that the gateway also has the latest aliases.
 */

import type { Clock } from '../../../lib/os/clock.ts'
import { withoutOverlap } from '../../../lib/os/one-at-a-time.ts'
import { siteDigest } from '../compiled/messages.ts'
import type { GatewayReport } from '../messages.ts'

/** Once one gateway serves a site, its order waits this long for the other gateways. */
const SLOW_GATEWAY_WAIT_MS = 20_000
/** The gateways' reports are trusted for this long. */
const REPORT_MAX_AGE_MS = 2_000

/** One gateway's report. `sites` has the digests, and is missing if the gateway cannot tell. */
export type ServedSites = Pick<GatewayReport, 'sites'> & { readonly node?: string }

/** Asks the gateways which of the sites with these digests they serve. */
type FetchReports = (digests: readonly string[]) => Promise<readonly ServedSites[]>
/** Whether a gateway is in the gateway group of the site with this id, and so should serve it. */
type ShouldServe = (node: string, site: string) => boolean

export class OrderGate {
  readonly #fetchReports: FetchReports
  readonly #shouldServe: ShouldServe
  readonly #clock: Clock
  /** The time when a gateway first reported each site, by the digest of the site's names. */
  #servedSince = new Map<string, number>()
  /** The digests of the sites whose orders may start, and the time when that was determined. */
  #ready = { sites: new Set<string>(), at: 0 }
  #waiting: readonly (readonly string[])[] = []
  readonly #ask = withoutOverlap(() => this.#askGateways(this.#waiting).catch(() => {}))

  constructor(reports: FetchReports, clock: Clock, shouldServe: ShouldServe = () => true) {
    this.#shouldServe = shouldServe
    this.#fetchReports = reports
    this.#clock = clock
  }

  /** Whether a certificate for a site with these names may be ordered now. */
  mayOrder(names: readonly string[]): boolean {
    const { at, sites } = this.#ready
    return this.#clock.now() - at < REPORT_MAX_AGE_MS && sites.has(siteDigest(names))
  }

  /**
   * Asks the gateways in the background, without making the caller wait. The caller also issues the
   * certificates of the internal CA, which a slow gateway must not delay.
   * @param waiting the host names of each site whose order waits; the first name is the site's id
   */
  askInBackground(waiting: readonly (readonly string[])[]): void {
    this.#waiting = waiting
    this.#ask()
  }

  /**
   * Asks the gateways which of the waiting sites they serve. A gateway that is down, or has no
   * compiler, is not counted.
   */
  async #askGateways(waiting: readonly (readonly string[])[]): Promise<void> {
    const digests = new Set(waiting.flatMap(names => [names.slice(0, 1), names].map(siteDigest)))
    const reports = await this.#fetchReports([...digests])
    const gateways = reports
      .filter(({ sites }) => sites)
      .map(({ sites, node = '' }) => ({ id: node, sites: new Set(sites) }))

    const now = this.#clock.now()
    const servedSince = new Map<string, number>()
    const ready = new Set<string>()
    for (const names of waiting) {
      const responsible = gateways.filter(({ id }) => this.#shouldServe(id, names[0] ?? ''))
      if (!responsible.some(({ sites }) => sites.has(siteDigest(names.slice(0, 1))))) continue

      const namesDigest = siteDigest(names)
      const firstServedAt = this.#servedSince.get(namesDigest) ?? now
      servedSince.set(namesDigest, firstServedAt)
      const isOnAll = responsible.every(({ sites }) => sites.has(namesDigest))
      if (isOnAll || now - firstServedAt >= SLOW_GATEWAY_WAIT_MS) ready.add(namesDigest)
    }

    this.#servedSince = servedSince
    this.#ready = { sites: ready, at: now }
  }
}
