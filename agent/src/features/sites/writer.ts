/** The leader's part of PUT and DELETE: checks, writes, and waits for the gateways. */

import { setImmediate as nextTurn } from 'node:timers/promises'
import { authorOf, checkedAuthorOf, failureOf } from '../../changes/requests.ts'
import type { RuleWrite } from '../../changes/rule-writer.ts'
import { isRefusal, type Refusal, type Reply, refuse } from '../../http/reply.ts'
import type { Request } from '../../http/route.ts'
import { featureLevelOf, newestPart } from '../../lib/releases.ts'
import { OUTDATED_INDEX } from '../../model/field-errors.ts'
import { adviceOf, type Finding } from '../../model/rules/guards.ts'
import type { SiteChanged, SitePut, SiteRemoval } from '../../model/sites/api-types.ts'
import { changeLines, settingLines } from '../../model/sites/command-words.ts'
import { locationsOf, namesOf } from '../../model/sites/parts.ts'
import { isPoolNameOf } from '../../model/sites/pool-names.ts'
import type { Site, SiteSpec } from '../../model/sites/site.ts'
import { finishInTurns } from '../../os/turns.ts'
import { hasLevelSoon } from '../../platform/feature-level.ts'
import { catchUp } from '../../platform/records.ts'
import { awaitActivation } from './activation.ts'
import {
  BadSite,
  indexOf,
  planSite,
  refuseSite,
  type SitePlan,
  type Stored,
  specOf,
  storedSite,
  withHashes,
} from './changes.ts'
import { probeChanged } from './first-probes.ts'
import { BACKEND_REASONS, siteGuardRequest } from './guard.ts'
import { newPartsOf, SITE } from './kind.ts'
import type { Sites } from './sites.ts'

export type SiteWrite = Omit<SitePut, 'spec'> &
  SiteRemoval & {
    readonly name: string
    /** Null removes the site. */
    readonly spec: SiteSpec | null
  }

type Asker = Pick<Request, 'api' | 'caller' | 'incoming' | 'head' | 'target'>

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

/** Returns the site that has this name, perhaps as an alias. */
export function ownerOf(name: string, stored: Stored): string | undefined {
  if (stored('site').has(name)) return name
  return [...stored('site')].find(([id]) => storedSite(id, stored)?.aliases?.includes(name))?.[0]
}

/** @throws BadSite, WriteFailed */
export async function writeSite(
  sites: Sites,
  asker: Asker,
  write: SiteWrite,
): Promise<SiteChanged | Reply | Refusal> {
  const { name, preview } = write
  const { api } = asker
  await hasLevelSoon(api.node, levelFor(write.spec))
  await catchUp(api.node)
  // Parsing, planning and the rule book each read the whole site, so each runs in its own turn of
  // the event loop.
  await nextTurn()
  const spec = await finishInTurns(withHashes(name, write.spec, await sites.stored()))
  await sites.certificates.refresh()
  const stored = await sites.stored()
  const old = storedSite(name, stored)
  if (write.index !== undefined && write.index !== indexOf(name, stored)) return CHANGED_MEANWHILE
  if (old === undefined && spec === null) return noSuchSite(name)
  const before = old === undefined ? null : specOf(name, old, stored)
  const plan = planSite(name, spec, stored, write.keep)
  await checkRendering(name, plan, old)
  const planned = await sites.book.preview(plan.changes, api.node, authorOf(asker))
  if (planned.kind === 'refused') checkUse(name, spec, stored)
  if (planned.kind !== 'changed') return failureOf(planned, api)
  const probes = probeChanged(sites.prober, plan, stored)
  const checked = await checkOutside(sites, asker, { write, plan, old })
  if (!Array.isArray(checked)) return checked
  const after = withPlan(stored, plan)
  const now = plan.site && specOf(name, plan.site, after)
  const report = {
    name,
    result: resultOf(before, now, planned.counts.written + planned.counts.removed),
    changes: before && now ? changeLines(before, now) : settingLines(now ?? {}),
    warnings: checked.map(adviceOf),
    findings: checked,
    before,
  }
  const foreseen = async () => {
    const survey = { ...(await sites.survey(asker.head.token)), probes: await probes }
    return { site: sites.infoOf(name, { ...survey, stored: after }, true), lacking: [] }
  }
  if (preview) return { ...report, ...(await foreseen()) }
  const written = await sites.book.write(plan.changes, [], api.node, authorOf(asker))
  if (written.kind !== 'changed') return failureOf(written, api)
  const { rollout } = written.counts
  const arrived =
    rollout === undefined
      ? await awaitActivation(sites, asker, { ...write, old }, probes)
      : { ...(await foreseen()), rollout }
  return { ...report, ...arrived }
}

/**
 * The rule book refuses such a site too, but with the error of a bad rule.
 * @throws BadSite
 */
async function checkRendering(
  name: string,
  { site }: SitePlan,
  old: Site | undefined,
): Promise<void> {
  await nextTurn()
  if (site !== null) refuseSite(await SITE.slowSizeFault?.(site, name, old))
}

function levelFor(spec: SiteSpec | null): number {
  return featureLevelOf(newestPart(newPartsOf(spec ?? {}))?.since ?? '1.2')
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
 * Checks for taken names and missing pools. The rule book refuses these too, but names no field.
 * @throws BadSite
 */
function checkUse(name: string, spec: SiteSpec | null, stored: Stored): void {
  if (spec === null || spec.off) return
  const others = [...stored('site').keys()].filter(
    id => id !== name && !storedSite(id, stored)?.off,
  )
  const errors = namesOf(name, spec).flatMap((own, at) => {
    const other = others.find(id => namesOf(id, storedSite(id, stored) ?? {}).includes(own))
    const message = `${own} is a name of the site ${other}; first remove it from that site`
    return other === undefined ? [] : { field: at === 0 ? 'name' : `aliases.${at - 1}`, message }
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
 * Runs the guards and the certificate checks. The guards run as a preview, so that a refused site
 * opens no account at a CA.
 * @throws BadSite
 */
async function checkOutside(
  { certificates, book }: Sites,
  asker: Asker,
  { write, plan, old }: Attempt,
): Promise<Finding[] | Reply | Refusal> {
  const { name, force, preview, binding } = write
  const { site } = plan
  const rights = asker.caller.rights()
  if (isRefusal(rights)) return rights
  const fault = site && certificates.fault(name, site, !rights.unrestricted)
  if (fault !== null) throw new BadSite([fault])
  const author = checkedAuthorOf(asker, siteGuardRequest(!force && !old?.off, write.keep))
  const judged = await book.preview(plan.changes, asker.api.node, author)
  if (judged.kind !== 'changed') return silenceOf(judged) ?? failureOf(judged, asker.api)
  if (site === null && write.keep && !preview) await certificates.keep(name)
  const failure = preview || site === null ? null : await certificates.prepare(name, site, binding)
  if (failure !== null) throw new BadSite([failure])
  return [...(judged.counts.findings ?? [])]
}

/**
 * Backends that do not respond get their own error code, which tells clients that they may wait and
 * retry.
 */
function silenceOf(written: RuleWrite): Refusal | null {
  const findings = written.kind === 'guarded' ? written.findings : []
  const silent = findings.find(({ reason }) => BACKEND_REASONS.includes(reason))
  if (silent === undefined) return null
  return {
    ...refuse(409, 'SERVERS_SILENT', `nothing was changed: ${silent.message}`),
    findings: [silent],
  }
}

/** Returns the rules as they will be after the plan. */
function withPlan(stored: Stored, { changes }: SitePlan): Stored {
  const kinds = new Map(changes.map(({ kind }) => [kind, new Map(stored(kind))]))
  for (const { kind, id, rule, index = 0 } of changes) {
    if (rule === null) kinds.get(kind)?.delete(id)
    else kinds.get(kind)?.set(id, { rule, index })
  }
  return kind => kinds.get(kind) ?? stored(kind)
}
