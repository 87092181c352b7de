/** What is written to the history, and read from it. Times are Unix seconds. */
import type { Dimension } from '../../../model/traffic/api-types.ts'
import type { Gap } from '../collect/tally.ts'
import type { Sums } from '../sums.ts'
import type { Window } from '../window.ts'
import type { Notes } from './notes.ts'

/** No site, pool or server can have this name. */
export const OTHER = '(other)'

/** What is counted. The one series of `gateway` has no name, and sums up the sites. */
export interface Series {
  readonly of: Dimension
  /** of the site or pool; for a server, of its pool */
  readonly name: string
  /** its address; else empty */
  readonly server: string
}

export function keyOf({ of, name, server }: Series): string {
  return `${of}\n${name}\n${server}`
}

export interface Entry extends Series {
  readonly at: number
  readonly sums: Sums
}

export interface NoteEntry {
  readonly at: number
  readonly site: string
  readonly notes: Notes
}

export interface Additions {
  readonly entries: readonly Entry[]
  readonly notes: readonly NoteEntry[]
  readonly gaps: readonly Gap[]
}

export interface Selector {
  readonly of: Dimension
  /** null: all */
  readonly names: readonly string[] | null
  /** missing: all */
  readonly server?: string | undefined
}

export interface Selection {
  /** These are summed up for each step. */
  readonly curve: Selector | null
  /** Each series of these gets a row. */
  readonly rows: readonly Selector[]
  /** whether rows have curves */
  readonly isOverview: boolean
  /** Sites, whose notes are summed up. */
  readonly notes: Selector | null
}

export interface Question extends Selection {
  readonly window: Window
}

export interface Row extends Series {
  readonly sums: Sums
  /** in each step; empty unless it is an overview */
  readonly requests: number[]
  readonly errors: number[]
}

export interface Reading {
  /** For how many seconds before the end of the window there are counts; null: nothing was ever counted. */
  readonly age: number | null
  /** Seconds of the window in which requests may have been lost. */
  readonly lostSeconds: number
  readonly curve: readonly Sums[]
  readonly rows: readonly Row[]
  readonly notes: Notes
}

export const NOTHING: Reading = {
  age: null,
  lostSeconds: 0,
  curve: [],
  rows: [],
  notes: { refusals: [], paths: [], addresses: [] },
}
