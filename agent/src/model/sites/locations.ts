/** The settings that each part of a site has in the end. */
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

/** The site itself, then its paths. */
export function resolveLocations(site: Site): [ResolvedLocation, ...ResolvedLocation[]] {
  const { pool, protocol, serverTls, redirect, status, keepPath, directory, fallback } = site
  const target = { pool, protocol, serverTls, redirect, status, keepPath, directory, fallback }
  // A path that serves scripts must not reveal a fallback that the site hides.
  const inheritedTarget = { ...target, fallback: fallbackOf(site) }
  const complete = (own: SiteLocation & { readonly path: string }): ResolvedLocation => {
    const hasTarget = (own.pool ?? own.redirect ?? own.directory) !== undefined
    const levels = [site, ...pathsAround(site.paths ?? [], own), own]
    const nearest = <Field extends keyof SiteLocation & keyof Site>(field: Field) =>
      levels.findLast(level => level[field] !== undefined)?.[field]
    const settings = {
      access: nearest('access'),
      bodySize: nearest('bodySize'),
      cache: nearest('cache'),
      timeout: nearest('timeout'),
      connectTimeout: nearest('connectTimeout'),
      compress: nearest('compress'),
      cacheShared: nearest('cacheShared'),
      serveScripts: nearest('serveScripts'),
    }
    return {
      ...settings,
      ...(hasTarget ? {} : inheritedTarget),
      ...own,
      path: own.exact ? own.path : pathKey(own),
      base: hasTarget || own.strip ? own.path.replace(/\/$/, '') : '',
      credentialHeaders: levels.flatMap(({ credentialHeaders = [] }) => credentialHeaders),
      headers: merged(...levels.map(({ headers }) => headers)),
      requestHeaders: merged(...levels.map(({ requestHeaders }) => requestHeaders)),
    }
  }
  return [complete({ ...target, path: '/' }), ...(site.paths ?? []).map(complete)]
}

/** The last value of each name wins, in whichever case it is written. */
export function merged(
  ...lists: readonly (Readonly<Record<string, string>> | undefined)[]
): Record<string, string> {
  const pairs = lists.flatMap(list => Object.entries(list ?? {}))
  return Object.fromEntries(new Map(pairs.map(pair => [pair[0].toLowerCase(), pair])).values())
}
