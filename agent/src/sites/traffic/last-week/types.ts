/**
 * The types that are written to the traffic history and read from it. The history has counts over
 * time for each *series*: one site, pool or backend, or the gateway as a whole. intake.ts writes
 * `Additions`. A reader, such as `top`, passes a `HistoryQuery` and gets a `HistoryResult`. `Sums`
 * is an array of request counters, and a `Window` is a period that is divided into equal time
 * steps. Times are Unix seconds.
 */
import type { Dimension } from '../../model/traffic/api-types.ts'
import type { Gap } from '../collect/tally.ts'
import type { Sums } from '../sums.ts'
import type { Window } from '../window.ts'
import type { SiteRankings } from './notes.ts'

/**
 * The name of the row that sums up all names beyond a limit. No site, pool or backend can have this
 * name.
 */
export const OTHER = '(other)'

/**
 * Identifies a series. `of` is its *dimension*: `site`, `pool`, `server` or `gateway`. The
 * dimension `server` means a backend. The dimension `gateway` has a single series without a name,
 * which is the sum of all sites.
 */
export interface Series {
  readonly of: Dimension
  /** The name of the site or pool. For a backend, this is the name of its pool. */
  readonly name: string
  /** The address of a backend. Empty in other dimensions. */
  readonly server: string
}

export function seriesKey({ of, name, server }: Series): string {
  return `${of}\n${name}\n${server}`
}

/** The counters of one series in the second `at`. */
export interface Entry extends Series {
  readonly at: number
  readonly sums: Sums
}

/**
 * A site's rankings in the second `at`: its busiest paths and client addresses, and the rules that refused the most
 * requests.
 */
export interface RankingsEntry {
  readonly at: number
  readonly site: string
  readonly notes: SiteRankings
}

/** New counts for the history. */
export interface Additions {
  readonly entries: readonly Entry[]
  readonly notes: readonly RankingsEntry[]
  /** The periods in which requests may have gone uncounted. */
  readonly gaps: readonly Gap[]
}

/** Selects series of one dimension. */
export interface Selector {
  readonly of: Dimension
  /** Null selects all names. */
  readonly names: readonly string[] | null
  /** If this is missing, all backends are selected. */
  readonly server?: string | undefined
}

/** What a reader wants from the history. */
export interface Selection {
  /**
   * A *curve* shows counts over time, with one point for each time step. The curve is the sum of
   * the series that this field selects. Null requests no curve.
   */
  readonly curve: Selector | null
  /** Each series that these selectors select gets a `Row` with its totals. */
  readonly rows: readonly Selector[]
  /** Whether each row also gets a small curve of its own, as in the overview of `top`. */
  readonly isOverview: boolean
  /**
   * The sites whose *notes* are added up. Notes are the rankings of a site: its busiest paths and client addresses, and
   * the rules that refused the most requests. Null requests no notes.
   */
  readonly notes: Selector | null
}

/** A selection, and the time range that it applies to. */
export interface HistoryQuery extends Selection {
  readonly window: Window
}

/** The totals of one series over the window. */
export interface Row extends Series {
  readonly sums: Sums
  /**
   * The numbers of requests and of errors in each time step. Both lists are empty unless
   * `isOverview` was set.
   */
  readonly requests: number[]
  readonly errors: number[]
}

export interface HistoryResult {
  /**
   * How many seconds back the history reaches, counted from the end of the window. Null if nothing
   * was ever counted.
   */
  readonly age: number | null
  /** The number of seconds in the window during which requests may have gone uncounted. */
  readonly lostSeconds: number
  /** The sums of the series that `Selection.curve` selects, for each step of the window. */
  readonly curve: readonly Sums[]
  readonly rows: readonly Row[]
  readonly notes: SiteRankings
}

/** The result of any query on a history without counts. */
export const EMPTY_RESULT: HistoryResult = {
  age: null,
  lostSeconds: 0,
  curve: [],
  rows: [],
  notes: { refusals: [], paths: [], addresses: [] },
}
