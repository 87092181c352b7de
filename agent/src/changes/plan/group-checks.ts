/**
 * Checks changes against the groups, on the leader. A gateway that applies a rule must also get the
 * rules that it requires.
 */
import type { CommonFields } from '../../model/rules/api-types.ts'
import type { RuleKind, RuleView } from '../../model/rules/kind.ts'
import { GROUP } from '../active/group-kinds.ts'
import { kindNamed } from './validation.ts'

/**
 * Returns why a change conflicts with the groups, or null if it does not.
 * @param rule null if the rule is removed or switched off
 */
export function groupConflict(
  kinds: readonly RuleKind[],
  [kind, id, rule]: readonly [RuleKind, string, CommonFields | null],
  after: RuleView,
): string | null {
  if (rule === null) return kind.name === GROUP.name ? userOfGroup(kinds, id, after) : null
  const { group } = rule
  if (group !== undefined && !after.all(GROUP).has(group))
    return `there is no group ${group}; see "raft-nginx group list"`
  for (const [of, other] of kind.requires?.(rule) ?? []) {
    const limit = after.all(kindNamed(kinds, of)).get(other)?.group
    if (limit !== undefined && limit !== group)
      return `the ${of} ${other} is limited to the group ${limit}; limit the ${kind.name} to that group too`
  }
  const user = group && widerUsers(kinds, after).get(`${kind.name}/${id}`)
  return user
    ? `the ${user} uses it outside the group ${group}; first change the ${user}, or limit it to that group`
    : null
}

function userOfGroup(kinds: readonly RuleKind[], group: string, after: RuleView): string | null {
  for (const kind of kinds) {
    for (const [id, rule] of after.all(kind))
      if (rule.group === group)
        return `the ${kind.name} ${id} is limited to this group; first change or remove that ${kind.name}`
  }
  return null
}

/** Caches `widerUsers` per plan, because a plan calls it for each of its rules. */
const known = new WeakMap<RuleView, ReadonlyMap<string, string>>()

/** Maps the `kind/id` of a required rule to a rule that requires it and has a different group. */
function widerUsers(kinds: readonly RuleKind[], after: RuleView): ReadonlyMap<string, string> {
  const cached = known.get(after)
  if (cached) return cached
  const users = new Map<string, string>()
  for (const kind of kinds.filter(({ requires }) => requires)) {
    for (const [id, rule] of after.all(kind)) {
      const others = (kind.requires?.(rule) ?? []).filter(
        ([of, other]) => after.all(kindNamed(kinds, of)).get(other)?.group !== rule.group,
      )
      for (const [of, other] of others) users.set(`${of}/${other}`, `${kind.name} ${id}`)
    }
  }
  known.set(after, users)
  return users
}
