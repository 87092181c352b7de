/** The settings that each part of a site has in the end. */
import type { Fields } from './options/option.ts'
import { OPTIONS, targetsOf } from './options/table.ts'
import { pathKey, pathsAround, type SiteLocation } from './parts.ts'
import { fallbackOf } from './scripts.ts'
import type { Site } from './site.ts'

/** With all that it has from the site, and from the paths around it. */
export interface ResolvedLocation extends SiteLocation {
  /** `/` for the site itself */
  readonly path: string
  /** The beginning of a request's path that `strip`, `keepPath` and `directory` leave out. No final slash. */
  readonly base: string
}

const INHERITED = [...OPTIONS].filter(([, { scope }]) => scope === 'inherited')
const OF_TARGET = [...OPTIONS].filter(([, { scope, isStored }]) => scope === 'target' && isStored)

/** The site itself, then its paths. */
export function resolveLocations(site: Site): [ResolvedLocation, ...ResolvedLocation[]] {
  const target = targetFieldsOf(site)
  // A path that serves scripts must not reveal a fallback that the site hides.
  const inheritedTarget = { ...target, fallback: fallbackOf(site) }
  const resolve = (own: SiteLocation & { readonly path: string }): ResolvedLocation => {
    const hasTarget = targetsOf(own).length > 0
    return {
      ...(hasTarget ? {} : inheritedTarget),
      ...own,
      ...inheritedFrom([site, ...pathsAround(site.paths ?? [], own), own]),
      path: own.exact ? own.path : pathKey(own),
      base: hasTarget || own.strip ? own.path.replace(/\/$/, '') : '',
    }
  }
  return [resolve({ ...target, path: '/' }), ...(site.paths ?? []).map(resolve)]
}

function targetFieldsOf(site: Fields): SiteLocation {
  return Object.fromEntries(OF_TARGET.map(([name]) => [name, site[name]]))
}

/** @param levels the outermost first */
function inheritedFrom(levels: readonly Fields[]): SiteLocation {
  return Object.fromEntries(
    INHERITED.map(([name, option]) => {
      const values = levels.map(level => level[name]).filter(value => value !== undefined)
      return [name, option.merge ? option.merge(values as Fields[]) : values.at(-1)]
    }),
  )
}
