/**
 * After a command has stored a change of rules, this file waits until the change is active on the
 * gateways. If it does not become active, the command fails with exit status 3.
 *
 * Most rules become active through nginx's shared memory. Some kinds, such as sites, exist only in
 * nginx's files and need a reload. A change of labels or groups may need a reload too, because a
 * gateway can gain or lose sites. In a cluster with edges (gateways that are not Raft members), the
 * command also prints on how many gateways the change is active.
 */

import type { Context } from '../../../cli/context.ts'
import { messageOf } from '../../../lib/pure/error-message.ts'
import {
  GATEWAY_KIND,
  GROUP_KIND,
  isMembershipKind,
  type Labels,
  type RuleVersion,
  selects,
} from '../../../types/rules/groups.ts'
import { IMPORT_MS, POLICIES, type Policy, withTimeout } from '../../model/gateways/policies.ts'
import type { FleetRules } from '../../model/gateways/report.ts'
import type { RuleChange, RuleList } from '../../model/rules/api-types.ts'
import { confirmReloaded } from './findings.ts'
import { fetchRulePage, listRules } from './list-rules.ts'
import { ownGatewayProblem, ownGatewayReport } from './own-gateway.ts'
import { SINGLE_REQUEST_CHANGES_MAX } from './send.ts'
import {
  behindGatewayLines,
  type CountingContext,
  NOT_EVERYWHERE,
  NOT_ON_EVERY_GATEWAY,
  notActiveError,
  printWarnings,
  reportActiveCount,
  unreachableWarnings,
} from './verdict-text.ts'
import {
  type AwaitedChange,
  awaitVerdict,
  FIRST_REPORT_TIMEOUT_MS,
  readMemberReports,
  type VerdictWithSiteManager,
} from './wait.ts'

/**
 * The kinds of rule that decide a site's backends. `registered` holds the backends that have added
 * themselves, and `health` the results of health checks. If nginx serves a site without njs,
 * changes of these kinds need a reload, and so take longer.
 */
const BACKEND_KINDS = ['site', 'pool', 'canary', 'registered', 'health']

/**
 * Waits until the gateways have applied the changes, and fails if they do not.
 * @param hasWritten whether the leader has written at least one rule
 * @param versions the changed rules, before and after
 */
export async function confirmChanges(
  context: CountingContext,
  changes: readonly RuleChange[],
  hasWritten: boolean,
  versions: readonly RuleVersion[],
): Promise<void> {
  // A change that is too large for one request is an import, which gets more time.
  const isImport = changes.length > SINGLE_REQUEST_CHANGES_MAX
  const reloadChanges = changes.filter(({ kind }) =>
    context.ruleKinds.some(({ name, needsReload }) => needsReload && name === kind),
  )
  const ignoresBackends = changes.every(
    ({ kind }) => !BACKEND_KINDS.includes(kind) && !isMembershipKind(kind),
  )
  // The id of these rules is the name of their pool. A site or a group may concern any pool.
  const isOfPools = changes.every(({ kind }) => kind !== 'site' && BACKEND_KINDS.includes(kind))
  const pools = isOfPools ? changes.map(({ id }) => id) : undefined
  // With `isLastWriteOnly`, it is enough that this write fits into nginx's memory, even if earlier
  // rules do not. With `ignoresBackends`, the wait does not include reloads for changed backends.
  const change = { versions, isLastWriteOnly: hasWritten && !isImport, ignoresBackends, pools }
  const firstReportMs =
    ignoresBackends && !isImport ? FIRST_REPORT_TIMEOUT_MS : context.client.timeoutMs

  const { hasEdges } = await confirmOnMembers(context, change, {
    hasWritten,
    isImport,
    firstReportMs,
  })

  const checkFiles = () => confirmReloaded(context, reloadChanges, versions)
  // The membership kinds are labels and groups.
  const mayMoveSites = async () =>
    changes.some(({ kind }) => isMembershipKind(kind)) && hasGroupRulesInFiles(context)
  if (!hasEdges) {
    await checkFiles()
    if (await mayMoveSites()) await confirmRegrouped(context, changes)
    return
  }

  // In a cluster with edges, `confirmOnMembers` has not waited. The wait below covers both the
  // members and the edges.
  const needsReload = reloadChanges.length > 0 || (await mayMoveSites())
  const nodes = await regroupedGateways(context, changes, versions)
  // A policy says how long to wait, and which gateways that are behind fail the command.
  const policy = withTimeout(
    reloadChanges.length > 0 ? POLICIES.rulesInFiles : POLICIES.rules,
    isImport ? IMPORT_MS : 0,
  )
  await confirmWithEdges(context, { ...change, nodes, needsReload }, policy, checkFiles)
}

interface WaitOptions {
  readonly hasWritten: boolean
  readonly isImport: boolean
  /** How long to wait for the members' first reports, in ms. */
  readonly firstReportMs: number
}

/**
 * Prints warnings about the gateways. In a cluster without edges it also waits for the members, and
 * fails if one of them does not apply the change in time.
 */
async function confirmOnMembers(
  context: Context,
  change: AwaitedChange,
  { hasWritten, isImport, firstReportMs }: WaitOptions,
): Promise<{ readonly hasEdges: boolean }> {
  const warnings: string[] = []
  const warnOfError = (error: unknown): null => {
    warnings.push(`stored, but the state of the gateways is unknown: ${messageOf(error)}`)
    return null
  }
  // The rules are already stored, so a failure of these requests must not fail the command. The
  // empty page of rules (`limit: '0'`) tells the state of nginx's shared memory.
  const [reports, list] = await Promise.all([
    readMemberReports(context, firstReportMs).catch(warnOfError),
    hasWritten && !context.json ? fetchRulePage(context, { limit: '0' }).catch(() => null) : null,
  ])

  const hasEdges = reports?.first.hasEdges === true
  const policy = withTimeout(POLICIES.rules, isImport ? IMPORT_MS : 0)
  const outcome = reports && !hasEdges ? await awaitVerdict(context, change, policy, reports) : null

  const fleet = outcome?.fleet ?? reports?.first
  if (list !== null && !outcome?.failures.length)
    warnings.unshift(...ownGatewayWarnings(fleet, change.versions ?? [], list))
  if (outcome !== null) warnings.push(...unreachableWarnings(outcome))
  if (!hasWritten && !isImport) warnings.push(...rolloutWarnings(fleet))
  if (!context.json) printWarnings(context, warnings)
  if (outcome !== null) requireActiveOnMembers(outcome)
  return { hasEdges }
}

/**
 * Checks that the change is active on the members, in a cluster without edges.
 * @throws CommandError with exit status 3 unless the verdict is `active`
 */
export function requireActiveOnMembers({ failures, fleet }: VerdictWithSiteManager): void {
  if (failures.length === 0) return
  const failing = new Set(failures.flatMap(({ nodes }) => nodes))
  const hasMemory = fleet.gateways.some(({ node, rules }) => failing.has(node) && rules?.hasMemory)
  const title = hasMemory
    ? NOT_EVERYWHERE
    : 'stored, but not active where nginx has no shared memory:'
  throw notActiveError(title, ...behindGatewayLines(failures))
}

/**
 * Waits for members and edges, and prints how many have the change.
 * @param check a further check, which runs just before success is reported
 */
export async function confirmWithEdges(
  context: CountingContext,
  change: AwaitedChange,
  policy: Policy,
  check?: () => Promise<void>,
): Promise<void> {
  const outcome = await awaitVerdict(context, change, policy).catch((error: unknown) => {
    throw notActiveError(`stored, but the state of the edges is unknown: ${messageOf(error)}`)
  })
  await reportActiveCount(context, outcome, check)
}

/**
 * Returns a warning if rules are missing on the command's own gateway, which is the one whose agent
 * the command talks to.
 */
function ownGatewayWarnings(
  fleet: FleetRules | undefined,
  versions: readonly RuleVersion[],
  { nginx }: RuleList,
): string[] {
  const own = ownGatewayReport(fleet, versions)

  // The own gateway's nginx does not matter if it is outside the rules' group, or if the node only
  // votes.
  const isUnaffected = own === null ? versions.some(rule => rule?.group) : own.withoutNginx
  const problem = isUnaffected ? '' : ownGatewayProblem(own, nginx)
  return problem === ''
    ? []
    : [`stored, but this agent's nginx does not have all rules: ${problem}`]
}

/**
 * Returns a warning if a rollout is still running. A user may try to cancel a rollout by applying
 * the previous file again. The command then prints "unchanged", but the rollout goes on.
 */
function rolloutWarnings(fleet: FleetRules | undefined): string[] {
  if (fleet?.rollout === undefined) return []
  return [`rollout ${fleet.rollout} is still running; "raft-nginx rollout abort" ends it`]
}

/**
 * After a change of labels or groups, a member may serve other sites than before. This function
 * waits until the affected members have reloaded nginx, and fails if they do not.
 */
async function confirmRegrouped(context: Context, changes: readonly RuleChange[]): Promise<void> {
  const labelled = changes.flatMap(({ kind, id }) => (kind === GATEWAY_KIND ? id : []))
  const nodes = changes.some(({ kind }) => kind === GROUP_KIND) ? undefined : new Set(labelled)
  const change = { nodes, needsReload: true, isLastWriteOnly: true }
  const { failures } = await awaitVerdict(context, change, POLICIES.regrouping)
  if (failures.length > 0)
    throw notActiveError(NOT_ON_EVERY_GATEWAY, ...behindGatewayLines(failures))
}

/**
 * Returns the gateways that a change of labels or groups affects. If the change includes rules of
 * other kinds, it returns undefined, which stands for all gateways.
 */
async function regroupedGateways(
  context: Context,
  changes: readonly RuleChange[],
  versions: readonly RuleVersion[],
): Promise<ReadonlySet<string> | undefined> {
  const rules = versions.flatMap(rule => (rule ?? []) as { labels?: Labels; select?: Labels })
  const isLabelsOrGroup = ({ labels, select }: (typeof rules)[number]) => labels ?? select
  if (rules.length === 0 || !rules.every(isLabelsOrGroup)) return undefined

  // The affected gateways are those that a changed group selects, and those with changed labels.
  const selectors = rules.flatMap(({ select }) => (select ? [select] : []))
  const labelled = selectors.length > 0 ? await listRules(context, { kind: GATEWAY_KIND }) : []
  const selected = labelled.filter(({ rule: { labels } }) =>
    selectors.some(select => selects(select, labels as Labels)),
  )
  const named = changes.filter(({ kind }) => kind === GATEWAY_KIND)
  return new Set([...named, ...selected].map(({ id }) => id))
}

/** Whether a rule that needs a reload, such as a site, is limited to a group. */
async function hasGroupRulesInFiles(context: Context): Promise<boolean> {
  const kinds = context.ruleKinds.filter(({ needsReload }) => needsReload)
  const rules = await Promise.all(kinds.map(({ name }) => listRules(context, { kind: name })))
  return rules.flat().some(({ rule }) => rule.group !== undefined)
}
