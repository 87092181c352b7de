/**
 * Answers the queries of `log` (`listChanges`) and `diff` (`readDifference`), with only the objects
 * that the caller may see.
 */

import { z } from 'zod'
import { type Entry, LANES } from '../../platform/history/storage.ts'
import { authorText, outlineOf, totalOf } from '../../types/change-words.ts'
import type { Change, ChangedObject, ChangeList, Difference } from '../../types/changes.ts'
import { SITE_PART_KINDS, siteOf, summaryBySite } from '../model/change-text/object-lines.ts'
import { isPoolNameOf } from '../model/sites/pool-names.ts'
import { hostOf } from '../rules/feature.ts'
import { differencePage, type Entries, foldChanges, isChanged } from './fold.ts'
import { type History, isAfter, NotInHistory, nullIfDropped } from './reader.ts'
import type { Visibility } from './visibility.ts'

const CHANGES_MAX = 1_000
const OBJECTS_MAX = 10_000
/**
 * One request examines at most this many changes. The response then has the field `next`, from
 * which the caller can continue.
 */
const SEARCHED_MAX = 5_000
/**
 * The summary of a change to pools should name the sites that own these pools. That requires
 * reading the change's objects, which is done only if the change has at most this many objects.
 */
const SUMMARIZED_MAX = 200

export const wholeNumberParameter = z
  .string()
  .regex(/^\d{1,15}$/, 'must be a whole number')
  .transform(Number)
/** A query parameter that is the number of a change, or a time. */
export const pointParameter = z.union([wholeNumberParameter, z.iso.datetime({ offset: true })], {
  error: 'must be the number of a change, or a time such as 2026-12-24T14:05:00Z',
})
/** A boolean query parameter, which is false by default. */
export const flagParameter = z
  .stringbool({ truthy: ['1', 'true', ''], falsy: ['0', 'false'] })
  .default(false)

export const listQuery = z.object({
  limit: wholeNumberParameter.pipe(z.number().min(1).max(CHANGES_MAX)).default(50),
  before: wholeNumberParameter.optional(),
  since: pointParameter.optional(),
  kind: z.string().optional(),
  id: z.string().optional(),
  author: z.string().optional(),
  automatic: flagParameter,
})

export const diffQuery = z
  .object({
    change: wholeNumberParameter.optional(),
    since: pointParameter.optional(),
    automatic: flagParameter,
    offset: wholeNumberParameter.default(0),
    limit: wholeNumberParameter.pipe(z.number().max(OBJECTS_MAX)).default(1_000),
  })
  .refine(({ change, since }) => (change === undefined) !== (since === undefined), {
    path: ['change'],
    error: 'give it, or since',
  })

type ListQuery = z.output<typeof listQuery>

/**
 * Returns one page of changes, the newest first, and the number of automatic changes after `since`.
 */
export async function listChanges(
  history: History,
  query: ListQuery,
  visibility: Visibility,
  canUndo: (kind: string) => boolean,
): Promise<ChangeList> {
  const { limit, before = Number.POSITIVE_INFINITY, since = 0, author } = query
  const changes: ChangeList['changes'][number][] = []
  // Count the automatic changes after `since`. `next` is the position at the end of the lane.
  const automatic = history.head.programs.next - (await history.positionAfter('programs', since))
  const search = await searchOf(history, query, visibility)
  let searched = 0
  for await (const entry of history.upTo(query.automatic ? LANES : ['people'], before - 1)) {
    if (!isAfter(entry.change, since)) break
    if (changes.length === limit || searched++ === SEARCHED_MAX)
      return { changes, next: entry.change.number + 1, automatic }
    if (author !== undefined && !hasAuthor(entry.change, author)) continue
    const change = await hasMatchingObject(history, entry, search, visibility)
      .then(isMatch => (isMatch ? visibleChange(history, entry, visibility) : null))
      .catch(nullIfDropped)
    if (change)
      changes.push({ ...change, canUndo: change.counts.some(({ kind }) => canUndo(kind)) })
  }
  return { changes, automatic }
}

/**
 * Returns the search for a query. If no recent change has an object with the whole id, the id
 * counts as a part of an id. That does not depend on the page, so all pages use the same search.
 */
async function searchOf(
  history: History,
  { kind, id, automatic }: ListQuery,
  visibility: Visibility,
): Promise<ObjectSearch> {
  const whole = new ObjectSearch(kind, id)
  if (id === undefined) return whole
  let searched = 0
  for await (const entry of history.upTo(automatic ? LANES : ['people'], Infinity)) {
    if (searched++ === SEARCHED_MAX) break
    if (await hasMatchingObject(history, entry, whole, visibility).catch(nullIfDropped))
      return whole
  }
  return new ObjectSearch(kind, id, true)
}

function hasAuthor({ author, claimed }: Change, text: string): boolean {
  return [authorText(author), author.accessor, claimed].some(name => name?.includes(text))
}

/** Whether the change has an object that matches the search and that the caller may see. */
async function hasMatchingObject(
  history: History,
  entry: Entry,
  search: ObjectSearch,
  visibility: Visibility,
): Promise<boolean> {
  const { change } = entry
  const isWhollyIncluded = (kind: string): boolean =>
    search.includesAllOf(kind) && visibility.ofKind(kind) === 'all'
  if (kindsOf(change).some(isWhollyIncluded)) return true

  // The record of a small change has the names of all its objects. If none of these names can
  // match, the objects need not be read.
  const listsAllObjects = totalOf(change.counts) === change.objects.length
  if (listsAllObjects && !change.objects.some(object => search.mayInclude(object))) return false
  const found = await foldChanges(history, [entry], {
    kind: kind => search.mayIncludeKind(kind) && visibility.ofKind(kind) !== 'none',
    object: object => search.includes(object) && visibility.sees(object),
  })
  return found.size > 0
}

/**
 * Returns the kinds that a change touches. The only change without objects is the withdrawal of a
 * rollout.
 */
function kindsOf({ counts }: Change): string[] {
  return counts.length === 0 ? ['rollout'] : counts.map(({ kind }) => kind)
}

/**
 * Returns the change as if it had only the objects that the caller may see, or null if the caller
 * may see none.
 */
async function visibleChange(
  history: History,
  entry: Entry,
  visibility: Visibility,
): Promise<Change | null> {
  const { change } = entry
  const kinds = kindsOf(change)
  const seesAll = kinds.every(kind => visibility.ofKind(kind) === 'all')
  const mayNameSites = kinds.includes('pool') && totalOf(change.counts) <= SUMMARIZED_MAX
  if (seesAll && !mayNameSites) return change

  const objects = await visibleObjects(history, [entry], visibility)
  if (objects.length === 0) return null
  // The outline has the generated summary, the counts, and the names of the objects.
  const outline = outlineOf(objects)
  // A stored summary that differs from the generated one is a custom text from the feature that
  // made the change. Such a summary is kept.
  if (seesAll && change.summary !== outline.summary) return change
  return { ...change, ...outline, summary: summaryBySite(objects) ?? outline.summary }
}

async function visibleObjects(history: History, entries: Entries, { ofKind, sees }: Visibility) {
  const filter = { kind: (kind: string) => ofKind(kind) !== 'none', object: sees }
  return [...(await foldChanges(history, entries, filter)).values()]
}

/**
 * Returns one page of the objects of a single change, or of all changes since a point.
 * @throws NotInHistory
 */
export async function readDifference(
  history: History,
  query: z.output<typeof diffQuery>,
  visibility: Visibility,
): Promise<Difference> {
  if (query.change !== undefined) {
    const entry = await history.find(query.change)
    const change = await visibleChange(history, entry, visibility)
    if (change === null) throw new NotInHistory(`this token may not see change ${query.change}`)
    return { change, ...differencePage(await visibleObjects(history, [entry], visibility), query) }
  }

  const since = await history.lastChangeNumberAt(query.since ?? 0)
  const entries = history.after(query.automatic ? LANES : ['people'], since)
  const objects = await visibleObjects(history, entries, visibility)
  const automatic = history.head.programs.next - (await history.positionAfter('programs', since))
  return { since, automatic, ...differencePage(objects.filter(isChanged), query) }
}

type ObjectIdentity = Pick<ChangedObject, 'kind' | 'id'>

/**
 * Objects of these kinds belong to a pool. Their ids begin with the pool's name, and their records
 * do not name a site.
 */
const POOL_PART_KINDS: readonly string[] = ['canary', 'registered']
/** The ids of these kinds are patterns of URLs, such as `shop.example/old`. */
const PATTERN_KINDS: readonly string[] = ['redirect', 'header', 'purge']

/**
 * Decides which objects match a search such as `log site shop.example`, with an optional kind and
 * id. A search for a site also matches the site's own pools, their canaries, and the backends that
 * have registered in them. A search for a host name also matches the redirects, headers and purges
 * whose pattern has that host.
 */
class ObjectSearch {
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
