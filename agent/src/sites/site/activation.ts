/**
 * Finds out whether a written site works. The regular health check has no result yet for new
 * backends, so `probeChangedPools` probes them during the write. After the commit,
 * `awaitActivation` waits a few seconds until the gateways serve the change. The response can then
 * say that the site is active, or list the gateways that are behind (`lacking`).
 */

import { pollUntil, waitFor } from '../../lib/os/wait.ts'
import type { Request } from '../../platform/http/route.ts'
import { POLICIES } from '../model/gateways/policies.ts'
import { OWN_SOCKETS } from '../model/pools/details.ts'
import type { SiteChanged, SiteInfo } from '../model/sites/api-types.ts'
import { siteGateways, siteVerdict } from '../model/sites/gateways.ts'
import type { Site, SiteSpec } from '../model/sites/site.ts'
import { isStream } from '../model/sites/streams.ts'
import {
  type BackendProbe,
  backendsOfPool,
  checkWithShortTimeout,
  type Pool,
  type Prober,
  SiteRequests,
  upAddresses,
} from '../pools/feature.ts'
import { type SitePlan, type StoredRulesByKind, storedPool, toRuleView } from './changes.ts'
import type { Sites, Survey } from './sites.ts'

type Probes = NonNullable<Survey['probes']>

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
  probing: Promise<Probes>,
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

  const isChecked = (): boolean =>
    api.closing.aborted ||
    !(hasPendingDnsLookup(sites, spec, probes) || hasPendingVerdict(sites, spec, probes))
  const checkerMs = startedAt + allowedWait(CHECKER_MS) - performance.now()
  await pollUntil(isChecked, { timeoutMs: checkerMs, pollMs: POLL_MS })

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
  const isOrdered = ['waiting', 'ordering'].includes(certificate.state)
  return state === 'pending' || (state === 'degraded' && isOrdered)
}

/**
 * Returns true if a backend is given by a host name whose address is not stored yet, but is about
 * to be. That is expected if the backend has passed its first health check. UDP backends may have
 * no health check, so their addresses are always awaited if there are no results.
 */
function hasPendingDnsLookup({ book }: Sites, spec: SiteSpec | null, probes: Probes): boolean {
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
function hasPendingVerdict({ book }: Sites, spec: SiteSpec | null, probes: Probes): boolean {
  if (spec === null || !isStream(spec)) return false
  return [...probes].some(([pool, results]) => {
    const failed = results.filter(({ passed }) => !passed).map(({ address }) => address)
    if (failed.length === results.length) return false
    return backendsOfPool(book, pool).some(
      ({ name, healthy, share }) => failed.includes(name) && healthy === null && share > 0,
    )
  })
}

/**
 * Probes the backends that the site lists itself (option `to` or `php`), and returns the results by
 * pool. A pool is probed only if the write changes its backends, its health check or its group of
 * gateways. Never rejects.
 *
 * The `SitePlan` has the pools that store these backends, and all rules that the write changes.
 * `stored` returns the present rules of a kind.
 */
export function probeChangedPools(
  prober: Prober,
  { pools, changes }: SitePlan,
  stored: StoredRulesByKind,
): Promise<Map<string, readonly BackendProbe[]>> {
  // A probe imitates the requests that sites send to the pool, and `SiteRequests` describes these
  // requests. It is built from the site as it will be after the change.
  const sites = changes.flatMap(({ kind, id, rule }) =>
    kind === 'site' && rule ? [[id, { rule, index: 0 }] as const] : [],
  )
  const requests = new SiteRequests(
    toRuleView(kind => (kind === 'site' ? new Map(sites) : stored(kind))),
  )
  const results = [...pools].map(async ([name, after]) => {
    const change = { name, before: storedPool(name, stored), after }
    return [name, await probeIfChanged(prober, change, requests)] as const
  })
  return Promise.all(results).then(entries => new Map(entries))
}

/**
 * Probes a pool's backends if the backends, the health check or the group of gateways have changed.
 * Otherwise returns an empty list, because the stored results of the health check still apply.
 * Never rejects.
 */
export async function probeIfChanged(
  prober: Prober,
  { name, before, after }: { name: string; before: Pool | undefined; after: Pool },
  requests: SiteRequests,
): Promise<readonly BackendProbe[]> {
  // Without a health check, the probe would open a TCP connection, which a UDP backend refuses.
  if (after.check === undefined && requests.isForUdp(name)) return []

  const checkInputs = (pool?: Pool): string =>
    JSON.stringify([upAddresses(pool), pool?.check, pool?.group])
  if (checkInputs(before) === checkInputs(after)) return []
  // `upAddresses` returns the backends that are not drained or disabled. `checkOf` returns a
  // health check that imitates the sites' requests.
  const check = checkWithShortTimeout(requests.checkOf(name, after))
  const results = await prober.probe(upAddresses(after), check, after.group)
  // A unix socket is not probed. Its result is only the note `OWN_SOCKETS`, and is dropped.
  return results.filter(({ detail }) => detail !== OWN_SOCKETS)
}
