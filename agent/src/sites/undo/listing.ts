/**
 * Answers the queries of `log` (`listChanges`) and `diff` (`readDifference`), with only the objects
 * that the caller may see. The history has two lists of changes, called lanes: `people`, and
 * `programs` for automatic changes such as bans. A point is the number of a change, or a time.
 *
 * An object is one thing that a change has touched, such as a site. An `Entry` is the stored record
 * of a change, and `foldChanges` reads and combines the objects of several entries. `Visibility`
 * says which objects the caller may see: `all`, `some` or `none` of each kind.
 */
import { z } from 'zod'
import { type Entry, LANES } from '../../platform/history/storage.ts'
import { authorText, outlineOf, totalOf } from '../../types/change-words.ts'
import type { Change, ChangeList, Difference } from '../../types/changes.ts'
import { summaryBySite } from '../model/change-text/site-parts.ts'
import { differencePage, foldChanges, isChanged } from './fold.ts'
import { type History, isAfter, NotInHistory } from './reader.ts'
import { ObjectSearch } from './subject.ts'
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
    const change = await changeIfMatching(history, entry, { search, author }, visibility).catch(
      nullIfDropped,
    )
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
  for await (const entry of history.upTo(
    automatic ? LANES : ['people'],
    Number.POSITIVE_INFINITY,
  )) {
    if (searched++ === SEARCHED_MAX) break
    if (await hasMatchingObject(history, entry, whole, visibility).catch(nullIfDropped))
      return whole
  }
  return new ObjectSearch(kind, id, true)
}

/** Skips a change that was dropped from the history while it was being read. */
function nullIfDropped(error: unknown): null {
  if (error instanceof NotInHistory) return null
  throw error
}

/** Returns the visible part of a change if it matches the query's filters, else null. */
async function changeIfMatching(
  history: History,
  entry: Entry,
  { search, author }: { readonly search: ObjectSearch; readonly author: string | undefined },
  visibility: Visibility,
): Promise<Change | null> {
  const { change } = entry
  // `accessor` is the public id of the author's token, and `claimed` is the unverified name that
  // the client has given.
  const authors = [authorText(change.author), change.author.accessor, change.claimed]
  if (author !== undefined && !authors.some(text => text?.includes(author))) return null
  if (!(await hasMatchingObject(history, entry, search, visibility))) return null
  return visibleChange(history, entry, visibility)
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

  const objects = [
    ...(await foldChanges(history, [entry], visibleObjectsFilter(visibility))).values(),
  ]
  if (objects.length === 0) return null
  // The outline has the generated summary, the counts, and the names of the objects.
  const outline = outlineOf(objects)
  // A stored summary that differs from the generated one is a custom text from the feature that
  // made the change. Such a summary is kept.
  if (seesAll && change.summary !== outline.summary) return change
  return { ...change, ...outline, summary: summaryBySite(objects) ?? outline.summary }
}

function visibleObjectsFilter(visibility: Visibility) {
  return { kind: (kind: string) => visibility.ofKind(kind) !== 'none', object: visibility.sees }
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
    const objects = await foldChanges(history, [entry], visibleObjectsFilter(visibility))
    return { change, ...differencePage([...objects.values()], query) }
  }

  const since = await history.lastChangeNumberAt(query.since ?? 0)
  const entries = history.after(query.automatic ? LANES : ['people'], since)
  const objects = await foldChanges(history, entries, visibleObjectsFilter(visibility))
  const automatic = history.head.programs.next - (await history.positionAfter('programs', since))
  return { since, automatic, ...differencePage([...objects.values()].filter(isChanged), query) }
}
