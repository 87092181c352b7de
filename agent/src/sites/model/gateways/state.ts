/** What a gateway's report means. Imports no schema, so that the page can use it. */

import { UPGRADE_UNFINISHED } from '../../../lib/pure/releases.ts'
import type { AlertName } from '../../../types/alerts.ts'
import {
  CONDITION_LIMITS,
  type Condition,
  condition,
  isReason,
  messagesOf,
  type Reason,
} from '../../../types/gateways/reasons.ts'
import type {
  GatewayReport,
  GatewayRules,
  SiteProblem,
} from '../../../types/gateways/rules-status.ts'
import { capacityWarnings } from './capacity.ts'
import type { EdgeRules, FleetRules, MemberRules } from './report.ts'

/** What differs on an nginx without shared memory. */
const WITHOUT_MEMORY =
  'no shared memory: changes need a reload, limits count for each gateway, and hits are not counted'

type AllRules = Pick<FleetRules, 'gateways' | 'edges'>

/** Members and edges in one form. */
export function allGateways({ gateways, edges = [] }: AllRules): EdgeRules[] {
  return [...gateways.map(({ node, ...rest }) => ({ nodes: [node], ...rest })), ...edges]
}

/** Whether the rules of this log index, or newer ones, are active. */
export function hasApplied({ inForce }: Pick<GatewayReport, 'inForce'>, index: number): boolean {
  return (inForce ?? 0) >= index
}

/** Whether nginx runs files with the rules of this log index, and lacks nothing but later rules. */
export function hasCompiled(report: GatewayReport, index: number): boolean {
  const { compiled, latest, isSettled } = report
  return compiled !== null && compiled >= index && (isSettled || (latest ?? 0) > compiled)
}

export function hasReason(report: StatusFields, ...reasons: readonly Reason[]): boolean {
  return conditionsOf(report).some(each => isReason(each, ...reasons))
}

/** The condition that best explains why a gateway is behind: its first problem, else why the reload waits. */
export function mainCondition(report: StatusFields): Condition | undefined {
  const conditions = conditionsOf(report)
  return (
    conditions.find(({ severity }) => severity === 'problem') ??
    conditions.find(({ severity }) => severity === 'waiting')
  )
}

/** Whether the compiler finds nginx's master process. Null: the report does not tell. */
export function hasMaster(report: GatewayReport | null): boolean | null {
  if (report?.compiler !== 'running') return null
  if (hasReason(report, 'nginx-stopped')) return false
  return report.compiled === null ? null : true
}

/** Whether the host has an nginx that is not known to be stopped. */
export function runsNginx(report: GatewayReport | null): boolean {
  return report?.hasNginx === true && !report.withoutNginx && hasMaster(report) !== false
}

/** Whether there is anything to tell about this gateway's rules. */
export function isWorthShowing(report: GatewayReport | null | undefined): report is GatewayReport {
  if (report === null || report === undefined) return false
  return report.state !== 'none' || hasProblem(report) || hasReason(report, 'workers-retired')
}

/** Why a gateway does not run the newest rules as compiled files; empty if nothing is known. */
export function obstacleOf(report: StatusFields): string {
  const conditions = conditionsOf(report)
  return messagesOf(conditions, 'problem') || messagesOf(conditions, 'waiting')
}

/** A cluster without rules has no use for a compiler, and no problem with it, unless a certificate waits. */
export function hasProblem(report: GatewayReport): boolean {
  return report.state === 'none' ? hasReason(report, 'reload-blocked') : report.problem !== ''
}

/** The alert that holds for a gateway's rules; null if none does. */
export function alertOf(report: GatewayReport): AlertName | null {
  if (report.state === 'behind') return 'RaftNginxRulesNotInForce'
  return hasProblem(report) ? 'RaftNginxRulesNotCompiled' : null
}

/** What the indexes do not tell, for a view without the list of problems. */
export function notesOf(report: GatewayReport): string[] {
  const isProblem = report.hasNginx && hasProblem(report)
  return [...(isProblem ? [`problem: ${report.problem}`] : []), ...remarksOf(report)]
}

/** The same without the gateway's problem. */
export function remarksOf(report: GatewayReport): string[] {
  const { hasNginx, hasMemory, state, crowdedLimits } = report
  if (!hasNginx) return ['no nginx: the rules are only stored']
  return [
    waitingNote(report),
    messagesOf(conditionsOf(report), 'notice'),
    state === 'stored' ? 'no site is known to use rules: they are only stored' : '',
    hasMemory ? '' : WITHOUT_MEMORY,
    crowdedLimits
      ? `the memory for rate limits is full, so some new visitors are refused by ${crowdedLimits.join(', ')}`
      : '',
    ...(report.capacity ? capacityWarnings(report.capacity) : []),
  ].filter(note => note !== '')
}

function waitingNote(report: GatewayReport): string {
  const cause = messagesOf(conditionsOf(report), 'waiting')
  // The problem of a blocked reload includes its cause.
  if (cause === '' || hasReason(report, 'reload-blocked')) return ''
  return hasReason(report, 'nginx-stopped') ? cause : `nginx is not reloaded yet: ${cause}`
}

// The conversions between conditions and the fields of a report that carry them: `waiting`, `problem`, `failure` and `siteProblems`.

/** The fields by which a compiler or a gateway tells its conditions. */
export type StatusFields = Pick<GatewayRules, 'conditions' | 'waiting' | 'problem'>

/** The fields of a gateway that gives no report. */
export type FailureFields = Pick<MemberRules, 'failure' | 'reason'>

export type SiteCondition = Condition & Pick<SiteProblem, 'sites' | 'isServed'>

/** The beginning of the text for `site-outdated`. */
const KEEPS_EARLIER = 'the earlier version stays, because the new one is faulty'

const NOT_READY_PATTERNS: readonly (readonly [Reason, RegExp])[] = [
  ['leader-unknown', /^no leader known$/],
  ['not-added', /^waits to be added/],
  ['upgrade-unfinished', RegExp(`^${UPGRADE_UNFINISHED}`)],
  ['data-directory-replaced', /another data directory/],
  ['peer-refused', /refused:/],
]

/** To send: the conditions, and the texts that follow from them. */
export function statusFields(conditions: readonly Condition[]): StatusFields {
  const waiting = conditions.find(({ severity }) => severity === 'waiting')?.message ?? ''
  return { conditions, waiting, problem: messagesOf(conditions, 'problem') }
}

export function conditionsOf({ conditions = [] }: StatusFields): readonly Condition[] {
  return conditions
}

/**
 * The log index up to which nginx runs the sites, and all else that needs a reload. Null: not known, which never counts as reloaded.
 * A report has no `reloaded` if its compiler is absent or does not tell it. The files that nginx runs are then the best evidence.
 */
export function reloadedIndex(rules: Pick<GatewayRules, 'reloaded' | 'compiled'>): number | null {
  return rules.reloaded ?? rules.compiled
}

/** To send, for a gateway that gives no report. */
export function failureFields(cause: Condition): FailureFields {
  return { failure: cause.message, reason: cause.reason }
}

/** Why a gateway gives no report. */
export function failureOf({ failure, reason = 'unknown' }: FailureFields): Condition {
  return { ...condition('unknown', failure), reason }
}

/** To send: an element of `siteProblems`, without its sites. */
export function siteProblemFields(
  { reason, subjects, message }: Condition,
  isServed: boolean,
): Omit<SiteProblem, 'sites'> {
  const text = isReason({ reason }, 'site-outdated') ? `${KEEPS_EARLIER}: ${message}` : message
  return { isServed, problem: text.slice(0, CONDITION_LIMITS.messageChars), reason, subjects }
}

export function siteConditionOf(siteProblem: SiteProblem): SiteCondition {
  const { sites, isServed, problem: message, reason = 'unknown', subjects = [] } = siteProblem
  return { reason, severity: 'problem', subjects, message, sites, isServed }
}

/** Whether the compiler has left this alias out of a site. */
export function isAliasRefused(siteProblem: SiteProblem, alias: string): boolean {
  const found = siteConditionOf(siteProblem)
  return isReason(found, 'alias-refused') && found.subjects.includes(alias)
}

/** The code for a member's `notReady`, which is only a sentence. */
export function notReadyReasonOf(sentence: string): Reason {
  return NOT_READY_PATTERNS.find(([, pattern]) => pattern.test(sentence))?.[0] ?? 'unknown'
}
