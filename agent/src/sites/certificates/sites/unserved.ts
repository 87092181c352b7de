/**
 * Finds the sites whose TLS handshakes fail on this gateway, because the cluster has their
 * certificate but this host's nginx does not. `site-certificates.ts` puts them into the gateway's
 * report, and so into `raft-nginx status`.
 */

import { hasSameItems } from '../../../lib/pure/remember-last.ts'
import { condition } from '../../../types/gateways/reasons.ts'
import type { SiteProblem } from '../../../types/gateways/rules-status.ts'
import { siteProblemFields } from '../../model/gateways/state.ts'
import type { SiteTls } from '../../model/sites/certificate.ts'
import { siteDigest } from '../compiled/messages.ts'
import type { RunningGeneration } from '../compiled/source.ts'
import type { GatewayReport } from '../messages.ts'
import { allSiteNames, type CertificateIndex } from './needs.ts'

/** A new certificate may take this long to reach nginx before that is a problem. */
export const GRACE_MS = 5_000
const CAUSE_CHARS_MAX = 1_000
const NOT_RECEIVED = 'it has not received the private key; see "raft-nginx cert list"'

export interface GatewayFacts {
  readonly sites: ReadonlyMap<string, SiteTls & { readonly keepHttp?: boolean | undefined }>
  /** The certificates of the cluster. `served(name)` returns the one that visitors should get. */
  readonly certificates: Pick<CertificateIndex, 'served'>
  /** The fingerprints of the certificates that nginx serves, and why it may lack some. */
  readonly report: Pick<GatewayReport, 'served' | 'problem'>
  /**
   * What the compiler has reported about the files that nginx runs, or null if it has not. `served`
   * has the fingerprints in those files, and `sites` has digests of the running sites. `fixed`
   * lists the host names whose certificate nginx reads from a file.
   */
  readonly generation: Pick<RunningGeneration, 'served' | 'fixed' | 'sites'> | null
  /**
   * Whether the agent has not been able to offer the compiler any certificates since it started.
   * `generation.sites` is then missing or outdated, so all sites are checked.
   */
  readonly isStuck: boolean
}

/**
 * The sites whose certificate is missing, by id. `isServed` is true if a site still works in part:
 * for some of its names, or over plain HTTP (the site's option `keepHttp`).
 */
type SitesWithoutCertificate = ReadonlyMap<string, Pick<SiteProblem, 'isServed'>>

export class UnservedSites {
  /** The time since which each site's certificate is missing, in monotonic ms. */
  #missingSince = new Map<string, number>()
  #lastSources: readonly unknown[] = []
  #missing: SitesWithoutCertificate = new Map()

  /**
   * Returns the sites whose certificate is overdue. Call it regularly, so that the grace period
   * starts before somebody asks.
   */
  problems(facts: GatewayFacts, now: number): SiteProblem[] {
    const missing = this.#cachedMissing(facts)
    this.#missingSince = new Map(
      [...missing.keys()].map(id => [id, this.#missingSince.get(id) ?? now]),
    )
    const overdue = [...this.#missingSince].filter(([, since]) => now - since >= GRACE_MS)

    const cause = (facts.report.problem ?? NOT_RECEIVED).slice(0, CAUSE_CHARS_MAX)
    // A condition is a reason code with its message.
    const problem = condition(
      'certificate-missing',
      `nginx does not have the site's certificate, so TLS handshakes fail: ${cause}`,
    )

    // Sites that are down and sites that work in part are reported as separate problems.
    return [false, true].flatMap(isServed => {
      const sites = overdue.map(([id]) => id).filter(id => missing.get(id)?.isServed === isServed)
      return sites.length === 0 ? [] : { sites, ...siteProblemFields(problem, isServed) }
    })
  }

  /** Caches the result until an input changes, because every report of the gateway needs it. */
  #cachedMissing(facts: GatewayFacts): SitesWithoutCertificate {
    const { sites, certificates, report, generation, isStuck } = facts
    const { served, fixed, sites: running } = generation ?? {}
    const sources = [sites, certificates, report.served.join(), served, fixed, running, isStuck]
    if (!hasSameItems(sources, this.#lastSources)) this.#missing = missingIn(facts)
    this.#lastSources = sources
    return this.#missing
  }
}

/**
 * Finds the sites without their certificate. Only sites that nginx runs count: if nginx does not
 * run a site at all, the compiler reports that problem.
 */
function missingIn(facts: GatewayFacts): SitesWithoutCertificate {
  const { sites, certificates, report, generation, isStuck } = facts
  const missing = new Map<string, Pick<SiteProblem, 'isServed'>>()
  if (generation?.sites === undefined && !isStuck) return missing

  const fingerprints = new Set([...report.served, ...(generation?.served ?? [])])
  const running = new Set(generation?.sites)
  const withFile = new Set(generation?.fixed.map(([host]) => host))

  for (const [id, site] of sites) {
    const names = allSiteNames(id, site)
    // If nginx reads a site's certificate from a file, handshakes do not fail: until the next
    // reload, nginx serves the earlier certificate.
    if (names.some(name => withFile.has(name))) continue
    const expected = names.flatMap(name => certificates.served(name)?.fingerprint ?? [])
    const inNginx = expected.filter(fingerprint => fingerprints.has(fingerprint))
    if (inNginx.length === expected.length) continue
    if (!isStuck && !running.has(siteDigest([id]))) continue
    missing.set(id, { isServed: inNginx.length > 0 || site.keepHttp === true })
  }
  return missing
}
