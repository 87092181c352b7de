/** After a change of rules, a command waits until the change is active on the gateways. */

import type { Context } from '../../cli/context.ts'
import type { RuleChange } from '../../model/rules/api-types.ts'
import {
  GATEWAY_KIND,
  isMembershipKind,
  type Labels,
  type RuleVersion,
  selects,
} from '../../model/rules/groups.ts'
import { type Counting, confirmEverywhere } from './everywhere.ts'
import { confirmRegrouped, confirmReloaded } from './gateways.ts'
import { awaitReloads, lackOf, type Mode, notInForce, unknownArrival } from './in-force.ts'
import { listRules, rulePage } from './list-rules.ts'
import { STEP_CHANGES_MAX } from './send.ts'

/** Waits until the gateways run the changes, and fails if they do not. @param versions of their rules, before and after */
export async function confirmChanges(
  context: Counting,
  changes: readonly RuleChange[],
  hasWritten: boolean,
  versions: readonly RuleVersion[],
): Promise<void> {
  const mode = changes.length > STEP_CHANGES_MAX ? 'import' : hasWritten ? 'written' : undefined
  const hasEdges = await confirm(context, hasWritten, mode, versions)
  const regroups = async () =>
    changes.some(({ kind }) => isMembershipKind(kind)) && hasLimitedFiles(context)
  const checkMembers = () => confirmReloaded(context, changes, versions)
  if (!hasEdges) {
    await checkMembers()
    if (await regroups()) await confirmRegrouped(context, changes)
    return
  }
  const changesFiles = context.ruleKinds.some(
    ({ name, needsReload }) => needsReload && changes.some(({ kind }) => kind === name),
  )
  const needsReload = changesFiles || (await regroups())
  const nodes = await regroupedBy(context, changes, versions)
  const needs = changesFiles ? 'members' : undefined
  await confirmEverywhere(context, { versions, nodes, mode, needsReload, needs }, checkMembers)
}

/** The gateways that a change of labels and groups concerns. Undefined: it changes other rules too. */
async function regroupedBy(
  context: Context,
  changes: readonly RuleChange[],
  versions: readonly RuleVersion[],
): Promise<ReadonlySet<string> | undefined> {
  const rules = versions.flatMap(rule => (rule ?? []) as { labels?: Labels; select?: Labels })
  const isOfGroups = ({ labels, select }: (typeof rules)[number]) => labels ?? select
  if (rules.length === 0 || !rules.every(isOfGroups)) return undefined
  const selectors = rules.flatMap(({ select }) => (select ? [select] : []))
  const labelled = selectors.length > 0 ? await listRules(context, { kind: GATEWAY_KIND }) : []
  const selected = labelled.filter(({ rule: { labels } }) =>
    selectors.some(select => selects(select, labels as Labels)),
  )
  const named = changes.filter(({ kind }) => kind === GATEWAY_KIND)
  return new Set([...named, ...selected].map(({ id }) => id))
}

/** Whether a rule that needs a reload, such as a site, is limited to a group. */
async function hasLimitedFiles(context: Context): Promise<boolean> {
  const kinds = context.ruleKinds.filter(({ needsReload }) => needsReload)
  const rules = await Promise.all(kinds.map(({ name }) => listRules(context, { kind: name })))
  return rules.flat().some(({ rule }) => rule.group !== undefined)
}

/** Fails unless the gateways run the stored rules. Warns if the agent's nginx cannot apply them. @returns `Arrival.hasEdges` */
async function confirm(
  context: Context,
  hasWritten: boolean,
  mode: Mode | undefined,
  versions: readonly RuleVersion[],
): Promise<boolean> {
  const warns = hasWritten && !context.json
  // The rules are stored, so the command has succeeded whatever these requests do.
  const [arrival, list] = await Promise.all([
    awaitReloads(context, mode, versions).catch(unknownArrival),
    warns ? rulePage(context, { limit: '0' }).catch(() => null) : null,
  ])
  const { own, lacking, warnings } = arrival
  const isElsewhere = own === null ? versions.some(rule => rule?.group) : own.withoutNginx
  const lack = list === null || lacking.length > 0 || isElsewhere ? '' : lackOf(own, list.nginx)
  const lines =
    lack === '' ? warnings : [`stored, but this agent's nginx lacks rules: ${lack}`, ...warnings]
  if (!context.json) for (const line of lines) context.stderr.write(`warning: ${line}\n`)
  if (lacking.length > 0) throw notInForce(lacking)
  return arrival.hasEdges === true
}
