/** Wraps listed rules in the interface that a plan needs. */
import type { CommonFields, RuleFault } from '../../model/rules/api-types.ts'
import { introduce, type RuleKind } from '../../model/rules/kind.ts'
import type { StoredRule } from '../active/rule-set.ts'
import type { StoredRules } from './change-plan.ts'

/**
 * @param stored returns the rules of a kind by id
 * @param faults the rules that cannot be read
 */
export function snapshotOf(
  kinds: readonly RuleKind[],
  stored: (kind: string) => ReadonlyMap<string, StoredRule>,
  faults: readonly RuleFault[] = [],
): StoredRules {
  const all = <Rule extends CommonFields>({ name }: RuleKind<Rule>): Map<string, Rule> =>
    new Map([...stored(name)].flatMap(([id, { rule }]) => (rule.off ? [] : [[id, rule as Rule]])))
  return {
    kinds,
    faults: new Map(faults.map(fault => [`${fault.kind}/${fault.id}`, fault])),
    stored: ({ name }) => stored(name),
    all,
    *reviewerOf(kind) {
      return kind.reviewer && (yield* introduce(kind.reviewer(), all(kind)))
    },
  }
}
