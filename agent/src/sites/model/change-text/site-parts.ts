/** To users a site and its own pools are one object. The history records them as separate rules. */

import { joinedIfShort, verbOf } from '../../../types/change-words.ts'
import type { ChangedObject } from '../../../types/changes.ts'

/** The kinds of objects for which `siteOf` can return a name. */
export const SITE_PART_KINDS: readonly string[] = ['site', 'pool']

/** The name of the site that the object is, or whose own pool it is; null for any other object. */
export function siteOf({ kind, id, before, after }: ChangedObject): string | null {
  if (kind === 'site') return id
  if (kind !== 'pool') return null
  const { site } = { ...before, ...after }
  return typeof site === 'string' ? site : null
}

/**
 * A summary in which a site stands for its own pools, such as `changed site shop.example (pool shop.example_api)`.
 * Null if it would be too long.
 */
export function summaryBySite(all: readonly ChangedObject[]): string | null {
  const sites = new Set(all.filter(({ kind }) => kind === 'site').map(({ id }) => id))
  const phrases = all.flatMap(object => {
    const name = `${object.kind} ${object.id}`
    const owner = object.kind === 'pool' ? siteOf(object) : null
    if (owner === null) return `${verbOf(object)} ${name}`
    if (sites.has(owner)) return []
    // A pool can outlive its site.
    const verb = verbOf(object)
    return verb === 'changed' ? `changed site ${owner} (${name})` : `${verb} ${name}`
  })
  return joinedIfShort(phrases)
}
