/** A change may hold rules of several groups. A gateway tries only its own, so each group needs one in the first stage. Pure. */

import type { StagedWrite } from '../../changes/staging/staged.ts'
import type { Work } from '../../lib/work.ts'
import { GATEWAY_KIND, GROUP_KIND, type Labels, selects } from '../../model/rules/groups.ts'

type Write = Pick<StagedWrite<unknown>, 'writes' | 'before'>
type Membership = { readonly labels?: Labels; readonly select?: Labels } | null
type Lookup = (name: string) => unknown

/** The gateways on which one part of a change has an effect. */
export type Audience = readonly string[]

/** Returns the audiences of a change, except those that are empty or have all gateways. */
export function* audiencesOf({ writes, before }: Write, members: Audience): Work<Audience[]> {
  const after: Lookup = name => (writes.has(name) ? writes.get(name) : before(name))
  const found = new Map<string, Audience>()
  const add = (key: string, belongs: (node: string) => boolean): void => {
    if (!found.has(key)) found.set(key, members.filter(belongs))
  }
  for (const [name, rule] of writes) {
    const old = before(name)
    const ownGroup = name.startsWith(`${GROUP_KIND}/`) ? name.slice(GROUP_KIND.length + 1) : null
    const [from, to] = [old, rule].map(each => ownGroup ?? each?.group)
    // A rule that moves to another group, or a group with a new selector, has two audiences: the
    // gateways that gain it and those that lose it.
    const moves = old !== null && rule !== null && (ownGroup !== null || from !== to)
    const had = (node: string): boolean => isIn(before, node, from)
    const has = (node: string): boolean => isIn(after, node, to)
    if (moves) {
      add(`${from} to ${to}: comes`, node => has(node) && !had(node))
      add(`${from} to ${to}: goes`, node => had(node) && !has(node))
    } else if (ownGroup === null) add(rule ? `in ${to}` : `was in ${from}`, rule ? has : had)
    yield 1
  }
  return [...found.values()].filter(({ length }) => length > 0 && length < members.length)
}

/**
 * Chooses one gateway for the first stage, or as many as it takes to cover every audience.
 * @param serving the candidates, the best first
 * @param first the gateway that the author has chosen; the result is empty unless it is in
 * `serving`
 */
export function firstStage(
  serving: readonly string[],
  audiences: readonly Audience[],
  first: string | undefined,
): string[] {
  if (first !== undefined && !serving.includes(first)) return []
  const chosen = first === undefined ? [] : [first]
  for (const audience of [...audiences.toSorted((a, b) => a.length - b.length), serving]) {
    const own = new Set(audience)
    const best = serving.find(node => own.has(node))
    if (best !== undefined && !chosen.some(node => own.has(node))) chosen.push(best)
  }
  return chosen
}

function isIn(ruleOf: Lookup, node: string, group: string | undefined): boolean {
  if (group === undefined) return true
  const select = (ruleOf(`${GROUP_KIND}/${group}`) as Membership)?.select
  const labels = (ruleOf(`${GATEWAY_KIND}/${node}`) as Membership)?.labels
  return select !== undefined && selects(select, labels ?? {})
}
