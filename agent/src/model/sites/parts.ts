/** What is read off a site in many places. Imports types only, so that the page can use it. */
import type { Site, SiteSpec } from './site.ts'

export type SitePath = NonNullable<Site['paths']>[number]
export type SpecPath = NonNullable<SiteSpec['paths']>[number]
/** The fields that the site itself and each of its paths have. */
export type SiteLocation = Omit<SitePath, 'path'> & { readonly path?: string }
export type SpecLocation = Omit<SpecPath, 'path'> & { readonly path?: string }

export function namesOf(name: string, { aliases = [] }: Pick<Site, 'aliases'>): string[] {
  return [name, ...aliases]
}

/** The site itself, then its paths. Each has the beginning of its fields' names: `` or `paths.0.` */
export function locationsOf(site: SiteSpec): (readonly [prefix: string, location: SpecLocation])[] {
  return [['', site], ...(site.paths ?? []).map((path, at) => [`paths.${at}.`, path] as const)]
}

export function poolsOf(site: Site): string[] {
  return [...new Set(locationsOf(site).flatMap(([, { pool }]) => pool ?? []))]
}

/** What a server that is given as a URL says of its protocol. */
export function schemeOf(server: string): SpecLocation['protocol'] {
  return /^(https?|grpcs?):\/\//i.exec(server)?.[1]?.toLowerCase() as SpecLocation['protocol']
}

/** The one that is named, or else that of the servers' URLs. */
export function protocolOf({
  protocol,
  to = [],
  backup = [],
}: SpecLocation): SpecLocation['protocol'] {
  return protocol ?? [...to, ...backup].map(schemeOf).find(Boolean)
}

/** As the command line names a path: `/api`, or `=/api` if it is exact. Empty for the site itself. */
export function pathKey({ path = '', exact }: Pick<SiteLocation, 'path' | 'exact'>): string {
  return exact ? `=${path}` : path.replace(/(.)\/$/, '$1')
}

/** The exact path, else the longest that covers this one, else the site itself. @param path decoded */
export function locationFor(site: SiteSpec, path: string): SpecLocation {
  const covering = (site.paths ?? []).filter(each =>
    each.exact ? each.path === path : `${path}/`.startsWith(`${pathKey(each)}/`),
  )
  return covering.sort((a, b) => pathKey(b).length - pathKey(a).length)[0] ?? site
}

/** The other paths that cover this one, the longest last. */
export function pathsAround<T extends Pick<SiteLocation, 'path' | 'exact'>>(
  paths: readonly T[],
  own: Pick<SiteLocation, 'path' | 'exact'>,
): T[] {
  return paths
    .filter(each => each !== own && !each.exact && `${own.path}/`.startsWith(`${pathKey(each)}/`))
    .sort((a, b) => pathKey(a).length - pathKey(b).length)
}
