/**
 * The records of the history:
 *
 *     \0history-head              {"last":412,"timeMs":…,"people":{"first":0,"next":97,"bytes":…},"programs":{…}}
 *     \0history/people/96         the change with the number 412, without its objects
 *     \0history-parts/ID/0        its objects before and after, compressed; a large change has many parts
 *     \0history-open/ID           parts are being written, and no change has them yet
 *
 * There are two lanes, each with its own bound, so the routine of programs pushes out nothing that people have done. A lane
 * has no gaps, and numbers and times rise along it.
 */

import type { Change, ChangedObject } from '../../model/history/api-types.ts'
import { type RecordReader, Records } from '../../platform/records.ts'

export const LANES = ['people', 'programs'] as const
export type LaneName = (typeof LANES)[number]

export interface Lane {
  /** positions of its oldest change, and of the next one */
  readonly first: number
  readonly next: number
  readonly bytes: number
  /** The newest change that it has dropped. */
  readonly forgotten?: Pick<Change, 'number' | 'time'>
}

export interface Head extends Readonly<Record<LaneName, Lane>> {
  /** number and time of the last change */
  readonly last: number
  readonly timeMs: number
}

export interface Entry {
  readonly change: Change
  readonly parts: { readonly id: string; readonly count: number }
  /** with its parts */
  readonly bytes: number
}

export interface RecordedObject extends ChangedObject {
  /** Of the secrets that `before` and `after` leave out. No route returns them. */
  readonly digests?: Partial<Record<'before' | 'after', string | undefined>>
}

export const HEAD = new Records<Head>('history-head')
/** by `LANE/POSITION` */
export const ENTRIES = new Records<Entry>('history/')
/** by `ID/NUMBER`: a list of `RecordedObject` as JSON, deflated */
export const PARTS = new Records<Buffer>('history-parts/')
/** by ID */
export const OPEN = new Records<{ readonly timeMs: number; readonly count: number }>(
  'history-open/',
)

const EMPTY: Lane = { first: 0, next: 0, bytes: 0 }

/** `index` is that of the record; 0: there was no change yet. */
export async function readHead(node: RecordReader): Promise<{ head: Head; index: number }> {
  const record = await HEAD.get(node)
  const head = record?.json() ?? { last: 0, timeMs: 0, people: EMPTY, programs: EMPTY }
  return { head, index: record?.index ?? 0 }
}
