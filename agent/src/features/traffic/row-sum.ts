/** Adds up the rows that several gateways have for the same site, pool or server. */
import { keyOf, OTHER, type Row, type Series } from './history/types.ts'
import { addSums, countOf } from './sums.ts'

/** A read-only row. */
export type GivenRow = Series & Readonly<Record<'sums' | 'requests' | 'errors', readonly number[]>>

export class RowSum {
  readonly #rows = new Map<string, Row>()

  /** Returns the row of a series, and creates it if necessary. */
  include({ of, name, server }: Series): Row {
    const key = keyOf({ of, name, server })
    const row = this.#rows.get(key) ?? { of, name, server, sums: [], requests: [], errors: [] }
    this.#rows.set(key, row)
    return row
  }

  add(more: GivenRow): void {
    const row = this.include(more)
    addSums(row.sums, more.sums)
    addSums(row.requests, more.requests)
    addSums(row.errors, more.errors)
  }

  addAll(rows: Iterable<GivenRow>): this {
    for (const row of rows) this.add(row)
    return this
  }

  /** Returns the rows, the busiest first. */
  sorted(): Row[] {
    return [...this.#rows.values()].sort(byRequests)
  }

  /**
   * Returns the `countMax` busiest rows of each dimension. The others are summed up as `(other)`.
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

export function byRequests(a: GivenRow, b: GivenRow): number {
  const more = countOf(b.sums, 'requests') - countOf(a.sums, 'requests')
  return more || (keyOf(a) < keyOf(b) ? -1 : 1)
}
