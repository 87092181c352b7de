/** Compares two versions of a site, to tell how a change affects the requests for one path. */
import { parsedOrNull } from '../../../lib/pure/parsed-or-null.ts'
import { locationFor, type ResolvedLocation, resolveLocations } from './locations.ts'
import { targetsOf } from './options/table.ts'
import { namesOf, pathKey, type SitePath } from './parts.ts'
import type { Site } from './site.ts'

export interface PathChange {
  readonly before: ResolvedLocation
  readonly after: ResolvedLocation
}

/** The returned function takes a path as visitors send it. */
export function pathChangesOf(before: Site, after: Site): (path: string) => PathChange {
  const old = resolveLocations(before)
  const now = resolveLocations(after)
  return path => {
    const decoded = Buffer.from(parsedOrNull(() => decodeURIComponent(path)) ?? path)
    return { before: locationFor(old, decoded), after: locationFor(now, decoded) }
  }
}

/** Whether the path has no target any more, or the entry of `paths` that gave it its target has none in the new site. */
export function losesTarget({ before, after }: PathChange, site: Site): boolean {
  if (hasTarget(before) && !hasTarget(after)) return true
  const { owner } = before
  if (owner === undefined || !hasTarget(owner)) return false
  return !site.paths?.some(entry => hasTarget(entry) && pathKey(entry) === pathKey(owner))
}

export function hasTarget(entry: SitePath | ResolvedLocation): boolean {
  return targetsOf({ ...entry }).length > 0
}

/** Whether new names may have displaced old ones, the usual mistake in adding an alias. Otherwise a name is removed on purpose. */
export function replacesNames(id: string, before: Site, after: Site | null): boolean {
  const old = namesOf(id, before)
  return after !== null && !after.off && namesOf(id, after).some(name => !old.includes(name))
}
