/**
 * Decides which objects of the change history match a search such as `log site shop.example`. A
 * search has an optional kind and an optional id. An object is one thing that a change has touched,
 * such as a site or a ban. A search for a site also matches the site's own pools, which were
 * created for the site and are named after it. It matches the canaries of these pools too, and the
 * backends that have registered themselves in them. A search for a host name also matches the
 * redirects, headers and purges whose pattern has that host.
 */
import type { ChangedObject } from '../../types/changes.ts'
import { SITE_PART_KINDS, siteOf } from '../model/change-text/site-parts.ts'
import { isPoolNameOf } from '../model/sites/pool-names.ts'
import { hostOf } from '../rules/feature.ts'

type ObjectIdentity = Pick<ChangedObject, 'kind' | 'id'>

/**
 * Objects of these kinds belong to a pool. Their ids begin with the pool's name, and their records
 * do not name a site.
 */
const POOL_PART_KINDS: readonly string[] = ['canary', 'registered']
/** The ids of these kinds are patterns of URLs, such as `shop.example/old`. */
const PATTERN_KINDS: readonly string[] = ['redirect', 'header', 'purge']

export class ObjectSearch {
  readonly #kind: string | undefined
  /**
   * The searched id in two spellings: as typed, and in lower case, because host names and addresses
   * are stored in lower case. Null matches any id.
   */
  readonly #ids: readonly string[] | null
  readonly #includesSites: boolean
  readonly #isPart: boolean

  /** @param isPart whether `id` may be any part of an object's id */
  constructor(kind: string | undefined, id: string | undefined, isPart = false) {
    this.#isPart = isPart
    this.#kind = kind
    this.#ids = id === undefined ? null : [id, id.toLowerCase()]
    this.#includesSites = kind === undefined || kind === 'site'
  }

  /** Whether every object of this kind matches. */
  includesAllOf(kind: string): boolean {
    return this.#ids === null && this.#isKind(kind)
  }

  /** Whether some object of this kind may match. */
  mayIncludeKind(kind: string): boolean {
    if (this.#isKind(kind)) return true
    // `SITE_PART_KINDS` are `site` and `pool`.
    return this.#includesSites && (SITE_PART_KINDS.includes(kind) || POOL_PART_KINDS.includes(kind))
  }

  /**
   * Whether an object may match, judged only by its kind and id. With this test, the caller can
   * skip a change without reading its full objects.
   */
  mayInclude(object: ObjectIdentity): boolean {
    if (this.#matchesDirectly(object)) return true
    if (!this.#includesSites) return false
    return (object.kind === 'pool' && this.#ids === null) || this.#belongsToSitePool(object)
  }

  /** Whether an object matches, judged by its full record. */
  includes(object: ChangedObject): boolean {
    if (this.#matchesDirectly(object)) return true
    if (!this.#includesSites) return false
    if (POOL_PART_KINDS.includes(object.kind)) return this.#belongsToSitePool(object)
    // For a site, `siteOf` returns its id. For a site's own pool, it returns the id of that site.
    const site = siteOf(object)
    return site !== null && this.#isId(site)
  }

  #isKind(kind: string): boolean {
    return this.#kind === undefined || this.#kind === kind
  }

  #isId(id: string): boolean {
    return this.#ids?.some(text => (this.#isPart ? id.includes(text) : id === text)) ?? true
  }

  #matchesDirectly({ kind, id }: ObjectIdentity): boolean {
    if (!this.#isKind(kind)) return false
    return this.#isId(id) || (PATTERN_KINDS.includes(kind) && this.#isId(hostOf(id)))
  }

  /** Whether the object is, or belongs to, a pool that is named after the searched site. */
  #belongsToSitePool({ kind, id }: ObjectIdentity): boolean {
    if (kind !== 'pool' && !POOL_PART_KINDS.includes(kind)) return false
    const [pool = id] = id.split(' ')
    return (this.#ids ?? []).some(site =>
      this.#isPart ? pool.includes(site) : isPoolNameOf(site, pool),
    )
  }
}
