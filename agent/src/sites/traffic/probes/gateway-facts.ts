/**
 * Collects what the site probes (site-probes.ts) need to know about this gateway: its sites, the
 * sockets on which nginx listens, and its certificates. A probe is a test connection from the agent
 * to its own nginx. The probes read everything through `GatewayFacts`, so they do not depend on the
 * rule book or the compiler.
 */

import type { Clock } from '../../../lib/os/clock.ts'
import type { GatewayReport } from '../../../types/gateways/rules-status.ts'
import type { RuleBook } from '../../changes/rule-book.ts'
import type { ProbeSocket } from '../../compiler/site-probe.ts'
import { reloadedIndex } from '../../model/gateways/report-fields.ts'
import type { Ports } from '../../model/sites/ports.ts'
import type { Site } from '../../model/sites/site.ts'
import type { ByPath } from '../by-path.ts'
import { SETTLE_SECONDS } from '../window.ts'

export interface GatewayFacts {
  readonly ports: Ports
  /**
   * Returns this gateway's sites, including those of a rollout. The result stays the same object
   * until a site changes.
   */
  sites(): ReadonlyMap<string, Site>
  /** Whether nginx has loaded the current `sites()`. */
  hasLoadedSites(): boolean
  /** Returns the problem that the compiler reports for a site, for each site that has one. */
  siteProblems(): ReadonlyMap<string, string>
  /**
   * Returns the sockets on which nginx listens. Returns null if the compiler does not report them,
   * because it is not running.
   */
  sockets(): readonly ProbeSocket[] | null
  /** Whether the cluster has a valid certificate for the name. */
  hasCertificate(name: string): boolean
  /**
   * Whether visitors request the site's page `/` so often that a probe may request it too, without
   * adding noticeable load.
   */
  isFrontPageBusy(site: string): boolean
}

/** What the compiler reports about this host's nginx. */
export interface ProbedGateway {
  report(): GatewayReport
  probeSockets?(): readonly ProbeSocket[] | null
}

/** `byPath` has this gateway's request counts by host name and by path. */
interface Traffic {
  readonly byPath: Pick<ByPath, 'counts'>
  readonly clock: Pick<Clock, 'wallMs'>
}

const SITE_KIND = 'site'
/**
 * The page `/` is busy if it had at least 10 successful requests in each of the last three periods of 10 s.
 */
const BUSY = { successes: 10, stepSeconds: 10, steps: [1, 2, 3] } as const

export function gatewayFacts(
  book: RuleBook,
  gateway: ProbedGateway,
  { byPath, clock }: Traffic,
  rest: Pick<GatewayFacts, 'ports' | 'hasCertificate'>,
): GatewayFacts {
  const kind = book.kinds.find(({ name }) => name === SITE_KIND)

  // The sites are cached, together with the log index at which they were read. `book.here` has the
  // rules that this gateway applies.
  let cached: { readonly sites: ReadonlyMap<string, Site>; readonly index: number } | null = null
  book.onChange(kinds => {
    if (kinds.has(SITE_KIND)) cached = null
  })
  const current = () => {
    cached ??= { sites: new Map(kind ? book.here.all(kind) : []), index: book.index }
    return cached
  }

  return {
    ...rest,
    sites: () => current().sites,
    hasLoadedSites() {
      const report = gateway.report()
      // `isExpected` is false if this host has no running nginx that should apply the rules. `reloadedIndex` is the
      // Raft log index up to which nginx has loaded the sites.
      return report.isExpected && (reloadedIndex(report) ?? -1) >= current().index
    },
    siteProblems() {
      const { siteProblems = [] } = gateway.report()
      return new Map(siteProblems.flatMap(({ sites, problem }) => sites.map(id => [id, problem])))
    },
    isFrontPageBusy(site) {
      // The requests of the last `SETTLE_SECONDS` may not be counted yet.
      const countedUntil = Math.floor(clock.wallMs() / 1000) - SETTLE_SECONDS
      return BUSY.steps.every(stepsBack => {
        const from = countedUntil - stepsBack * BUSY.stepSeconds
        const counts = byPath.counts(site, from, from + BUSY.stepSeconds).paths.get('/')
        return (counts?.succeededGet ?? 0) >= BUSY.successes
      })
    },
    sockets: () => gateway.probeSockets?.() ?? null,
  }
}
