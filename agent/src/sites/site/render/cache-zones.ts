/**
 * Computes the name, directory and size of each site's response cache, and renders the line
 * `proxy_cache_path`, `fastcgi_cache_path` or `uwsgi_cache_path`. Each site has a cache of its own,
 * so that one site cannot evict another site's responses. cache.ts renders the directives that use
 * the cache.
 */
import { hash } from 'node:crypto'
import { siteFileName } from '../../compiler/generation-part.ts'
import { type Directive, directive } from '../../compiler/output/directives.ts'
import { verbatim } from '../../compiler/output/values.ts'
import type { Site } from '../../model/sites/site.ts'
import { bytesOfSize, MIB } from '../../model/sites/sizes.ts'
import type { NginxModule } from './protocols.ts'

export interface CacheZone {
  readonly module: NginxModule
  readonly name: string
  readonly directory: string
  readonly bytes: number
}

export interface CachingSite {
  readonly id: string
  readonly site: Site
  /** The nginx modules whose cache the site's locations use. */
  readonly modules: readonly NginxModule[]
}

/** A longer site id is replaced by its hash, because it might not fit into a directory name. */
const NAME_CHARS_MAX = 200
/**
 * The size of the shared memory for a cache's keys: a hundredth of the cache's size, within these
 * bounds. A megabyte holds 8,000 keys, which is enough for responses of 12 kB on average.
 */
const KEYS_ZONE = { partOfSize: 1 / 100, pagesMin: 32, kbMax: 256 * 1_024 } as const

export function zoneNameOf(id: string, module: NginxModule): string {
  return `raft-${cacheBaseName(id, module)}`
}

/**
 * Returns the caches of all sites. The sites without the option `cacheSize` get equal parts of
 * `sharedMb`, the gateway's setting for the total size of their caches. Two nginx modules cannot
 * share a cache. So a site with both HTTP and PHP backends, for example, gets two caches, each with
 * half of the site's size.
 * @param pathPrefix the beginning of each directory's path
 */
export function cacheZonesOf(
  sites: readonly CachingSite[],
  pathPrefix: string,
  sharedMb: number,
): CacheZone[] {
  const sharing = sites.filter(({ site, modules }) => modules.length > 0 && !site.cacheSize)
  return sites.flatMap(({ id, site, modules }) =>
    modules.map(module => ({
      module,
      name: zoneNameOf(id, module),
      directory: `${pathPrefix}-${cacheBaseName(id, module)}`,
      bytes: cacheBytesOf(site, sharedMb / sharing.length) / modules.length,
    })),
  )
}

export function cacheBytesOf({ cacheSize }: Site, defaultMb: number): number {
  return cacheSize === undefined ? defaultMb * MIB : bytesOfSize(cacheSize)
}

/**
 * Returns the cache's directive for the http level.
 * @param pageKb the size of a page of memory on the gateway
 */
export function cachePathDirective(
  { module, name, directory, bytes }: CacheZone,
  pageKb: number,
): Directive {
  const kilobytes = Math.ceil(bytes / 1_024)

  // The size of the keys zone is rounded up to a power of two, so that it seldom changes. Whenever
  // that size changes, nginx must scan all files of the cache again.
  const keysKb = 2 ** Math.ceil(Math.log2(kilobytes * KEYS_ZONE.partOfSize))
  const kbMin = KEYS_ZONE.pagesMin * pageKb
  return directive(
    `${module}_cache_path`,
    verbatim(directory),
    'levels=1:2',
    verbatim(`keys_zone=${name}:${Math.min(KEYS_ZONE.kbMax, Math.max(kbMin, keysKb))}k`),
    verbatim(`max_size=${kilobytes}k`),
    'min_free=256m',
    'inactive=1d',
    'use_temp_path=off',
  )
}

/** Returns a name such as `proxy-shop.example`. */
function cacheBaseName(id: string, module: NginxModule): string {
  return `${module}-${id.length > NAME_CHARS_MAX ? hash('sha256', id) : siteFileName(id)}`
}
