/**
 * Version 1.2 has no reason codes: its agents, compilers and commands send sentences, and compare some of them. This file
 * translates in both directions, and is the only one that may look into a message. An older member or relay also drops the
 * codes from a newer report that it passes on, so every reader comes through here.
 */

import {
  CONDITION_LIMITS,
  type Condition,
  condition,
  isReason,
  messagesOf,
  type Reason,
} from '../../../shared/model/gateways/reasons.ts'
import type { GatewayRules, SiteProblem } from '../../../shared/model/gateways/rules-status.ts'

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

/** Version 1.2 compares these letter by letter. Never change them. */
const SENTENCES: ReadonlyMap<Reason, string> = new Map([
  ['nginx-stopped', 'nginx is not running; it gets the newest files when it starts'],
  ['reload-pending', 'a reload follows shortly'],
  ['change-pending', 'the change is on its way'],
  ['edge-offline', 'off, or cut off from the core; catches up when it is back'],
])
/** The same for the beginning of a site's problem. */
const KEEPS_EARLIER = 'the earlier version stays, because the new one is faulty'

/** What else version 1.2 writes into `waiting`. A group is the subject. */
const WAITING_PATTERNS: readonly (readonly [Reason, RegExp])[] = [
  ['reload-deferred', /^only address lists have changed/],
  ['reload-manual', /^rules\.reload is "manual"/],
  ['config-edited', /^(.*) has changed since nginx was loaded/],
  ['old-workers', /^\d+ generations of old workers/],
  ['nginx-upgrading', /^a binary upgrade of nginx/],
  ['agent-behind', /^the agent has not caught up/],
]
/** Why a member of version 1.2 is not ready. */
const NOT_READY_PATTERNS: readonly (readonly [Reason, RegExp])[] = [
  ['leader-unknown', /^no leader known$/],
  ['not-added', /^waits to be added/],
  ['data-directory-replaced', /another data directory/],
  ['peer-refused', /refused:/],
]
const FORBIDDEN_DIRECTORY = /^the directory (.*?) is not below /

/** To send: the conditions, and the released fields that follow from them. */
export function statusFields(conditions: readonly Condition[]): StatusFields & {
  readonly conditions: readonly Condition[]
} {
  const waiting = conditions.find(({ severity }) => severity === 'waiting')
  return {
    conditions,
    waiting: waiting === undefined ? '' : releasedText(waiting),
    problem: messagesOf(conditions, 'problem'),
  }
}

/** Of a report from any version. */
export function conditionsOf({ conditions, waiting, problem }: StatusFields): readonly Condition[] {
  if (conditions !== undefined) return conditions
  return [
    ...(problem ? [condition('unknown', problem)] : []),
    ...(waiting ? [waitingCondition(waiting)] : []),
  ]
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
  return { failure: releasedText(cause), reason: cause.reason }
}

/** Why a gateway of any version gives no report. Also for `detail` and `reason` of a gateway that lacks a site. */
export function failureOf({ failure, reason }: FailureFields): Condition {
  const guess = failure.includes(KEEPS_EARLIER) ? 'site-outdated' : reasonOfSentence(failure)
  const known = condition(guess ?? 'unknown', failure)
  return reason === undefined ? known : { ...known, reason }
}

/** To send: an element of `siteProblems`, without its sites. */
export function siteProblemFields(
  { reason, subjects, message }: Condition,
  isServed: boolean,
): Omit<SiteProblem, 'sites'> {
  const text = isReason({ reason }, 'site-outdated') ? `${KEEPS_EARLIER}: ${message}` : message
  return { isServed, problem: text.slice(0, CONDITION_LIMITS.messageChars), reason, subjects }
}

/** Of an element of `siteProblems` from any version. */
export function siteConditionOf(siteProblem: SiteProblem): SiteCondition {
  const { sites, isServed, problem: message, reason, subjects = [] } = siteProblem
  const known =
    reason === undefined
      ? siteConditionOfSentence(siteProblem)
      : { reason, severity: 'problem', subjects, message }
  return { ...known, sites, isServed }
}

/** Whether the compiler has left this alias out of a site. Version 1.2 only mentions it. */
export function isAliasRefused(siteProblem: SiteProblem, alias: string): boolean {
  if (siteProblem.reason === undefined) return siteProblem.problem.split(' ').includes(alias)
  const found = siteConditionOf(siteProblem)
  return isReason(found, 'alias-refused') && found.subjects.includes(alias)
}

/** The code for `notReady` of an older member. */
export function notReadyReasonOf(sentence: string): Reason {
  return NOT_READY_PATTERNS.find(([, pattern]) => pattern.test(sentence))?.[0] ?? 'unknown'
}

/** The text of a condition in a released field. */
export function releasedText({ reason, message }: Condition): string {
  return SENTENCES.get(reason as Reason) ?? message
}

function reasonOfSentence(text: string): Reason | undefined {
  return [...SENTENCES].find(([, sentence]) => sentence === text)?.[0]
}

function waitingCondition(text: string): Condition {
  for (const [reason, pattern] of WAITING_PATTERNS) {
    const found = pattern.exec(text)
    if (found !== null) return condition(reason, text, found.slice(1))
  }
  return { ...condition(reasonOfSentence(text) ?? 'unknown', text), severity: 'waiting' }
}

function siteConditionOfSentence({ isServed, problem }: SiteProblem): Condition {
  if (!isServed) return condition('site-refused', problem)
  if (problem.startsWith(KEEPS_EARLIER)) return condition('site-outdated', problem)
  const directory = FORBIDDEN_DIRECTORY.exec(problem)?.slice(1)
  return condition(directory ? 'directory-forbidden' : 'unknown', problem, directory)
}
