/**
 * Reads the "placement" from the stored rules: the group of each site, the label selector of each
 * group, and the labels of each gateway. From these, `audiences.ts` decides which edge (a gateway
 * that is not a Raft member) gets which certificate.
 */

import { GATEWAY_KIND, GROUP_KIND, type Labels } from '../../../types/rules/groups.ts'
import type { RuleBook } from '../../changes/rule-book.ts'
import type { Site } from '../../model/sites/site.ts'
import type { Placement } from './audiences.ts'

const SITE_KIND = 'site'

/**
 * Returns a function that reads the placement, including everything that this node has applied. It
 * returns the same object until one of these rules changes.
 */
export function createPlacementReader(rules: RuleBook): () => Promise<Placement> {
  const rulesOfKind = <Rule>(name: string): [string, Rule][] => {
    const kind = rules.kinds.find(candidate => candidate.name === name)
    return kind ? ([...rules.all(kind)] as [string, Rule][]) : []
  }

  let last: { readonly sources: readonly unknown[]; readonly placement: Placement } | null = null
  return async () => {
    // This waits until the rule book has read all entries that this node has applied.
    await rules.current()

    // The sites of a running rollout count too, unless the rollout removes them or switches them
    // off.
    const staged = rules.staged.idsOf(SITE_KIND).flatMap(id => {
      const site = rules.staged.writes.get(`${SITE_KIND}/${id}`) as Site | null
      return site && !site.off ? [[id, site] as const] : []
    })
    const sites = [...rulesOfKind<Site>(SITE_KIND), ...staged]
    const groups = rulesOfKind<{ select: Labels }>(GROUP_KIND)
    const gateways = rulesOfKind<{ labels: Labels }>(GATEWAY_KIND)

    // `sources` are the rule objects from which the placement is built.
    const sources = [...sites, ...groups, ...gateways].map(([, rule]) => rule)
    // A rule is a new object after each change, so comparing identities detects any change.
    if (
      last?.sources.length === sources.length &&
      last.sources.every((rule, index) => rule === sources[index])
    )
      return last.placement

    const placement: Placement = {
      sites,
      groups: new Map(groups.map(([name, { select }]) => [name, select])),
      labels: new Map(gateways.map(([name, { labels }]) => [name, labels])),
    }
    last = { sources, placement }
    return placement
  }
}
