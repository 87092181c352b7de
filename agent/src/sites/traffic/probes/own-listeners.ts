/**
 * Decides whether and how a target is probed on this gateway's own nginx, and sends the probe with
 * send.ts. A target is one URL of a site, such as `https://shop.example`. A probe is a test
 * connection that shows whether a visitor would reach the site there. The health monitor and
 * rollouts use this class.
 */
import { isWildcard } from '../../model/host-names.ts'
import { SiteNames } from '../../model/sites/names.ts'
import type { Site } from '../../model/sites/site.ts'
import type { GatewayFacts } from './gateway-facts.ts'
import type { ProbeResult } from './schedule.ts'
import { isOnThisHost, probeFrontPage, sendProbe } from './send.ts'
import { probeHostName, type Target, targetsOf } from './targets.ts'

export class LocalNginxProber {
  readonly facts: GatewayFacts
  /**
   * A cached index from host names to sites. It was built from `sites`, and is rebuilt when the
   * gateway's sites change.
   */
  #names: { readonly sites: ReadonlyMap<string, Site>; readonly names: SiteNames } | null = null

  constructor(facts: GatewayFacts) {
    this.facts = facts
  }

  targetsOf(id: string, site: Site): Target[] {
    return targetsOf(id, site, this.facts.ports)
  }

  /**
   * Returns the site that serves the target's host name now. If no site lists the name any more,
   * but the target's own site is a catch-all, that site still serves the name.
   */
  siteOf(target: Target): string | undefined {
    const sites = this.facts.sites()
    if (this.#names?.sites !== sites) this.#names = { sites, names: new SiteNames(sites) }
    const catchAllSite = sites.get(target.site)?.catchAll ? target.site : undefined
    return this.#names.names.siteOf(probeHostName(target)) ?? catchAllSite
  }

  /** Whether no site has the target's host name any more. */
  isDropped(target: Target): boolean {
    return this.siteOf(target) === undefined
  }

  /** Whether some site still serves the target's host name with the same scheme and port. */
  isServed(target: Target): boolean {
    const id = this.siteOf(target) ?? ''
    const site = this.facts.sites().get(id)
    const isSame = ({ port, isTls }: Target) => port === target.port && isTls === target.isTls
    return site !== undefined && this.targetsOf(id, site).some(isSame)
  }

  /**
   * Resolves to the cause of a failure, to null if the probe passes, or to undefined if the target
   * cannot be probed now. Never rejects.
   */
  async probe(target: Target): Promise<ProbeResult> {
    const { isTls, port, name } = target
    const sockets = this.facts.sockets()
    // A target without a certificate is not probed, because the site's status already reports that.
    if (sockets === null || (isTls && !this.facts.hasCertificate(name))) return undefined
    // If no site has the name, nginx might pass a request for it to an unrelated application. So no
    // request is sent.
    if (!isTls && this.isDropped(target)) return 'no site has this name'

    const socket = sockets.find(candidate => candidate.port === port && candidate.isTls === isTls)
    if (socket === undefined || !isOnThisHost(socket)) return undefined

    const failure = await sendProbe(socket, probeHostName(target), this.siteOf(target) ?? '')
    // If the probe has passed, the front page `/` may be requested too, to see whether its response
    // breaks off.
    return failure ?? (this.#hasBusyFrontPage(target) ? probeFrontPage(socket, name) : null)
  }

  /** Whether visitors request `/` of this target so often that the probe may request it too. */
  #hasBusyFrontPage(target: Target): boolean {
    const { name, port, site } = target
    const isStandardPort = port === this.facts.ports.http || port === this.facts.ports.https
    const isExactName = !isWildcard(name) && this.siteOf(target) === site
    return isStandardPort && isExactName && this.facts.isFrontPageBusy(site)
  }
}
