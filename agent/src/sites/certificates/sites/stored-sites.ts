/**
 * Reads what certificates need from the cluster's stored rules (the `RuleBook`): the sites that need certificates, and which
 * gateways serve them. Both include the "staged" sites: those of a running rollout, which only some gateways have applied so far.
 */

import { hasSameItems } from '../../../lib/pure/remember-last.ts'
import { GATEWAY_KIND, GROUP_KIND, type Labels } from '../../../types/rules/groups.ts'
import type { RuleBook } from '../../changes/rule-book.ts'
import type { Site } from '../../model/sites/site.ts'
import type { Placement } from '../edges/audiences.ts'
import type { StoredSites } from './site-certificates.ts'

const KIND = 'site'

export function storedSites(rules: RuleBook): StoredSites {
  const stored = () => rulesOfKind<Site>(rules, KIND)
  let sites = new Map<string, Site>()
  /**
   * The rule objects from which `sites` was built. Comparing them shows whether a site has changed.
   */
  let ruleObjects: readonly unknown[] = []
  let needsFirstUpdate = true

  /** Builds `sites` again if a site has changed, and returns whether one has. */
  const update = (): boolean => {
    const staged = stagedSites(rules)
    const next = [...stored().values(), ...staged.map(([, site]) => site)]
    needsFirstUpdate = false
    if (hasSameItems(next, ruleObjects)) return false

    ruleObjects = next
    sites = new Map(stored())
    for (const [id, site] of staged)
      if (site && !site.off) sites.set(id, withStaged(sites.get(id), site))
    return true
  }

  const currentSites = (): ReadonlyMap<string, Site> => {
    if (needsFirstUpdate) update()
    return sites
  }

  return {
    now: currentSites,
    // `rules.current()` waits until the rule book has read all entries that this node has applied.
    read: () => rules.current().then(currentSites),
    onChange: listener => rules.onChange(() => update() && listener()),
    // `isFor` says whether this gateway is meant to serve the site.
    isFor(node, id) {
      const site = stored().get(id)
      // While a staged change adds names to the site, `currentSites` has a merged copy of it. The
      // result is then false for every gateway, so the certificate order waits until all gateways
      // have the new names.
      return (
        site !== undefined && site === currentSites().get(id) && rules.groups.isIn(node, site.group)
      )
    },
  }
}

/**
 * Merges a staged site into the stored one. Only the staged site's additional names are used. Names
 * that it removes stay, because some gateways still serve them. All other differences take effect
 * when the rollout is committed.
 */
function withStaged(stored: Site | undefined, staged: Site): Site {
  if (stored === undefined || stored.tls === 'off') return staged
  const { aliases = [] } = stored
  const added = (staged.aliases ?? []).filter(name => !aliases.includes(name))
  return added.length === 0 ? stored : { ...stored, aliases: [...aliases, ...added] }
}

// Reads the "placement" from the stored rules: the group of each site, the label selector of each
// group, and the labels of each gateway. From these, `audiences.ts` decides which edge gets which
// certificate.

/**
 * Returns a function that reads the placement, including everything that this node has applied. It
 * returns the same object until one of these rules changes.
 */
export function createPlacementReader(rules: RuleBook): () => Promise<Placement> {
  let last: { readonly sources: readonly unknown[]; readonly placement: Placement } | null = null
  return async () => {
    // This waits until the rule book has read all entries that this node has applied.
    await rules.current()

    // The sites of a running rollout count too, unless the rollout removes them or switches them
    // off.
    const staged = stagedSites(rules).flatMap(([id, site]) =>
      site && !site.off ? [[id, site] as const] : [],
    )
    const sites = [...rulesOfKind<Site>(rules, KIND), ...staged]
    const groups = [...rulesOfKind<{ select: Labels }>(rules, GROUP_KIND)]
    const gateways = [...rulesOfKind<{ labels: Labels }>(rules, GATEWAY_KIND)]

    // `sources` are the rule objects from which the placement is built.
    const sources = [...sites, ...groups, ...gateways].map(([, rule]) => rule)
    // A rule is a new object after each change, so comparing identities detects any change.
    if (last && hasSameItems(last.sources, sources)) return last.placement

    const placement: Placement = {
      sites,
      groups: new Map(groups.map(([name, { select }]) => [name, select])),
      labels: new Map(gateways.map(([name, { labels }]) => [name, labels])),
    }
    last = { sources, placement }
    return placement
  }
}

function rulesOfKind<Rule>(rules: RuleBook, name: string): ReadonlyMap<string, Rule> {
  const kind = rules.kinds.find(candidate => candidate.name === name)
  return kind ? (rules.all(kind) as ReadonlyMap<string, Rule>) : new Map()
}

/** A site is null if the rollout removes it. */
function stagedSites({ staged }: RuleBook): (readonly [id: string, site: Site | null])[] {
  return staged.idsOf(KIND).map(id => [id, staged.writes.get(`${KIND}/${id}`) as Site | null])
}
