/**
 * Prints the result of `raft-nginx apply` after the write: how many entries were added, changed and
 * removed, and the status of the changed sites. It also waits until the gateways have applied the
 * changes, and fails with exit status 3 if they do not.
 *
 * An entry is one site, pool or rule of the file. The plan has one step for each entry, and the
 * difference lists only the entries that change. `plan.before` and `plan.after` return the rules of
 * a kind before and after the write.
 */

import { did, reportChange } from '../../cli/changes.ts'
import type { Context } from '../../cli/context.ts'
import { countOf, firstLines, LINES_MAX } from '../../lib/pure/format.ts'
import type { Finding } from '../../types/rules/guards.ts'
import { confirmChanges } from '../changes/cli/confirm.ts'
import { printWarnings, reportAndConfirm } from '../changes/cli/wait.ts'
import type { SiteStatus } from '../model/sites/api-types.ts'
import { areAllOff, namesBehind, siteVerdict } from '../model/sites/gateways.ts'
import { poolsOf } from '../model/sites/parts.ts'
import { probe, SiteRequests } from '../pools/commands.ts'
import type { Pool } from '../pools/feature.ts'
import {
  awaitRemoval,
  awaitSites,
  awaitTlsPorts,
  requireActive,
  siteStatusLines,
  toRuleView,
} from '../site/commands.ts'
import type { Difference } from './difference.ts'
import type { Section } from './file/sections.ts'
import type { Plan } from './plan.ts'

export interface ApplyOutcome {
  /** The name of the file. */
  readonly name: string | null
  readonly plan: Plan
  readonly difference: readonly Difference[]
  readonly notes: readonly string[]
  readonly findings: readonly Finding[]
}

/** Returns a text such as `2 sites, 1 pool, 5 rules`. */
export function entryTotalsText(entries: readonly { readonly section: Section }[]): string {
  const count = (kind: string): number =>
    entries.filter(({ section }) => section.kind.name === kind).length
  const sites = count('site')
  const pools = count('pool')
  return `${countOf(sites, 'site')}, ${countOf(pools, 'pool')}, ${countOf(entries.length - sites - pools, 'rule')}`
}

/**
 * Waits for the gateways and prints the result. It waits even if nothing has changed, because the
 * user may be repeating a command whose change did not become active (exit status 3).
 */
export async function reportApplyResult(
  context: Context,
  outcome: ApplyOutcome,
  waitMs: number | undefined,
): Promise<void> {
  const { name: file, plan, difference: changes, notes, findings } = outcome
  const { adopted } = plan
  const changed = new Set(changes.filter(({ kind }) => kind === 'site').map(({ id }) => id))
  const sites = context.preview ? [] : await siteStatuses(context, plan, changed, waitMs)
  const shown = sites.filter(site => changed.has(site.name))
  const unchanged = plan.steps.length - changes.length

  const done = (['add', 'change', 'remove'] as const).flatMap(action => {
    const count = changes.filter(item => item.action === action).length
    return count > 0 ? `${did(context, action)} ${count}` : []
  })
  // `siteStatusLines` gives a site's status, with lines for its backends, certificate and gateways.
  const summary = [
    done.length === 0
      ? `unchanged: ${entryTotalsText(plan.steps)}`
      : `${done.join(', ')}; ${unchanged} unchanged`,
    ...shown
      .slice(0, LINES_MAX)
      .flatMap(site => [site.name, ...siteStatusLines(site).map(line => `  ${line}`)]),
    ...(shown.length > LINES_MAX
      ? [`and ${shown.length - LINES_MAX} more; see "raft-nginx site list"`]
      : []),
  ]

  const excused = sitesOnOfflineEdges(sites, changed)
  const warnings = excused.map(offlineEdgesWarning)
  const owns = context.preview ? 'would own' : 'now owns'
  if (!context.json) printWarnings(context, firstLines(warnings))
  if (!context.json && adopted > 0)
    context.stderr.write(
      `note: the file ${owns} ${adopted} that existed before, and removes any that you later delete from it\n`,
    )

  const json = { file, changes, unchanged, adopted, notes, warnings, findings, sites }
  if (context.preview) return reportChange(context, { summary, json })
  await reportAndConfirm(context, { summary, json }, async countingContext => {
    requireActive(sites.filter(site => !excused.includes(site)))
    const before = plan.before('site')
    const after = plan.after('site')
    const versions = [...changed].map(
      name => [before.get(name)?.rule, after.get(name)?.rule] as const,
    )
    await awaitTlsPorts(countingContext, versions)
    await confirmRest(countingContext, outcome)
  })
}

/**
 * Returns the unchanged sites that are served only by edges that are offline. Such a site is not
 * active, but gets only a warning. A file may have one site for each edge, and in a large fleet
 * some edge is always offline. But if this applies to every site of the file, the function returns
 * an empty list, so that the command fails.
 */
export function sitesOnOfflineEdges(
  sites: readonly SiteStatus[],
  changed: ReadonlySet<string>,
): SiteStatus[] {
  const off = sites.filter(({ name, gateways }) => !changed.has(name) && areAllOff(gateways))
  return off.length === sites.length ? [] : off
}

function offlineEdgesWarning({ name, gateways }: SiteStatus): string {
  return `all edges of the site ${name} are off: ${namesBehind(siteVerdict(gateways).behind)}`
}

/** Waits until the removal of sites, and the changes to everything other than sites, are active. */
async function confirmRest(context: Context, { plan, difference }: ApplyOutcome): Promise<void> {
  // All removed sites of one group of gateways disappear with the same reload, so wait for only one
  // site per group.
  const removed = difference.filter(({ kind, action }) => kind === 'site' && action === 'remove')
  const byGroup = new Map(removed.map(({ id }) => [plan.before('site').get(id)?.rule.group, id]))
  for (const [group, id] of byGroup) await awaitRemoval(context, id, { group })

  const others = plan.steps.flatMap(({ section: { kind }, id }) =>
    kind.name === 'site'
      ? []
      : { kind: kind.name, id, rule: plan.after(kind.name).get(id)?.rule ?? null },
  )
  // The groups of the rules, before and after, decide which gateways must confirm the change.
  const versions = plan.steps.flatMap(({ section: { kind }, id }) =>
    [plan.before, plan.after].map(stored => stored(kind.name).get(id)?.rule),
  )
  await confirmChanges(context, others, difference.length > 0, versions)
}

/**
 * Returns the status of the file's sites. Health checks have no result for a new backend yet, so
 * this function sends one test request to each backend of the sites that the output lists.
 */
async function siteStatuses(
  context: Context,
  { steps, after }: Plan,
  changed: ReadonlySet<string>,
  waitMs: number | undefined,
): Promise<SiteStatus[]> {
  const names = steps.flatMap(({ section, id, action }) =>
    section.kind.name === 'site' && action !== 'remove' ? id : [],
  )
  if (names.length === 0) return []

  const shown = names
    .filter(name => changed.has(name))
    .sort()
    .slice(0, LINES_MAX)
  const pools = new Set(shown.flatMap(name => poolsOf(after('site').get(name)?.rule ?? {})))
  // A backend should be tested with requests like those that nginx sends to it for this site. So
  // `requests.poolWithSiteRequest` adds the site's settings to the health check of its pool.
  const requests = new SiteRequests(toRuleView(after))
  const probing = [...pools].map(async name => {
    const pool = (after('pool').get(name)?.rule ?? { servers: [] }) as Pool
    const { check, group } = requests.poolWithSiteRequest(name, pool)
    // Unix sockets are not probed, because each gateway has its own.
    const up = pool.servers.flatMap(({ address, state }) =>
      state === 'up' && !address.startsWith('unix:') ? address : [],
    )
    return [name, await probe(context, up, { check, group }).catch(() => [])] as const
  })
  const [sites, results] = await Promise.all([
    awaitSites(context, names, waitMs),
    Promise.all(probing),
  ])

  // Fill in the probes' results for the backends whose health is still unknown.
  const probes = new Map(results)
  return sites.map(site => ({
    ...site,
    pools: site.pools.map(pool => ({
      ...pool,
      servers: pool.servers.map(server => {
        const result =
          server.healthy === null &&
          probes.get(pool.name)?.find(({ address }) => address === server.address)
        return result ? { ...server, healthy: result.passed, detail: result.detail } : server
      }),
    })),
  }))
}
