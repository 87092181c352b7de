/**
 * Collects the records of a name behind a caching resolver, which repeats one partial response for its TTL. Repeating the query
 * does not help there, so the parts are recognised by how the responses of the latest lookups differ.
 *
 * What must never happen: a failover, a switch between two sets or a rolling replacement keeps addresses that have left DNS.
 */

/** As long as any record may stay. */
export const LOOKUPS_KEPT = 30
/** It takes so many different responses, changes of several records at once, and records that have come back. */
const EVIDENCE = { responses: 4, jumps: 2, returns: 3 } as const

interface Part<Value> {
  readonly records: ReadonlyMap<string, Value>
  /** the last lookup that has found it */
  lookup: number
}

export class CachedParts<Value> {
  /** Each differs from the one before, and all have one size. */
  #parts: Part<Value>[] = []
  #lookups = 0
  #isRotating = false

  /** @param records by key, of a lookup whose responses were equal @returns those that the name has */
  add(records: ReadonlyMap<string, Value>): Value[] {
    const lookup = ++this.#lookups
    this.#parts = this.#parts.filter(
      part => part.records.size === records.size && lookup - part.lookup < LOOKUPS_KEPT,
    )
    const last = this.#parts.at(-1)
    if (last && newKeys(records, last.records).length === 0) last.lookup = lookup
    else this.#parts.push({ records, lookup })
    this.#isRotating = this.#parts.length > 1 && (this.#isRotating || this.#hasEvidence())
    const parts = this.#isRotating ? this.#parts : this.#parts.slice(-1)
    return [...new Map([...parts.flatMap(part => [...part.records]), ...records]).values()]
  }

  #hasEvidence(): boolean {
    const all = this.#parts.map(({ records }) => records)
    const arrivals = all.map((records, at) => newKeys(records, all[at - 1] ?? records))
    const returns = arrivals.flatMap((keys, at) =>
      keys.filter(key => all.slice(0, at).some(earlier => earlier.has(key))),
    )
    return (
      new Set(all.map(records => `${[...records.keys()].sort()}`)).size >= EVIDENCE.responses &&
      arrivals.filter(keys => keys.length > 1).length >= EVIDENCE.jumps &&
      returns.length >= EVIDENCE.returns
    )
  }
}

function newKeys(
  records: ReadonlyMap<string, unknown>,
  known: ReadonlyMap<string, unknown>,
): string[] {
  return [...records.keys()].filter(key => !known.has(key))
}
