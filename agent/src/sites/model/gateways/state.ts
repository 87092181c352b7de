/** What a gateway's report means. Imports no schema, so that the page can use it. */

import {
  type Condition,
  isReason,
  messagesOf,
  type Reason,
} from '../../../types/gateways/reasons.ts'
import type { GatewayReport } from '../../../types/gateways/rules-status.ts'
import { capacityWarnings } from './capacity.ts'
import type { EdgeRules, FleetRules } from './report.ts'
import { conditionsOf, type StatusFields } from './report-fields.ts'

/** What differs on an nginx without shared memory. */
const WITHOUT_MEMORY =
  'no shared memory: changes need a reload, limits count for each gateway, and hits are not counted'

/** Members and edges in one form. */
export function allGateways({
  gateways,
  edges = [],
}: Pick<FleetRules, 'gateways' | 'edges'>): EdgeRules[] {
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
export function alertOf(
  report: GatewayReport,
): 'RaftNginxRulesNotInForce' | 'RaftNginxRulesNotCompiled' | null {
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
