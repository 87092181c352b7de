/** Holds the order for a site until the gateways answer its challenges: a CA allows only a few failed validations an hour. */
import type { Clock } from '../../../os/clock.ts'
import { siteDigest } from '../compiled/messages.ts'
import type { GatewayReport } from '../messages.ts'

/** Once one gateway serves a site, the others are waited for this long. */
const LAGGARD_MS = 20_000
/** What the gateways have said counts this long. */
const FRESH_MS = 2_000

type Reports = () => Promise<readonly Pick<GatewayReport, 'sites'>[]>

export class Gate {
  readonly #reports: Reports
  readonly #clock: Pick<Clock, 'now'>
  /** by the digest of a site's names: since when a gateway serves the site */
  #since = new Map<string, number>()
  #open = { sites: new Set<string>(), at: 0 }
  #isAsking = false

  constructor(reports: Reports, clock: Pick<Clock, 'now'>) {
    this.#reports = reports
    this.#clock = clock
  }

  isOpen(names: readonly string[]): boolean {
    return this.#clock.now() - this.#open.at < FRESH_MS && this.#open.sites.has(siteDigest(names))
  }

  /** Works in the background, so that a member that hangs does not delay the cluster's CA. @param waiting the names of each site, its id first */
  ask(waiting: readonly (readonly string[])[]): void {
    if (this.#isAsking) return
    this.#isAsking = true
    void this.#learn(waiting)
      .catch(() => {})
      .finally(() => {
        this.#isAsking = false
      })
  }

  /** A member that is down, or has no compiler, is not counted. */
  async #learn(waiting: readonly (readonly string[])[]): Promise<void> {
    const gateways = (await this.#reports()).flatMap(({ sites }) => (sites ? new Set(sites) : []))
    const now = this.#clock.now()
    const begun = waiting
      .filter(names => gateways.some(each => each.has(siteDigest(names.slice(0, 1)))))
      .map(siteDigest)
    this.#since = new Map(begun.map(site => [site, this.#since.get(site) ?? now]))
    const open = [...this.#since].filter(
      ([site, since]) => now - since >= LAGGARD_MS || gateways.every(each => each.has(site)),
    )
    this.#open = { sites: new Set(open.map(([site]) => site)), at: now }
  }
}
