/**
 * Defines how the history of changes is stored in hidden keys of the store, which begin with a zero
 * byte (`\0`). record.ts writes these records, and sites/undo reads and trims them:
 *
 *     \0history-head              {"last":412,"timeMs":…,"people":{"first":0,"next":97,"bytes":…},"programs":{…}}
 *     \0history/people/96         the change with the number 412, without its objects
 *     \0history-parts/ID/0        its objects before and after, compressed; a large change has many parts
 *     \0history-open/ID           marks parts whose change is not committed yet
 *
 * Changes are kept in two lists, called lanes: one for people and one for programs. Each has its
 * own size limit, so automatic changes by programs never push out changes by people. The positions
 * in a lane have no gaps, and a later position has a higher change number and no earlier time.
 */

import type { Change, ChangedObject } from '../../types/changes.ts'
import { type RecordReader, Records } from '../records.ts'

export const LANES = ['people', 'programs'] as const
export type LaneName = (typeof LANES)[number]

export interface Lane {
  /**
   * `first` is the position of the lane's oldest change, and `next` the position for the next
   * change.
   */
  readonly first: number
  readonly next: number
  readonly bytes: number
  /** The newest change that was deleted from the lane to keep it within its limits. */
  readonly forgotten?: Pick<Change, 'number' | 'time'>
}

/** The one record that says where both lanes begin and end. */
export interface Head extends Readonly<Record<LaneName, Lane>> {
  /** The number of the last change. `timeMs` is its time. */
  readonly last: number
  readonly timeMs: number
}

/**
 * One change in a lane. The objects that it changed, such as sites or tokens, are stored
 * separately, in `parts`.
 */
export interface Entry {
  readonly change: Change
  readonly parts: { readonly id: string; readonly count: number }
  /** The size of the entry, including its parts. */
  readonly bytes: number
}

export interface RecordedObject extends ChangedObject {
  /** The digests of the secrets that `before` and `after` leave out. No route returns them. */
  readonly digests?: Partial<Record<'before' | 'after', string | undefined>>
}

export const HEAD = new Records<Head>('history-head')
/** The changes, by `LANE/POSITION`. */
export const ENTRIES = new Records<Entry>('history/')
/** The parts of changes, by `ID/NUMBER`. Each is a deflated JSON list of `RecordedObject`. */
export const PARTS = new Records<Buffer>('history-parts/')
/** The sets of parts that are still being written, by ID. */
export const UNCOMMITTED_PARTS = new Records<{ readonly timeMs: number; readonly count: number }>(
  'history-open/',
)

const EMPTY: Lane = { first: 0, next: 0, bytes: 0 }

/** Reads the head and the log index of its record. The index is 0 before the first change. */
export async function readHead(node: RecordReader): Promise<{ head: Head; index: number }> {
  const record = await HEAD.get(node)
  const head = record?.json() ?? { last: 0, timeMs: 0, people: EMPTY, programs: EMPTY }
  return { head, index: record?.index ?? 0 }
}
