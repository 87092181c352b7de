/**
 * The last step of `PUT` and `DELETE /v1/sites/{name}`, called by writer.ts. After the leader has
 * committed the change, this file waits a few seconds until the gateways serve the change. The
 * response can then say that the site is active, or list the gateways that are behind (`lacking`).
 */

import { waitFor } from '../../lib/os/wait.ts'
import type { Request } from '../../platform/http/route.ts'
import { POLICIES } from '../model/gateways/policies.ts'
import type { SiteChanged, SiteInfo } from '../model/sites/api-types.ts'
import { siteGateways, siteVerdict } from '../model/sites/gateways.ts'
import type { Site, SiteSpec } from '../model/sites/site.ts'
import { isStream } from '../model/sites/streams.ts'
import { backendsOfPool } from '../pools/feature.ts'
import type { Sites, Survey } from './sites.ts'

/** A committed change of a site. */
interface CommittedChange {
  readonly name: string
  /** Null if the site was removed. */
  readonly spec: SiteSpec | null
  /** The stored site before the change. */
  readonly old: Site | undefined
  /** False if the client wants the response at once. */
  readonly wait?: boolean | undefined
}

/** The longest wait for the health checker's first lookups and verdicts. */
const CHECKER_MS = 2_000
const POLL_MS = 75

/**
 * Waits until the gateways have applied the change, or until the time is up.
 * @param probing the pending results of the first health checks of the new backends, by pool
 */
export async function awaitActivation(
  sites: Sites,
  { api, head }: Pick<Request, 'api' | 'head'>,
  { name, spec, old, wait = true }: CommittedChange,
  probing: Promise<NonNullable<Survey['probes']>>,
): Promise<Pick<SiteChanged, 'site' | 'lacking' | 'hasEdges'>> {
  const startedAt = performance.now()
  // The policy says how long a write waits for a gateway that is behind.
  const policy = POLICIES.siteWrite
  const allowedWait = (ms: number): number => (wait && !api.closing.aborted ? ms : 0)
  // `sites.book` is the store of all rules. Its `index` is the log index of their newest change.
  const { index: writeIndex } = sites.book
  const { token } = head
  const probes = await probing

  // A backend may be given by host name. Gateways cannot use that backend until the health checker
  // has looked up the name and stored its addresses, so the first wait is for that lookup.
  // `waitFor` starts with the value `first`, and polls `read` for as long as `waitMs` allows.
  const awaitsChecker = (): boolean =>
    hasPendingDnsLookup(sites, spec, probes) || hasPendingVerdict(sites, spec, probes)
  await waitFor({
    first: awaitsChecker(),
    read: async () => awaitsChecker(),
    waitMs: isPending => allowedWait(isPending ? CHECKER_MS : 0),
    pollMs: POLL_MS,
    startedAt,
  })

  // A gateway that has neither shared memory nor automatic reloads would not pick up the change by
  // itself, so it is asked to reload now. The log index is read again, because storing the
  // looked-up addresses may have been a further change. `sites.survey` returns a snapshot of the
  // stored sites and the gateways' reports.
  const { index } = sites.book
  const first = await sites.survey(token)
  const { timeoutMs } = policy
  const order = { index, timeoutMs, token, signal: AbortSignal.timeout(timeoutMs) }
  // Errors are ignored here, because the reports below show the outcome.
  sites.requestReloads(first, order).catch(() => {})

  // The survey is repeated until the change is active. A gateway has the change once it has applied
  // the log up to `index`, and has reloaded nginx with a configuration at least as new as
  // `reloadIndex`.
  const progressIn = (survey: Survey) => {
    // The argument `true` leaves the site's secrets unmasked.
    const site = spec && sites.infoOf(name, { ...survey, probes }, true)
    const required = site ? sites.requiredIndexes(name, survey.stored) : { reloadIndex: writeIndex }
    // A site can be limited to a group of gateways. `versions` has the site before and after the
    // change, so that only the gateways that serve either version are awaited.
    const receipt = { ...required, site: name, index, versions: [old, spec] }
    return { site, gateways: siteGateways(receipt, survey.reports) }
  }
  const { site, gateways } = await waitFor({
    first: progressIn(first),
    read: () => sites.survey(token).then(progressIn),
    waitMs(progress) {
      // The internal CA issues a certificate within moments, so the response also waits for the
      // certificate.
      const isIssuing = progress.site?.certificate.source === 'internal' && isPending(progress.site)
      return allowedWait(isIssuing ? timeoutMs : siteVerdict(progress.gateways, policy).waitMs)
    },
    pollMs: POLL_MS,
    startedAt,
  })
  return { site, lacking: gateways.lacking, ...(gateways.hasEdges && { hasEdges: true }) }
}

/**
 * Returns true if the site's state is `pending`, or if the site waits for its certificate. A site
 * that waits for its certificate may be `degraded` instead of `pending`, because its previous
 * version had errors.
 */
function isPending({ state, certificate }: SiteInfo): boolean {
  return (
    state === 'pending' ||
    (state === 'degraded' && ['waiting', 'ordering'].includes(certificate.state))
  )
}

/**
 * Returns true if a backend is given by a host name whose address is not stored yet, but is about
 * to be. That is expected if the backend has passed its first health check. UDP backends may have
 * no health check, so their addresses are always awaited if there are no results.
 */
function hasPendingDnsLookup(
  { book }: Sites,
  spec: SiteSpec | null,
  probes: NonNullable<Survey['probes']>,
): boolean {
  return [...probes].some(([pool, results]) => {
    const isUnprobedUdp = spec?.udp !== undefined && results.length === 0
    const hasPassed = (name: string): boolean =>
      results.some(probe => probe.address === name && probe.passed)
    return backendsOfPool(book, pool).some(
      ({ name, address }) => address === null && (isUnprobedUdp || hasPassed(name)),
    )
  })
}

/**
 * Returns true if a TCP or UDP site has a backend that has failed its first health check, and still
 * gets connections because that verdict is not stored yet. It may be a replica beside the primary,
 * and a client would keep its connection to it.
 */
function hasPendingVerdict(
  { book }: Sites,
  spec: SiteSpec | null,
  probes: NonNullable<Survey['probes']>,
): boolean {
  if (spec === null || !isStream(spec)) return false
  return [...probes].some(([pool, results]) => {
    const failed = results.filter(({ passed }) => !passed).map(({ address }) => address)
    if (failed.length === results.length) return false
    return backendsOfPool(book, pool).some(
      ({ name, healthy, share }) => failed.includes(name) && healthy === null && share > 0,
    )
  })
}
