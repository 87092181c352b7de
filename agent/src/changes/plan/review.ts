/**
 * Plans the changes of a file and goes on after a refusal, so that all its mistakes are named at
 * once. It needs no agent.
 */

import { finish } from '../../lib/work.ts'
import type { CommonFields, RuleChange, RuleFault } from '../../model/rules/api-types.ts'
import type { Reviewer, RuleKind } from '../../model/rules/kind.ts'
import type { StoredRule } from '../active/rule-set.ts'
import { ChangePlan } from './change-plan.ts'
import { snapshotOf } from './snapshot.ts'
import { BadRule, kindNamed } from './validation.ts'

export interface ReviewFault extends RuleFault {
  /** The missing rule that the refused rule requires. */
  readonly missing?: { readonly kind: string; readonly id: string } | undefined
}

export interface Review {
  /** The rules that would be written, as they would be stored. */
  readonly after: readonly RuleChange[]
  readonly faults: readonly ReviewFault[]
  /** The plan for the guards, without the changes that were refused. */
  readonly plan: ChangePlan
}

/**
 * The number of rounds is limited, because each round of a reviewer reads all changes and finds
 * only one refusal.
 */
const ROUNDS_MAX = 20

/**
 * @param changes changes with normalized ids, each id at most once
 * @param stored returns the rules of a kind by id
 */
export function reviewChanges(
  kinds: readonly RuleKind[],
  changes: readonly RuleChange[],
  stored: (kind: string) => ReadonlyMap<string, StoredRule>,
  nowMs: number,
): Review {
  const rules = snapshotOf(kinds, stored)
  const plan = new ChangePlan(rules, 0, nowMs)
  const faults: ReviewFault[] = changes.flatMap(change =>
    refusalOf(plan, kindNamed(kinds, change.kind), change),
  )
  const after = changes.flatMap(({ kind, id }) => {
    const rule = plan.writes.get(`${kind}/${id}`)
    return rule === undefined ? [] : { kind, id, rule: rule && { ...rule } }
  })
  for (const kind of kinds) {
    const own = after.filter(change => change.kind === kind.name)
    const active = new Map(own.map(({ id, rule }) => [id, rule?.off ? null : rule]))
    for (const [id, rule] of active) {
      const fault = plan.conflictOf(kind, id, rule)
      if (fault === null) continue
      const isUnmet = rule && !kind.conflict?.(id, rule, plan)
      const missing = isUnmet ? plan.missingFor(kind, rule) : undefined
      faults.push({ kind: kind.name, id, fault, missing })
    }
    const reviewer = active.size > 0 && finish(rules.reviewerOf(kind))
    if (reviewer) faults.push(...reviewed(kind, reviewer, active))
  }
  return { after, faults, plan }
}

function refusalOf(plan: ChangePlan, kind: RuleKind, change: RuleChange): RuleFault[] {
  try {
    plan.add(change)
    return []
  } catch (error) {
    if (!(error instanceof BadRule)) throw error
    return [{ kind: kind.name, id: change.id, fault: error.fault }]
  }
}

function reviewed(
  { name: kind }: RuleKind,
  reviewer: Reviewer<CommonFields>,
  changes: Map<string, CommonFields | null>,
): RuleFault[] {
  const faults: RuleFault[] = []
  while (faults.length < ROUNDS_MAX) {
    const [id = '', fault] = finish(reviewer.refusal(changes)) ?? []
    if (fault === undefined) break
    faults.push({ kind, id, fault })
    if (!changes.delete(id)) break
  }
  return faults
}
