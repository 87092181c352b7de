/**
 * Gives `site-certificates.ts` the sites that need certificates. It reads them from the cluster's
 * stored rules (the `RuleBook`). The result has the stored sites of all gateway groups, and also
 * the "staged" sites: those of a running rollout, which only some gateways have applied so far.
 */

import type { RuleBook } from '../../changes/rule-book.ts'
import type { Site } from '../../model/sites/site.ts'
import type { StoredSites } from './site-certificates.ts'

const KIND = 'site'

export function storedSites(rules: RuleBook): StoredSites {
  const kind = rules.kinds.find(({ name }) => name === KIND)
  const stored = (): ReadonlyMap<string, Site> => (kind ? rules.all(kind) : new Map())
  let sites = new Map<string, Site>()
  /**
   * The rule objects from which `sites` was built. Comparing them shows whether a site has changed.
   */
  let ruleObjects: readonly unknown[] = []
  let needsFirstUpdate = true

  /** Builds `sites` again if a site has changed, and returns whether one has. */
  const update = (): boolean => {
    // A staged site is null if the rollout removes it.
    const staged = rules.staged
      .idsOf(KIND)
      .map(id => [id, rules.staged.writes.get(`${KIND}/${id}`) as Site | null] as const)
    const next = [...stored().values(), ...staged.map(([, site]) => site)]
    needsFirstUpdate = false
    if (
      next.length === ruleObjects.length &&
      next.every((site, index) => site === ruleObjects[index])
    )
      return false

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
