/**
 * Checks a planned change against the groups of gateways, for change-plan.ts. A rule can be limited
 * to a group. That group must exist, and cannot be removed while a rule is limited to it. A gateway
 * that applies a rule must also get the rules that it requires: a site for all gateways cannot use
 * a pool that only one group has.
 */
import type { CommonFields } from '../../model/rules/api-types.ts'
import type { RuleKind, RuleView } from '../../model/rules/kind.ts'
import { GROUP } from '../active/group-kinds.ts'
import { kindNamed } from './validation.ts'

/**
 * Returns why a change conflicts with the groups, or null if it does not.
 * @param rule null if the rule is removed or switched off
 * @param after the rules that will be active after the change
 */
export function groupConflict(
  kinds: readonly RuleKind[],
  [kind, id, rule]: readonly [RuleKind, string, CommonFields | null],
  after: RuleView,
): string | null {
  if (rule === null) return kind.name === GROUP.name ? groupInUseError(kinds, id, after) : null

  const { group } = rule
  if (group !== undefined && !after.all(GROUP).has(group))
    return `there is no group ${group}; see "raft-nginx group list"`

  // Each rule that this rule requires must be for all gateways or for the same group.
  for (const [requiredKind, requiredId] of kind.requires?.(rule) ?? []) {
    const requiredGroup = after.all(kindNamed(kinds, requiredKind)).get(requiredId)?.group
    if (requiredGroup !== undefined && requiredGroup !== group)
      return `the ${requiredKind} ${requiredId} is limited to the group ${requiredGroup}; limit the ${kind.name} to that group too`
  }

  // If this rule is limited to a group, each rule that requires it must have the same group.
  const dependent = group && dependentsInOtherGroups(kinds, after).get(`${kind.name}/${id}`)
  return dependent
    ? `the ${dependent} uses it outside the group ${group}; first change the ${dependent}, or limit it to that group`
    : null
}

function groupInUseError(
  kinds: readonly RuleKind[],
  group: string,
  after: RuleView,
): string | null {
  for (const kind of kinds) {
    for (const [id, rule] of after.all(kind))
      if (rule.group === group)
        return `the ${kind.name} ${id} is limited to this group; first change or remove that ${kind.name}`
  }
  return null
}

/** Caches `dependentsInOtherGroups` per plan, because a plan calls it for each of its rules. */
const dependentsCache = new WeakMap<RuleView, ReadonlyMap<string, string>>()

/**
 * Finds the rules that are required by a rule of a different group. The result maps the `kind/id`
 * of each required rule to the name of one such dependent rule.
 */
function dependentsInOtherGroups(
  kinds: readonly RuleKind[],
  after: RuleView,
): ReadonlyMap<string, string> {
  const cached = dependentsCache.get(after)
  if (cached) return cached
  const dependents = new Map<string, string>()
  for (const kind of kinds.filter(({ requires }) => requires)) {
    for (const [id, rule] of after.all(kind)) {
      const others = (kind.requires?.(rule) ?? []).filter(
        ([requiredKind, requiredId]) =>
          after.all(kindNamed(kinds, requiredKind)).get(requiredId)?.group !== rule.group,
      )
      for (const [requiredKind, requiredId] of others)
        dependents.set(`${requiredKind}/${requiredId}`, `${kind.name} ${id}`)
    }
  }
  dependentsCache.set(after, dependents)
  return dependents
}
