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
  /** The name of the site or pool. For a backend, this is the name of its pool. */
  readonly name: string
  /** The address of a backend. Empty in other dimensions. */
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
  /** Null selects all names. */
  readonly names: readonly string[] | null
  /** If this is missing, all backends are selected. */
  readonly server?: string | undefined
}

export interface Selection {
  /** The series that are summed up for each step of the curve. */
  readonly curve: Selector | null
  /** Each selected series gets a row. */
  readonly rows: readonly Selector[]
  /** Whether the rows have curves. */
  readonly isOverview: boolean
  /** The sites whose notes are summed up. */
  readonly notes: Selector | null
}

export interface Question extends Selection {
  readonly window: Window
}

export interface Row extends Series {
  readonly sums: Sums
  /** The requests and errors in each step. Both lists are empty except in an overview. */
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
