/**
 * Formats the output of `log`, `diff`, `undo` and `rollback` for the terminal. Times are in the
 * local zone. A change's `author` is verified by the agent, whereas `claimed` is the name that the
 * client has given.
 *
 * A `Point` is the number of a change, or a time. An "object" is one thing that a change has
 * touched, such as a site or a ban.
 */

import { type Context, formatTable, joinLines } from '../../cli/context.ts'
import { countOf } from '../../lib/pure/format.ts'
import { authorText, countsText, titleOf } from '../../types/change-words.ts'
import type { Change, Difference, Reverted } from '../../types/changes.ts'
import { momentText } from '../../types/moment.ts'
import { objectLines } from '../model/change-text/object-lines.ts'
import type { Point } from './reader.ts'

/**
 * After an undo or a rollback, this many objects are listed. A preview lists all objects of the
 * response.
 */
const OBJECTS_SHOWN = 20

interface LogNotes {
  /** The number of automatic changes that are not listed. */
  readonly hidden: number
  readonly hasOlder: boolean
  /** The kind of object to suggest if the user seems to have mistyped a kind, or null. */
  readonly suggestedKind: string | null
}

export function pointText(point: Point): string {
  return typeof point === 'number' ? `change ${point}` : momentText(Date.parse(point))
}

export function logText(
  changes: readonly Change[],
  { hidden, hasOlder, suggestedKind }: LogNotes,
): string {
  if (changes.length === 0)
    return `no changes${suggestedKind === null ? '' : `; did you mean ${suggestedKind}?`}`
  const rows = changes.map(change => {
    const { number, time, author, claimed, message, automatic } = change
    const reason = message === undefined ? '' : `  "${message}"`
    const what = `${titleOf(change)}${automatic ? ' (automatic)' : ''}${reason}`
    return [String(number), pointText(time), authorText(author), claimed ?? '-', what]
  })
  return [
    formatTable([['CHANGE', 'TIME', 'AUTHOR', 'CLAIMS TO BE', 'WHAT'], ...rows]),
    ...(hidden > 0 ? [`${countOf(hidden, 'more automatic change')}: add --all`] : []),
    ...(hasOlder ? ['there are older changes: raise --limit'] : []),
  ].join('\n')
}

/**
 * Formats the output of `diff`. `hasAutomatic` says whether automatic changes are included
 * (`--all`).
 */
export function differenceText(found: Difference, point: Point, hasAutomatic: boolean): string {
  const { change, total, objects, counts, automatic = 0 } = found
  const since = `since ${pointText(point)}`
  const title = total === 0 ? `nothing has changed ${since}` : `${since}: ${countsText(counts)}`
  return joinLines([
    ...(change ? changeLines(change) : [title]),
    ...objects.flatMap(objectLines),
    ...(total > objects.length ? [`and ${total - objects.length} more: add --full`] : []),
    ...(automatic > 0 && !hasAutomatic
      ? [`left out: ${countOf(automatic, 'automatic change')}; add --all`]
      : []),
  ])
}

function changeLines(change: Change): string[] {
  const { number, time, author, claimed, via, message } = change
  // `accessor` is the public id of the author's token.
  const { kind, accessor, host, address } = author
  const places = [accessor, address && `from ${address}`, kind !== 'user' && host && `at ${host}`]
  const place = places.filter(Boolean).join(', ')
  const facts = [
    ['time:', pointText(time)],
    ['author:', authorText(author) + (place && ` (${place})`)],
    ['claims to be:', claimed],
    ['command:', via],
    ['message:', message],
  ].filter((row): row is string[] => row[1] !== undefined)
  return [`change ${number}: ${titleOf(change)}`, ...formatTable(facts).split('\n')]
}

/**
 * Returns the lines that report an undo or a rollback, or its preview.
 * @param what names what was taken back, such as `change 412`
 */
export function revertedLines({ preview }: Context, result: Reverted, what: string): string[] {
  // `change` is the number of the new change. `left` has a sentence for each object that stays as
  // it is.
  const { change, total, counts, left } = result
  if (total === 0) return [`unchanged: nothing is left to undo of ${what}`, ...left]
  const objects = preview ? result.objects : result.objects.slice(0, OBJECTS_SHOWN)
  const end = change === undefined ? '' : `. This is change ${change}`
  return [
    ...objects.flatMap(objectLines),
    ...(total > objects.length ? [`and ${total - objects.length} more`] : []),
    `${preview ? 'would take' : 'took'} back ${what} (${countsText(counts)})${end}`,
    ...left,
  ]
}
