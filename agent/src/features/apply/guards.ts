/**
 * Checks a plan before it is written. A check that fails throws a CommandError, and nothing is
 * changed then.
 */

import type { GuardChoice } from '../../changes/cli/submit.ts'
import { GuardRun } from '../../changes/guards/guard-run.ts'
import { askTerminal } from '../../cli/ask.ts'
import { countOf } from '../../cli/changes.ts'
import { answerError, jsonRequest, parseBody } from '../../cli/client.ts'
import { failure } from '../../cli/command-error.ts'
import type { Context } from '../../cli/context.ts'
import { explainedError, newPartsIn } from '../../legacy/changes/unknown-parts.ts'
import { DIRECTORY_LOST, SOME_BACKENDS_DOWN } from '../../model/pools/reasons.ts'
import { CHANGES_MAX, type RulesChanged } from '../../model/rules/api-types.ts'
import type { Finding } from '../../model/rules/guards.ts'
import type { Site } from '../../model/sites/site.ts'
import { SystemClock } from '../../os/clock.ts'
import { type GuardOptions, whenReplacing } from '../pools/commands.ts'
import type { Pool } from '../pools/feature.ts'
import { offlineSiteGuard } from '../sites/commands.ts'
import { TLS_PATH, TLS_SITES_MAX, type TlsFaults, type TlsQuestion } from './api-types.ts'
import type { Entry } from './file/entries.ts'
import type { Mistake } from './file/mistakes.ts'
import type { Plan } from './plan.ts'

export interface RemovalOptions extends GuardOptions {
  readonly allowRemoval?: boolean
}

/**
 * A file may remove this many entries without a warning, unless it leaves none. An ordinary edit
 * can remove most entries of a small file.
 */
const FREE_REMOVALS = 2
const CUT_OFF =
  'the file would remove entries, and ends in the middle of a line, as if it were cut off'
const PREVIEW_BYTES_MAX = 1_000_000

/**
 * Returns a warning if the removals suggest a truncated file or the wrong file, and otherwise null.
 */
export function suspiciousRemoval({ steps, owned }: Plan, text: string): string | null {
  const { length } = steps.filter(({ action }) => action === 'remove')
  if (length === 0) return null
  if (length === owned || (length > FREE_REMOVALS && 2 * length > owned))
    return `the file would remove ${length} of the ${owned} entries that it owns`
  return /(?:\n[ \t]*|\}\s*)$/.test(text) ? null : CUT_OFF
}

export async function guardRemovals(
  context: Context,
  plan: Plan,
  text: string,
  options: RemovalOptions,
): Promise<void> {
  if (options.allowRemoval) return
  const suspicion = suspiciousRemoval(plan, text)
  if (suspicion !== null)
    throw failure(
      `nothing was changed: ${suspicion}. If this is the right file and it is complete, add --allow-removal${suspicion === CUT_OFF ? ', or end its last line' : ''}`,
    )
  const gone = plan.steps.filter(({ action }) => action === 'remove')
  const sites = gone.filter(({ section }) => section.kind.name === 'site')
  if (sites.length > 0)
    await askTerminal(context, `Remove ${countOf(sites.length, 'site')}?`, options)
}

/**
 * Has the leader check the plan before the difference is shown, since only the leader knows the
 * token's rights, the members' versions and the free memory. A plan too large for a preview is
 * checked when it is written.
 */
export async function guardLeader(context: Context, plan: Plan): Promise<void> {
  const { client, checks, ruleKinds } = context
  const changes = plan.changes.filter(
    ({ merge, rule }) => !merge || Object.keys(rule ?? {}).length > 0,
  )
  const request = jsonRequest('POST', checks.pathOf('/v1/rules/preview'), {
    changes: changes.map(({ index: _, ...change }) => change),
  })
  if (
    changes.length === 0 ||
    changes.length > CHANGES_MAX ||
    request.body.length > PREVIEW_BYTES_MAX
  )
    return
  const answer = await client.with({ mayWrite: true }).send({ ...request, repeatable: true })
  if (answer.status !== 200)
    throw await explainedError(context, answerError(answer), () => newPartsIn(ruleKinds, changes))
  checks.warn(parseBody<RulesChanged>(answer).warnings)
}

export function changedPools(plan: Plan): { id: string; before: Pool; after: Pool }[] {
  return plan.changes.flatMap(({ kind, id, merge }) => {
    const [before, after] = [plan.before, plan.after].map(
      stored => stored(kind).get(id)?.rule as Pool | undefined,
    )
    return kind === 'pool' && !merge && before && after ? { id, before, after } : []
  })
}

/** Returns the same guards as `pool set` uses, except that every new backend must respond, and every gateway must have a new directory. */
export function guardsOfFile(context: Context, options: GuardOptions): GuardChoice {
  const ofDirectories = options.force ? 'inform' : 'refuse'
  const more = { [SOME_BACKENDS_DOWN]: 'refuse', [DIRECTORY_LOST]: ofDirectories } as const
  const choice = whenReplacing(context, { ...options, yes: true }, more)
  return { ...choice, forOlderLeader: [...(choice.forOlderLeader ?? []), offlineSiteGuard()] }
}

/** Runs the checks of sites that need no cluster, and prints their findings. Only `--strict` lets them refuse. */
export async function checkOffline(
  { checks }: Context,
  { reviewed }: Plan,
  describe: (finding: Finding) => string,
): Promise<Finding[]> {
  checks.ignoreCluster()
  const run = new GuardRun({
    guards: [offlineSiteGuard()],
    request: {},
    clock: new SystemClock(),
    isStrict: () => checks.isStrict(),
    gateways: () => [],
  })
  const findings = (await run.check(reviewed)) ?? []
  await checks.warnOrRefuse(findings.filter(({ refuses }) => refuses).map(describe))
  checks.warn(findings.map(describe))
  return findings
}

/** The sites with TLS that change. */
export function tlsSites({ steps, after }: Plan): TlsQuestion['sites'] {
  return steps.flatMap(({ section, id: name, action }) => {
    const site = section.kind.name === 'site' && action !== 'none' && after('site').get(name)?.rule
    const { aliases, tls, acme, off } = (site || {}) as Site
    return site && tls !== 'off' ? { name, aliases, tls, acme, off } : []
  })
}

/**
 * Asks the leader whether the changed sites can get their certificates.
 * @param preview if false, the leader also opens their accounts at the CAs
 */
export async function tlsMistakes(
  { client }: Context,
  plan: Plan,
  entries: readonly Entry[],
  preview: boolean,
): Promise<Mistake[]> {
  const sites = tlsSites(plan)
  const mistakes: Mistake[] = []
  for (let at = 0; at < sites.length; at += TLS_SITES_MAX) {
    const request = jsonRequest('POST', TLS_PATH, {
      sites: sites.slice(at, at + TLS_SITES_MAX),
      preview,
    })
    const { faults } = parseBody<TlsFaults>(
      await client.with({ mayWrite: true }).expect({ ...request, repeatable: true }),
    )
    for (const { name, fault, field = 'tls' } of faults) {
      const entry = entries.find(({ section, id }) => section.kind.name === 'site' && id === name)
      mistakes.push({
        line: entry?.lineOf(field) ?? 1,
        text: `site ${name}: ${fault}`,
      })
    }
  }
  return mistakes
}
