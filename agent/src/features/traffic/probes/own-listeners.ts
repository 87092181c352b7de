/** Probes a target at this gateway's own nginx, if the rules and the compiler's report allow it. */
import { isWildcard } from '../../../model/host-names.ts'
import { SiteNames } from '../../../model/sites/names.ts'
import type { Site } from '../../../model/sites/site.ts'
import type { GatewayFacts } from './gateway-facts.ts'
import type { ProbeResult } from './schedule.ts'
import { frontPageFailure, isOnThisHost, sendProbe } from './send.ts'
import { hostOf, type Target, targetsOf } from './targets.ts'

export class OwnListeners {
  readonly facts: GatewayFacts
  #names: { readonly of: ReadonlyMap<string, Site>; readonly names: SiteNames } | null = null

  constructor(facts: GatewayFacts) {
    this.facts = facts
  }

  targetsOf(id: string, site: Site): Target[] {
    return targetsOf(id, site, this.facts.ports)
  }

  /**
   * Returns the site that serves the target's name now. A catch-all site still serves a name that
   * was removed from it.
   */
  siteOf(target: Target): string | undefined {
    const sites = this.facts.sites()
    if (this.#names?.of !== sites) this.#names = { of: sites, names: new SiteNames(sites) }
    const own = sites.get(target.site)?.catchAll ? target.site : undefined
    return this.#names.names.siteOf(hostOf(target)) ?? own
  }

  /** Whether no site has this name any more. */
  isDropped(target: Target): boolean {
    return this.siteOf(target) === undefined
  }

  /** Whether a site has this name with this scheme and port. */
  isServed(target: Target): boolean {
    const id = this.siteOf(target) ?? ''
    const site = this.facts.sites().get(id)
    const isSame = ({ port, isTls }: Target) => port === target.port && isTls === target.isTls
    return site !== undefined && this.targetsOf(id, site).some(isSame)
  }

  /** Never rejects. */
  async probe(target: Target): Promise<ProbeResult> {
    const { isTls, port, name } = target
    const sockets = this.facts.sockets()
    // A missing certificate is already reported in the state of the site's certificate.
    if (sockets === null || (isTls && !this.facts.hasCertificate(name))) return undefined
    // No request is sent for a name without a site, because it might reach another application.
    if (!isTls && this.isDropped(target)) return 'no site has this name'
    const socket = sockets.find(each => each.port === port && each.isTls === isTls)
    if (socket === undefined || !isOnThisHost(socket)) return undefined
    const failure = await sendProbe(socket, hostOf(target), this.siteOf(target) ?? '')
    return failure ?? (this.#hasBusyFrontPage(target) ? frontPageFailure(socket, name) : null)
  }

  #hasBusyFrontPage(target: Target): boolean {
    const { name, port, site } = target
    const isUsual = port === this.facts.ports.http || port === this.facts.ports.https
    const isOwn = !isWildcard(name) && this.siteOf(target) === site
    return isUsual && isOwn && this.facts.isFrontPageBusy(site)
  }
}
