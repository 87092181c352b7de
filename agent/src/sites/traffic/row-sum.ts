/**
 * Adds up the traffic rows that several gateways report for the same series. A series is one site,
 * pool, backend or gateway, and its row has its totals (`sums`) and its requests and errors over
 * time. replies.ts and edge-part.ts use this to merge the responses of the fleet.
 *
 * A series' field `of`, its *dimension*, says what kind of thing it is. For a backend, `name` is
 * its pool and `server` its address.
 */
import { OTHER, type Row, type Series, seriesKey } from './last-week/types.ts'
import { addSums, countOf } from './sums.ts'

/** A row that is only read, such as one that a gateway has reported. */
export type ReadonlyRow = Series &
  Readonly<Record<'sums' | 'requests' | 'errors', readonly number[]>>

export class RowSum {
  readonly #rows = new Map<string, Row>()

  /** Returns the row of a series, and creates it if necessary. */
  ensureRow({ of, name, server }: Series): Row {
    const key = seriesKey({ of, name, server })
    const row = this.#rows.get(key) ?? { of, name, server, sums: [], requests: [], errors: [] }
    this.#rows.set(key, row)
    return row
  }

  add(added: ReadonlyRow): void {
    const row = this.ensureRow(added)
    addSums(row.sums, added.sums)
    addSums(row.requests, added.requests)
    addSums(row.errors, added.errors)
  }

  addAll(rows: Iterable<ReadonlyRow>): this {
    for (const row of rows) this.add(row)
    return this
  }

  /** Returns the rows, the busiest first. */
  sorted(): Row[] {
    return [...this.#rows.values()].sort(compareBusiestFirst)
  }

  /**
   * Returns the `countMax` busiest rows of each dimension (sites, pools and so on). The remaining
   * rows of a dimension are summed up as `(other)`.
   */
  busiest(countMax: number): Row[] {
    const kept = new RowSum()
    const counts = new Map<string, number>()
    for (const row of this.sorted()) {
      const count = (counts.get(row.of) ?? 0) + 1
      counts.set(row.of, count)
      kept.add(count <= countMax ? row : { ...row, name: OTHER, server: row.server && OTHER })
    }
    return kept.sorted()
  }
}

/** Sorts the row with more requests first, and equally busy rows by name. */
export function compareBusiestFirst(a: ReadonlyRow, b: ReadonlyRow): number {
  const difference = countOf(b.sums, 'requests') - countOf(a.sums, 'requests')
  return difference || (seriesKey(a) < seriesKey(b) ? -1 : 1)
}
