/** To users a site and its own pools are one object. The history records them as separate rules. */
import type { ChangedObject } from '../../../shared/model/history/api-types.ts'

/** The kinds of objects for which `siteOf` can return a name. */
export const SITE_PART_KINDS: readonly string[] = ['site', 'pool']

/** The name of the site that the object is, or whose own pool it is; null for any other object. */
export function siteOf({ kind, id, before, after }: ChangedObject): string | null {
  if (kind === 'site') return id
  if (kind !== 'pool') return null
  const { site } = { ...before, ...after }
  return typeof site === 'string' ? site : null
}
