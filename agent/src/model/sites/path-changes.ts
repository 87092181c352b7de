/** Compares two versions of a site, to tell how a change affects the requests for one path. */
import { parsedOrNull } from '../../lib/parsed-or-null.ts'
import { locationFor, type ResolvedLocation, resolveLocations } from './locations.ts'
import { targetsOf } from './options/table.ts'
import { pathKey, type SitePath } from './parts.ts'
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

/** Whether the entry of `paths` that gave a location its target has no target in the new version of the site. */
export function losesTarget({ owner }: ResolvedLocation, after: Site): boolean {
  if (owner === undefined || !hasTarget(owner)) return false
  return !after.paths?.some(entry => hasTarget(entry) && pathKey(entry) === pathKey(owner))
}

export function hasTarget(entry: SitePath): boolean {
  return targetsOf({ ...entry }).length > 0
}
