/** Compares two versions of a site, to tell how a change affects the requests for one path. */
import { parsedOrNull } from '../../lib/parsed-or-null.ts'
import { locationFor, type ResolvedLocation, resolveLocations } from './locations.ts'
import { targetsOf } from './options/table.ts'
import { pathKey, type SitePath } from './parts.ts'
import type { Site } from './site.ts'

export interface PathChange {
  readonly before: ResolvedLocation
  readonly after: ResolvedLocation
  /** The entry of `paths` that had its target is gone, or the site's own target is. */
  readonly losesTarget: boolean
}

/** The result takes a path as visitors send it. */
export function pathChangesOf(before: Site, after: Site): (path: string) => PathChange {
  const old = resolveLocations(before)
  const now = resolveLocations(after)
  const removed = new Set(removedTargets(before, after))
  return path => {
    const decoded = Buffer.from(parsedOrNull(() => decodeURIComponent(path)) ?? path)
    const change = { before: locationFor(old, decoded), after: locationFor(now, decoded) }
    const { owner } = change.before
    const isRemoved = owner !== undefined && removed.has(owner)
    const losesTarget = isRemoved || (hasTarget(change.before) && !hasTarget(change.after))
    return { ...change, losesTarget }
  }
}

/** The entries of `paths` that have had a target of their own, and have none now. */
export function removedTargets(before: Site, after: Site): SitePath[] {
  const kept = new Set(after.paths?.filter(hasTarget).map(pathKey))
  return (before.paths ?? []).filter(entry => hasTarget(entry) && !kept.has(pathKey(entry)))
}

export function hasTarget(location: Site | SitePath | ResolvedLocation): boolean {
  return targetsOf({ ...location }).length > 0
}
