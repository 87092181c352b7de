/**
 * Chooses the gateways for the first stage of a rollout, for driver.ts.
 *
 * A rule can be limited to a group of gateways, and only those gateways can test it. The gateways
 * that one part of a change affects are an "audience". The first stage needs a gateway from every
 * audience: a change of one rule for the group `eu` and one for `us` starts on two gateways.
 */

import { forEachInTurns } from '../../lib/os/turns.ts'
import { GATEWAY_KIND, GROUP_KIND, type Labels, selects } from '../../types/rules/groups.ts'
import type { StagedWrite } from '../changes/staging/staged.ts'

/**
 * `writes` has the new rules by `kind/id`, with null for a deletion. `before` returns a stored
 * rule.
 */
type Write = Pick<StagedWrite<unknown>, 'writes' | 'before'>
/**
 * A rule of the kind `gateway` has `labels`, and a rule of the kind `group` has `select`, which
 * chooses gateways by their labels.
 */
type GatewayOrGroupRule = { readonly labels?: Labels; readonly select?: Labels } | null
type RuleLookup = (name: string) => unknown

/** The gateways on which one part of a change has an effect. */
export type Audience = readonly string[]

/** Returns the audiences of a change, except those that are empty or have all gateways. */
export async function audiencesOf(
  { writes, before }: Write,
  gateways: Audience,
): Promise<Audience[]> {
  const after: RuleLookup = name => (writes.has(name) ? writes.get(name) : before(name))
  // Many rules have the same audience. A key describes an audience, so that the audience is
  // computed only once.
  const audiences = new Map<string, Audience>()
  const addAudience = (key: string, belongs: (node: string) => boolean): void => {
    if (!audiences.has(key)) audiences.set(key, gateways.filter(belongs))
  }

  await forEachInTurns(writes, ([name, rule]) => {
    const oldRule = before(name)
    // If the rule is the definition of a group, `definedGroup` is the name of that group.
    const definedGroup = name.startsWith(`${GROUP_KIND}/`)
      ? name.slice(GROUP_KIND.length + 1)
      : null
    const [oldGroup, newGroup] = [oldRule, rule].map(version => definedGroup ?? version?.group)
    const changesAudience =
      oldRule !== null && rule !== null && (definedGroup !== null || oldGroup !== newGroup)

    // A rule that moves to another group, or a group with a new selector, has two audiences: the
    // gateways that the rule or group now covers, and the gateways that it no longer covers.
    const hadRule = (node: string): boolean => isInGroup(before, node, oldGroup)
    const hasRule = (node: string): boolean => isInGroup(after, node, newGroup)
    if (changesAudience) {
      addAudience(`${oldGroup} to ${newGroup}: comes`, node => hasRule(node) && !hadRule(node))
      addAudience(`${oldGroup} to ${newGroup}: goes`, node => hadRule(node) && !hasRule(node))
    } else if (definedGroup === null)
      addAudience(rule ? `in ${newGroup}` : `was in ${oldGroup}`, rule ? hasRule : hadRule)
  })

  return [...audiences.values()].filter(({ length }) => length > 0 && length < gateways.length)
}

/**
 * Chooses one gateway for the first stage, or as many gateways as are needed to cover every
 * audience.
 * @param candidates the gateways that can take part, the best first
 * @param first the gateway that `--stage-first` names. If that gateway is not in `candidates`, the
 * result is empty.
 */
export function chooseFirstStageGateways(
  candidates: readonly string[],
  audiences: readonly Audience[],
  first: string | undefined,
): string[] {
  if (first !== undefined && !candidates.includes(first)) return []

  const chosen = first === undefined ? [] : [first]
  // The smallest audiences are handled first, because a gateway chosen for a small audience may
  // also belong to a larger one. The last entry, `candidates`, ensures that at least one gateway is
  // chosen.
  for (const audience of [...audiences.toSorted((a, b) => a.length - b.length), candidates]) {
    const inAudience = new Set(audience)
    const best = candidates.find(node => inAudience.has(node))
    if (best !== undefined && !chosen.some(node => inAudience.has(node))) chosen.push(best)
  }
  return chosen
}

/** Whether a gateway is in a group. A rule without a group applies to all gateways. */
function isInGroup(ruleOf: RuleLookup, node: string, group: string | undefined): boolean {
  if (group === undefined) return true
  const select = (ruleOf(`${GROUP_KIND}/${group}`) as GatewayOrGroupRule)?.select
  const labels = (ruleOf(`${GATEWAY_KIND}/${node}`) as GatewayOrGroupRule)?.labels
  return select !== undefined && selects(select, labels ?? {})
}
