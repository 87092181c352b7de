/** After the leader has written a site, it waits a few seconds for the gateways before it responds. */

import type { Request } from '../../http/route.ts'
import { POLICIES } from '../../model/gateways/policies.ts'
import type { SiteChanged, SiteInfo } from '../../model/sites/api-types.ts'
import { siteGateways, siteVerdict } from '../../model/sites/gateways.ts'
import type { Site, SiteSpec } from '../../model/sites/site.ts'
import { waitFor } from '../../platform/wait.ts'
import { serversOfPool } from '../pools/feature.ts'
import type { Sites, Survey } from './sites.ts'

interface Written {
  readonly name: string
  /** Null if the site was removed. */
  readonly spec: SiteSpec | null
  readonly old: Site | undefined
  readonly wait?: boolean | undefined
}

const LOOKUP_MS = 2_000
const POLL_MS = 75

/** Waits until every gateway that is expected to apply the change has applied it. */
export async function awaitActivation(
  sites: Sites,
  { api, head }: Pick<Request, 'api' | 'head'>,
  { name, spec, old, wait = true }: Written,
  probing: Promise<NonNullable<Survey['probes']>>,
): Promise<Pick<SiteChanged, 'site' | 'lacking' | 'hasEdges'>> {
  const startedAt = performance.now()
  const policy = POLICIES.siteWrite
  const ifWaiting = (ms: number): number => (wait && !api.closing.aborted ? ms : 0)
  const { index: writeIndex } = sites.book
  const { token } = head
  const probes = await probing
  // Gateways have no backend for a host name until the checker has stored its addresses.
  await waitFor({
    first: awaitsLookup(sites, probes),
    read: async () => awaitsLookup(sites, probes),
    waitMs: isAwaited => ifWaiting(isAwaited ? LOOKUP_MS : 0),
    pollMs: POLL_MS,
    startedAt,
  })
  const { index } = sites.book
  const first = await sites.survey(token)
  const { timeoutMs } = policy
  const order = { index, timeoutMs, token, signal: AbortSignal.timeout(timeoutMs) }
  // Errors are ignored here, because the reports below show the outcome.
  sites.orderReloads(first, order).catch(() => {})

  const progressIn = (survey: Survey) => {
    const site = spec && sites.infoOf(name, { ...survey, probes }, true)
    const reloadIndex = site ? sites.targetOf(name, survey.stored).reloadIndex : writeIndex
    const receipt = { site: name, index, reloadIndex, versions: [old, spec] }
    return { site, gateways: siteGateways(receipt, survey.reports) }
  }
  const { site, gateways } = await waitFor({
    first: progressIn(first),
    read: () => sites.survey(token).then(progressIn),
    waitMs(progress) {
      const isIssuing = progress.site?.certificate.source === 'internal' && isPending(progress.site)
      return ifWaiting(isIssuing ? timeoutMs : siteVerdict(progress.gateways, policy).waitMs)
    },
    pollMs: POLL_MS,
    startedAt,
  })
  return { site, lacking: gateways.lacking, ...(gateways.hasEdges && { hasEdges: true }) }
}

/**
 * Whether the site is still waiting for its certificate. Errors from the previous version do not
 * end that wait.
 */
function isPending({ state, certificate }: SiteInfo): boolean {
  return (
    state === 'pending' ||
    (state === 'degraded' && ['waiting', 'ordering'].includes(certificate.state))
  )
}

function awaitsLookup({ book }: Sites, probes: NonNullable<Survey['probes']>): boolean {
  return [...probes].some(([pool, results]) =>
    serversOfPool(book, pool).some(
      ({ name, address }) =>
        address === null && results.some(each => each.address === name && each.passed),
    ),
  )
}
