/** The sites that need certificates: the stored ones of all groups, and those of the staged change. */

import type { RuleBook } from '../../../changes/rule-book.ts'
import type { Site } from '../../../model/sites/site.ts'
import type { StoredSites } from './site-certificates.ts'

const KIND = 'site'

export function storedSites(rules: RuleBook): StoredSites {
  const kind = rules.kinds.find(({ name }) => name === KIND)
  const stored = (): ReadonlyMap<string, Site> => (kind ? rules.all(kind) : new Map())
  let sites = new Map<string, Site>()
  /** The rules behind `sites`, kept to detect a change that this gateway does not apply. */
  let sources: readonly unknown[] = []
  let isStale = true
  const update = (): boolean => {
    const staged = rules.staged
      .idsOf(KIND)
      .map(id => [id, rules.staged.writes.get(`${KIND}/${id}`) as Site | null] as const)
    const next = [...stored().values(), ...staged.map(([, site]) => site)]
    isStale = false
    if (next.length === sources.length && next.every((site, at) => site === sources[at]))
      return false
    sources = next
    sites = new Map(stored())
    for (const [id, site] of staged)
      if (site && !site.off) sites.set(id, withStaged(sites.get(id), site))
    return true
  }
  const now = (): ReadonlyMap<string, Site> => {
    if (isStale) update()
    return sites
  }
  return {
    now,
    read: () => rules.current().then(now),
    onChange: listener => rules.onChange(() => update() && listener()),
    isFor(node, id) {
      const site = stored().get(id)
      return site !== undefined && site === now().get(id) && rules.groups.isIn(node, site.group)
    },
  }
}

/**
 * Merges a staged site into the stored one. A staged change only adds names, since other gateways
 * still serve the stored ones. All else follows at its commit.
 */
function withStaged(stored: Site | undefined, staged: Site): Site {
  if (stored === undefined || stored.tls === 'off') return staged
  const { aliases = [] } = stored
  const added = (staged.aliases ?? []).filter(name => !aliases.includes(name))
  return added.length === 0 ? stored : { ...stored, aliases: [...aliases, ...added] }
}
