/** After the leader has written a site, it waits a few seconds for the gateways before it responds. */

import { setTimeout as pause } from 'node:timers/promises'
import type { Request } from '../../http/route.ts'
import { membersFor } from '../../model/rules/groups.ts'
import type { SiteChanged, SiteInfo } from '../../model/sites/api-types.ts'
import type { Site, SiteSpec } from '../../model/sites/site.ts'
import { serversOfPool } from '../pools/feature.ts'
import type { Sites, Survey } from './sites.ts'
import { gatewaysOf, patienceFor } from './status.ts'

interface Written {
  readonly name: string
  /** null: the site was removed */
  readonly spec: SiteSpec | null
  readonly old: Site | undefined
  readonly wait?: boolean | undefined
}

const WAIT_MS = 5_000
const LOOKUP_MS = 2_000
const POLL_MS = 75

/** Waits until no gateway is about to get the change. */
export async function awaitActivation(
  sites: Sites,
  { api, head }: Pick<Request, 'api' | 'head'>,
  { name, spec, old, wait = true }: Written,
  probing: Promise<NonNullable<Survey['probes']>>,
): Promise<Pick<SiteChanged, 'site' | 'lacking' | 'hasEdges'>> {
  const startedAt = performance.now()
  const waitedMs = (): number =>
    wait && !api.closing.aborted ? performance.now() - startedAt : Infinity
  const { index } = sites.book
  const { token } = head
  const probes = await probing
  // Gateways have no server for a host name until the checker has stored its addresses.
  while (awaitsLookup(sites, probes) && waitedMs() < LOOKUP_MS) await pause(POLL_MS)
  const inForce = sites.book.index
  let survey: Survey = await sites.survey(token)
  const order = { index: inForce, timeoutMs: WAIT_MS, token, signal: AbortSignal.timeout(WAIT_MS) }
  // The reports below tell how it has gone.
  sites.orderReloads(survey, order).catch(() => {})
  for (;;) {
    const site = spec && sites.infoOf(name, { ...survey, probes }, true)
    const reloaded = site ? sites.goalOf(name, survey.stored).reloaded : index
    const { lacking } = gatewaysOf(
      name,
      { reloaded, inForce },
      membersFor(survey.members, [old, spec]),
      membersFor(survey.edges, [old, spec]),
    )
    const isIssuing = site?.certificate.source === 'internal' && isPending(site)
    if (waitedMs() >= (isIssuing ? WAIT_MS : patienceFor(lacking, WAIT_MS)))
      return { site, lacking, ...(survey.edges.length > 0 && { hasEdges: true }) }
    await pause(POLL_MS)
    survey = await sites.survey(token)
  }
}

/** Errors of the version before do not end the wait for the certificate. */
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
