/**
 * Handles `PUT` and `DELETE /v1/sites/{name}` on the leader. `writeSite` turns the site's spec into
 * changes of rules (changes.ts), checks them, commits them, and waits for the gateways
 * (activation.ts). A preview takes the same steps, but stops before the commit.
 *
 * A site's "spec" is its options as people write them. The "rule book" (`sites.book`) stores all
 * rules, and "guards" are the checks that it runs before a commit. The rule book's `preview` and
 * `write` return a `kind`: `changed` for success, `refused` for an invalid change, and `guarded` if
 * a guard has refused the change. `writeFailureResponse` turns any failure into an HTTP reply.
 */

import { finishInTurns } from '../../lib/os/turns.ts'
import { featureLevelOf, newestPart } from '../../lib/pure/releases.ts'
import { hasLevelSoon } from '../../platform/feature-level.ts'
import { isRefusal, type Refusal, type Reply, refuse } from '../../platform/http/reply.ts'
import type { Request } from '../../platform/http/route.ts'
import { isForced } from '../../platform/http/strict-mode.ts'
import { catchUp } from '../../platform/records.ts'
import { OUTDATED_INDEX } from '../../types/field-errors.ts'
import { adviceOf, type Finding } from '../../types/rules/guards.ts'
import { authorOf, authorWithChecks, writeFailureResponse } from '../changes/requests.ts'
import type { RuleWriteResult } from '../changes/rule-writer.ts'
import type { SiteChanged, SitePut, SiteRemoval } from '../model/sites/api-types.ts'
import { changeLines, settingLines } from '../model/sites/command-words.ts'
import { locationsOf, namesOf } from '../model/sites/parts.ts'
import { isPoolNameOf } from '../model/sites/pool-names.ts'
import type { Site, SiteSpec } from '../model/sites/site.ts'
import { awaitActivation } from './activation.ts'
import {
  BadSite,
  lastSiteChangeIndex,
  planSite,
  type SitePlan,
  type StoredRulesByKind,
  storedSite,
  storedSiteToSpec,
  throwIfSiteFault,
  withHashedPasswords,
} from './changes.ts'
import { probeChangedPools } from './first-probes.ts'
import { BACKEND_REASONS, siteGuardRequest } from './guard.ts'
import { newPartsOf, SITE } from './kind.ts'
import type { Sites } from './sites.ts'

export type SiteWrite = Omit<SitePut, 'spec'> &
  SiteRemoval & {
    readonly name: string
    /** Null removes the site. */
    readonly spec: SiteSpec | null
  }

type WriteRequest = Pick<Request, 'api' | 'caller' | 'incoming' | 'head' | 'target'>

const CHANGED_MEANWHILE: Refusal = {
  ...refuse(
    409,
    'CONFLICT',
    'the site was changed meanwhile; nothing was written. Read the site again, and repeat your change',
  ),
  errors: [OUTDATED_INDEX],
}

export function noSuchSite(name: string): Refusal {
  return refuse(404, 'NO_SITE', `there is no site ${name}; see "raft-nginx site list"`)
}

/**
 * Writes or removes one site. Returns the result, or the HTTP reply for a refusal.
 * @throws BadSite, WriteFailed
 */
export async function writeSite(
  sites: Sites,
  request: WriteRequest,
  write: SiteWrite,
): Promise<SiteChanged | Reply | Refusal> {
  const { name, preview } = write
  const { api } = request

  // Waits briefly for the feature level that the site needs, which a cluster lacks right after an upgrade.
  // Then waits until this node has applied all committed changes.
  await awaitLevelFor(api, write.spec)
  await catchUp(api.node)
  // Hashing is slow, so `finishInTurns` lets the agent do other work between two passwords.
  const spec = await finishInTurns(withHashedPasswords(name, write.spec, await sites.stored()))
  await sites.certificates.refresh()

  // The change is planned against the stored site. `write.index` names the version that the client
  // has read, and the stored site must still be that version.
  const stored = await sites.stored()
  const old = storedSite(name, stored)
  if (write.index !== undefined && write.index !== lastSiteChangeIndex(name, stored))
    return CHANGED_MEANWHILE
  if (old === undefined && spec === null) return noSuchSite(name)
  const before = old === undefined ? null : storedSiteToSpec(name, old, stored)
  // The plan lists the rules to write or remove. `write.keep` is `site remove --keep`, which keeps
  // the site's pools and certificate.
  const plan = planSite(name, spec, stored, write.keep)
  await checkRendering(name, plan, old)

  // A first preview validates the rules. The backends are then probed while the guards run.
  const planned = await sites.book.preview(plan.changes, api.node, authorOf(request))
  if (planned.kind === 'refused') checkNamesAndPools(name, spec, stored)
  if (planned.kind !== 'changed') return writeFailureResponse(planned, api)
  const probes = probeChangedPools(sites.prober, plan, stored)
  const findingsOrRefusal = await checkGuardsAndCertificate(sites, request, { write, plan, old })
  if (!Array.isArray(findingsOrRefusal)) return findingsOrRefusal

  const after = withPlan(stored, plan)
  const newSpec = plan.site && storedSiteToSpec(name, plan.site, after)
  const report = {
    name,
    result: resultOf(before, newSpec, planned.counts.written + planned.counts.removed),
    changes: before && newSpec ? changeLines(before, newSpec) : settingLines(newSpec ?? {}),
    warnings: findingsOrRefusal.map(adviceOf),
    findings: findingsOrRefusal,
    before,
  }
  const predictedStatus = async () => {
    const survey = { ...(await sites.survey(request.head.token)), probes: await probes }
    // `true` leaves the site's secrets unmasked. `lacking` would list the gateways that are behind.
    return { site: sites.infoOf(name, { ...survey, stored: after }, true), lacking: [] }
  }
  if (preview) return { ...report, ...(await predictedStatus()) }

  // A change that is rolled out in stages (`rollout`) reaches the gateways later, so the response
  // does not wait for the gateways.
  const written = await sites.book.write(plan.changes, [], api.node, authorOf(request))
  if (written.kind !== 'changed') return writeFailureResponse(written, api)
  const { rollout } = written.counts
  const status =
    rollout === undefined
      ? await awaitActivation(sites, request, { ...write, old }, probes)
      : { ...(await predictedStatus()), rollout }
  return { ...report, change: written.change, ...status }
}

/**
 * Refuses a large site that cannot be rendered. The rule book would refuse the site too, but its
 * error code would be the one for a bad rule. Clients expect `BAD_SITE`.
 * @throws BadSite
 */
async function checkRendering(
  name: string,
  { site }: SitePlan,
  old: Site | undefined,
): Promise<void> {
  if (site !== null) throwIfSiteFault(await SITE.slowSizeFault?.(site, name, old))
}

function resultOf(
  before: SiteSpec | null,
  after: SiteSpec | null,
  writes: number,
): SiteChanged['result'] {
  if (before === null) return 'added'
  if (after === null) return 'removed'
  return writes === 0 ? 'unchanged' : 'changed'
}

/**
 * Refuses a name that another site has, and a pool that does not exist. The rule book refuses both
 * too, but its error does not say which field of the spec is wrong.
 * @throws BadSite
 */
function checkNamesAndPools(name: string, spec: SiteSpec | null, stored: StoredRulesByKind): void {
  if (spec === null || spec.off) return
  const others = [...stored('site').keys()].filter(
    id => id !== name && !storedSite(id, stored)?.off,
  )
  const errors = namesOf(name, spec).flatMap((hostName, index) => {
    const other = others.find(id => namesOf(id, storedSite(id, stored) ?? {}).includes(hostName))
    const message = `${hostName} is a name of the site ${other}; first remove it from that site`
    return other === undefined
      ? []
      : { field: index === 0 ? 'name' : `aliases.${index - 1}`, message }
  })
  for (const [prefix, { pool }] of locationsOf(spec)) {
    if (pool === undefined || stored('pool').has(pool) || isPoolNameOf(name, pool)) continue
    const message = `there is no pool ${pool}; create it with "raft-nginx pool set", or name backends`
    errors.push({ field: `${prefix}pool`, message })
  }
  if (errors.length > 0) throw new BadSite(errors)
}

interface Attempt {
  readonly write: SiteWrite
  readonly plan: SitePlan
  readonly old: Site | undefined
}

/**
 * Runs the guards, and then prepares the site's certificate. Preparing may open an account at a CA,
 * so the guards run first, in a preview of the write. Returns the guards' findings, or a refusal.
 * @throws BadSite
 */
async function checkGuardsAndCertificate(
  { certificates, book }: Sites,
  request: WriteRequest,
  { write, plan, old }: Attempt,
): Promise<Finding[] | Reply | Refusal> {
  const { name, preview, binding } = write
  const force = write.force || isForced(request.target)
  const { site } = plan
  const rights = request.caller.rights()
  if (isRefusal(rights)) return rights
  // The last argument is true for a caller who is no administrator, and so may not choose a CA.
  const fault = site && certificates.fault(name, site, !rights.unrestricted)
  if (fault !== null) throw new BadSite([fault])

  // The guards run only for an author from `authorWithChecks`. They require working backends, unless
  // the request has `force` or the site was switched off.
  const guards = siteGuardRequest(!force && !old?.off, site === null ? write : null)
  const author = authorWithChecks(request, force ? { ...guards, confirm: false } : guards)
  const guardResult = await book.preview(plan.changes, request.api.node, author)
  if (guardResult.kind !== 'changed')
    return (
      unresponsiveBackendsRefusal(guardResult) ?? writeFailureResponse(guardResult, request.api)
    )

  if (site === null && write.keep && !preview) await certificates.keep(name)
  // `binding` is the external account binding, which some ACME CAs demand.
  const failure = preview || site === null ? null : await certificates.prepare(name, site, binding)
  if (failure !== null) throw new BadSite([failure])
  return [...(guardResult.counts.findings ?? [])]
}

/**
 * Returns the refusal `SERVERS_SILENT` if a guard has refused the write because backends do not
 * respond, and null otherwise. That error code tells clients that they may wait and retry.
 */
function unresponsiveBackendsRefusal(written: RuleWriteResult): Refusal | null {
  const findings = written.kind === 'guarded' ? written.findings : []
  const silent = findings.find(({ reason }) => BACKEND_REASONS.includes(reason))
  if (silent === undefined) return null
  return {
    ...refuse(409, 'SERVERS_SILENT', `nothing was changed: ${silent.message}`),
    findings: [silent],
  }
}

/** Returns the rules as they will be after the plan. */
function withPlan(stored: StoredRulesByKind, { changes, site }: SitePlan): StoredRulesByKind {
  const kinds = new Map(changes.map(({ kind }) => [kind, new Map(stored(kind))]))
  for (const { kind, id, rule, index = 0 } of changes) {
    if (rule === null) kinds.get(kind)?.delete(id)
    else kinds.get(kind)?.set(id, { rule: (kind === SITE.name && site) || rule, index })
  }
  return kind => kinds.get(kind) ?? stored(kind)
}

/** Waits briefly for the feature level of the spec's newest option, if it has a new one. */
async function awaitLevelFor({ node }: WriteRequest['api'], spec: SiteSpec | null): Promise<void> {
  const part = newestPart(newPartsOf(spec ?? {}))
  if (part !== undefined) await hasLevelSoon(node, featureLevelOf(part.since))
}
