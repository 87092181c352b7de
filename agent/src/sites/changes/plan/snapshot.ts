/**
 * Wraps a fixed set of rules in the interface `StoredRules`, which a `ChangePlan` reads. This lets
 * code without an agent's live `RuleSet`, such as the command line, plan a change.
 */
import type { CommonFields, RuleFault } from '../../model/rules/api-types.ts'
import { introduce, type RuleKind } from '../../model/rules/kind.ts'
import type { StoredRule } from '../active/rule-set.ts'
import type { StoredRules } from './change-plan.ts'

/**
 * Returns the rules as `StoredRules`.
 * @param stored returns the rules of a kind by id
 * @param faults the rules that cannot be read
 */
export function rulesSnapshot(
  kinds: readonly RuleKind[],
  stored: (kind: string) => ReadonlyMap<string, StoredRule>,
  faults: readonly RuleFault[] = [],
): StoredRules {
  const all = <Rule extends CommonFields>({ name }: RuleKind<Rule>): Map<string, Rule> => {
    const switchedOn = [...stored(name)].filter(([, { rule }]) => !rule.off)
    return new Map(switchedOn.map(([id, { rule }]) => [id, rule as Rule]))
  }
  return {
    kinds,
    faults: new Map(faults.map(fault => [`${fault.kind}/${fault.id}`, fault])),
    stored: ({ name }) => stored(name),
    all,
    // A reviewer checks a change against all rules of its kind, for example for redirect loops.
    // `introduce` passes these rules to a new reviewer.
    *reviewerOf(kind) {
      return kind.reviewer && (yield* introduce(kind.reviewer(), all(kind)))
    },
  }
}
