/**
 * Lets commands such as `site set`, `site remove` and `apply` wait until a change of sites is
 * active, so that exit status 0 means that all gateways serve the change. The functions poll the
 * cluster. `siteVerdict` reads the gateways' reports, and says which gateways are behind and how
 * long to wait for them. A gateway that seems stuck still gets `GRACE_MS` to recover.
 *
 * In a site's status, `serving` counts the gateways that serve the site as it is stored, and
 * `lacking` lists the gateways that are behind. A certificate's state is `waiting` before its order
 * at the CA has started, and `ordering` during the order. `waitFor` starts with the value `first`,
 * and polls `read` for as long as `waitMs` allows.
 */

import type { CommandError } from '../../../cli/command-error.ts'
import type { Context } from '../../../cli/context.ts'
import { waitFor } from '../../../lib/os/wait.ts'
import { firstLines } from '../../../lib/pure/format.ts'
import { activeLines } from '../../../types/gateways/progress-text.ts'
import { CHANGE_PENDING } from '../../../types/gateways/reasons.ts'
import { awaitAllServed } from '../../certificates/commands.ts'
import { notActiveError } from '../../changes/cli/wait.ts'
import { POLICIES, type Policy, withTimeout } from '../../model/gateways/policies.ts'
import { type FleetRules, WITH_EDGES_PATH } from '../../model/gateways/report.ts'
import { GRACE_MS } from '../../model/gateways/verdict.ts'
import {
  type LackingGateway,
  SITES_PATH,
  type SiteChanged,
  type SiteList,
  type SiteStatus,
} from '../../model/sites/api-types.ts'
import {
  causeLines,
  noGatewayText,
  type SiteGateways,
  siteGateways,
  siteVerdict,
} from '../../model/sites/gateways.ts'

const WAIT_MS = 120_000
const POLL_MS = 100
/** The timeout grows by this much for each site, because a gateway needs time to render it. */
const MS_PER_SITE = 25

type Listener = { readonly [Key in 'tcp' | 'off' | 'tls']?: unknown }

/**
 * Waits while a change or a certificate of these sites is pending, and returns their last status.
 * @param askedMs the option `--wait`, which shortens or lengthens the wait
 * @param known the status of the sites, if the leader has already waited for them during a write
 */
export async function awaitSites(
  context: Context,
  names: readonly string[],
  askedMs: number | undefined,
  known?: readonly SiteStatus[],
): Promise<readonly SiteStatus[]> {
  // If the leader has already waited for the gateways, their grace period counts as used up.
  const startedAt = performance.now() - (known ? GRACE_MS : 0)
  const wanted = new Set(names)
  const search = names.length === 1 ? `?search=${encodeURIComponent(names[0] ?? '')}` : ''
  const read = async (): Promise<readonly SiteStatus[]> => {
    const list = await context.client.get<SiteList>(SITES_PATH + search)
    return list.sites.filter(({ name }) => wanted.has(name))
  }

  // The policy says how long to wait for a gateway that is behind.
  const policy = withTimeout(POLICIES.site, names.length * MS_PER_SITE, askedMs ?? 0)
  const timeoutMs = askedMs ?? WAIT_MS
  const waitMsFor = (site: SiteStatus): number => Math.min(timeoutMs, waitMsOf(site, policy))
  let sawCertificateOrder = false
  let hasPrintedNotice = context.json
  const last = await waitFor({
    first: known ?? (await read()),
    // The sites are already stored, so a request that fails now must not make the command report a
    // failure.
    read: () => read().catch(() => null),
    waitMs(sites, waitedMs) {
      const pendingSite = sites.find(site => waitedMs < waitMsFor(site))
      if (pendingSite === undefined) return 0
      sawCertificateOrder ||= sites.some(({ certificate }) =>
        ['waiting', 'ordering'].includes(certificate.state),
      )

      const { name, certificate, gateways } = pendingSite
      const isOrdered =
        certificate.source === 'acme' && !gateways.lacking.some(delaysCertificateOrder)
      if (isOrdered && !hasPrintedNotice) {
        context.stderr.write(`waiting for the certificate of ${name}: ${certificate.summary}\n`)
        hasPrintedNotice = true
      }
      return waitMsFor(pendingSite)
    },
    pollMs: POLL_MS + names.length,
    startedAt,
  })

  // A new certificate must also reach every gateway.
  if (sawCertificateOrder) await awaitAllServed(context)
  return last
}

/**
 * Waits for the ports of the TCP sites that get TLS. Such a port opens with the reload that brings the certificate, which may
 * follow that of the site.
 */
export async function awaitTlsPorts(
  context: Context,
  changes: readonly (readonly [before: Listener | null | undefined, after: Listener | undefined])[],
): Promise<void> {
  const hasTlsPort = (site: Listener | null | undefined): boolean =>
    site?.tcp !== undefined && !site.off && (site.tls ?? 'off') !== 'off'
  if (changes.some(([before, after]) => hasTlsPort(after) && !hasTlsPort(before)))
    await awaitAllServed(context)
}

/**
 * Returns how long to wait for one site. While a certificate is being ordered, the result is
 * infinite, so that only the command's timeout ends the wait.
 */
function waitMsOf({ certificate, gateways }: SiteStatus, policy: Policy): number {
  // An order that is still `waiting` starts soon, unless a gateway delays it.
  const isOrdered =
    certificate.state === 'ordering' ||
    (certificate.state === 'waiting' &&
      gateways.serving > 0 &&
      !gateways.lacking.some(delaysCertificateOrder))
  return isOrdered ? Infinity : siteVerdict(gateways, policy).waitMs
}

/**
 * Returns true if the certificate cannot be ordered until this gateway serves the site. That holds
 * for every member of the cluster. It holds for an edge only
 * while the edge is about to apply the change.
 */
function delaysCertificateOrder({ isEdge, state }: LackingGateway): boolean {
  return !isEdge || state === 'waiting'
}

/**
 * Checks that all gateways serve these sites as they are stored, with their certificates.
 * @throws CommandError that lists what is missing
 */
export function requireActive(sites: readonly SiteStatus[]): void {
  const lines = sites.flatMap(({ name, state, certificate, gateways }) => {
    const { serving, lacking } = gateways
    const isReady = state === 'off' || certificate.state === 'valid' || certificate.state === 'off'
    return [
      ...(serving + lacking.length === 0 ? [noGatewayText(gateways)] : failureLines(gateways)),
      ...(isReady ? [] : [`certificate: ${certificate.summary}`]),
    ].map(line => (sites.length > 1 ? `${name}: ${line}` : line))
  })
  if (lines.length > 0) throw notActive(lines)
}

/**
 * Waits for the gateways that were still behind when the leader responded to a write.
 * @throws CommandError if some stay behind
 */
export async function awaitGateways(
  { client }: Context,
  changed: Pick<SiteChanged, 'name' | 'site' | 'before' | 'lacking' | 'hasEdges'>,
): Promise<SiteGateways> {
  const { name, site, before, lacking, hasEdges } = changed
  const startedAt = performance.now() - GRACE_MS
  // A site can be limited to a group of gateways. `versions` has the site before and after the
  // change, so that only the gateways that serve either version are awaited.
  const versions = [before, site?.spec]
  let index: number | undefined
  const read = async (): Promise<SiteGateways | null> => {
    const fleet = await client.get<FleetRules>(WITH_EDGES_PATH).catch(() => null)
    if (fleet === null) return null
    index ??= fleet.index

    // A gateway has the change once it has applied the log up to `index`. For a removal, it must
    // also have reloaded nginx with a configuration at least that new.
    const reloadIndex = site === null ? index : 0
    return siteGateways({ site: name, index, reloadIndex, versions }, fleet)
  }

  // With edges, the command prints how many gateways have the change. The leader's response lacks
  // that number, so the gateways are asked at least once.
  const needsCount = hasEdges && (site === null || lacking.length > 0)
  const counted = needsCount ? await read() : null
  const gateways = await waitFor({
    first: counted ?? { serving: 0, lacking },
    read,
    waitMs: progress => siteVerdict(progress).waitMs,
    pollMs: POLL_MS,
    startedAt,
  })

  const lines = failureLines(gateways)
  if (lines.length > 0) throw notActive(lines)
  return gateways
}

/**
 * Waits until no gateway serves a removed site. Use it when the leader's response does not list the
 * gateways that are behind, which is the case if the site was removed through `/v1/rules` or by a
 * staged rollout. `awaitGateways` polls only while some gateway is behind, so it is given a made-up
 * one to start with.
 * @throws CommandError
 */
export function awaitRemoval(
  context: Context,
  name: string,
  before: SiteChanged['before'],
): Promise<SiteGateways> {
  const { reason, message: detail } = CHANGE_PENDING
  const lacking = [{ node: 'the gateways', state: 'waiting', reason, detail }] as const
  return awaitGateways(context, { name, site: null, before, lacking })
}

/**
 * Returns the lines that say which gateways are behind and why, or none if the change is active.
 */
function failureLines(gateways: SiteGateways): string[] {
  const { result, total, behind } = siteVerdict(gateways)
  if (result === 'active') return []
  return gateways.hasEdges ? activeLines(total, behind) : causeLines(behind)
}

function notActive(lines: readonly string[]): CommandError {
  const title = 'stored, but not active everywhere; the cluster keeps trying:'
  // `notActiveError` makes an error with the exit status 3. `firstLines` shortens a long list.
  return notActiveError(title, ...firstLines(lines))
}
