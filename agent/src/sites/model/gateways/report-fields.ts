/** Converts between conditions and the fields of a gateway's report that carry them: `waiting`, `problem`, `failure` and `siteProblems`. */

import { UPGRADE_UNFINISHED } from '../../../lib/pure/releases.ts'
import {
  CONDITION_LIMITS,
  type Condition,
  condition,
  isReason,
  messagesOf,
  type Reason,
} from '../../../types/gateways/reasons.ts'
import type { GatewayRules, SiteProblem } from '../../../types/gateways/rules-status.ts'

/** The fields by which a compiler or a gateway tells its conditions. */
export interface StatusFields {
  readonly conditions?: readonly Condition[] | undefined
  readonly waiting: string
  readonly problem: string
}

/** The fields of a gateway that gives no report. */
export interface FailureFields {
  readonly failure: string
  readonly reason?: string | undefined
}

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
export function statusFields(conditions: readonly Condition[]): StatusFields & {
  readonly conditions: readonly Condition[]
} {
  const waiting = conditions.find(({ severity }) => severity === 'waiting')
  return {
    conditions,
    waiting: waiting?.message ?? '',
    problem: messagesOf(conditions, 'problem'),
  }
}

export function conditionsOf({ conditions = [] }: StatusFields): readonly Condition[] {
  return conditions
}

/**
 * The log index up to which nginx runs the sites, and all else that needs a reload. Null: not known, which never counts as reloaded.
 * A report has no `reloaded` if its compiler is absent or does not tell it. The files that nginx runs are then the best evidence.
 */
export function reloadedIndex({
  reloaded,
  compiled,
}: Pick<GatewayRules, 'reloaded' | 'compiled'>): number | null {
  return reloaded ?? compiled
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
