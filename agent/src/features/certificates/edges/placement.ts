/** Reads sites, groups and labels from the rules. */

import type { RuleBook } from '../../../changes/rule-book.ts'
import { GATEWAY_KIND, GROUP_KIND, type Labels } from '../../../model/rules/groups.ts'
import type { Site } from '../../../model/sites/site.ts'
import type { Placement } from './audiences.ts'

const SITE_KIND = 'site'

/**
 * Returns a function that reads the placement, including everything that this node has applied. It
 * returns the same object until one of these rules changes.
 */
export function placementIn(rules: RuleBook): () => Promise<Placement> {
  const all = <Rule>(name: string): [string, Rule][] => {
    const kind = rules.kinds.find(each => each.name === name)
    return kind ? ([...rules.all(kind)] as [string, Rule][]) : []
  }
  let last: { readonly sources: readonly unknown[]; readonly placement: Placement } | null = null
  return async () => {
    await rules.current()
    const staged = rules.staged.idsOf(SITE_KIND).flatMap(id => {
      const site = rules.staged.writes.get(`${SITE_KIND}/${id}`) as Site | null
      return site && !site.off ? [[id, site] as const] : []
    })
    const sites = [...all<Site>(SITE_KIND), ...staged]
    const groups = all<{ select: Labels }>(GROUP_KIND)
    const gateways = all<{ labels: Labels }>(GATEWAY_KIND)
    const sources = [...sites, ...groups, ...gateways].map(([, rule]) => rule)
    if (
      last?.sources.length === sources.length &&
      last.sources.every((it, at) => it === sources[at])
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
