/** The settings that each part of a site has in the end. */
import { type Place, pathKey } from './parts.ts'
import type { Site } from './site.ts'

/** With all that it has from the site. */
export interface FullPlace extends Place {
  /** `/` for the site itself */
  readonly path: string
  /** The beginning of a request's path that `strip`, `keepPath` and `directory` leave out. No final slash. */
  readonly base: string
}

/** The site itself, then its paths. */
export function fullPlaces(site: Site): [FullPlace, ...FullPlace[]] {
  const { access, bodySize, timeout, connectTimeout, compress, cache } = site
  const { pool, protocol, serverTls, redirect, status, keepPath, directory, fallback } = site
  const settings = { access, bodySize, timeout, connectTimeout, compress, cache }
  const target = { pool, protocol, serverTls, redirect, status, keepPath, directory, fallback }
  const complete = (own: Place & { readonly path: string }): FullPlace => {
    const hasTarget = (own.pool ?? own.redirect ?? own.directory) !== undefined
    return {
      ...{ ...settings, ...(hasTarget ? {} : target), ...own },
      path: own.exact ? own.path : pathKey(own),
      base: hasTarget || own.strip ? own.path.replace(/\/$/, '') : '',
      headers: merged(site.headers, own.headers),
      requestHeaders: merged(site.requestHeaders, own.requestHeaders),
    }
  }
  return [complete({ path: '/' }), ...(site.paths ?? []).map(complete)]
}

/** The last value of each name wins, in whichever case it is written. */
export function merged(
  ...lists: readonly (Readonly<Record<string, string>> | undefined)[]
): Record<string, string> {
  const pairs = lists.flatMap(list => Object.entries(list ?? {}))
  return Object.fromEntries(new Map(pairs.map(pair => [pair[0].toLowerCase(), pair])).values())
}
