/**
 * All records of one name, also from a name server that responds with a part of them.
 *
 * Consul sends 3 records in random order to a UDP query without EDNS, which is what the system's resolver sends, and does not
 * set the truncation bit. Other servers, such as Route 53 with multivalue responses, send a part over TCP too. So a lookup repeats
 * the query, which also keeps /etc/hosts and the search domains. A response with all known records needs no second query.
 * `CachedParts` has the case that a resolver repeats one part.
 */

/** As long as any record may stay. */
const LOOKUPS_KEPT = 30
/** It takes so many different responses, changes of several records at once, and records that have come back. */
const EVIDENCE = { responses: 4, jumps: 2, returns: 3 } as const

interface Part<Value> {
  readonly records: ReadonlyMap<string, Value>
  /** the last lookup that has found it */
  lookup: number
}

/**
 * Collects the records of a name behind a caching resolver, which repeats one partial response for its TTL. Repeating the query
 * does not help there, so the parts are recognised by how the responses of the latest lookups differ.
 *
 * What must never happen: a failover, a switch between two sets or a rolling replacement keeps addresses that have left DNS.
 */
class CachedParts<Value> {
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

/** Of one lookup. */
const QUERIES_MAX = 128
const LOOKUP_MS = 1_000
/** If so many responses are equal, and no earlier ones have differed, the name server sends all records. */
const EQUAL_RESPONSES = 8
/** A record is gone when the responses should have had it this often. Chance does that once in e^21, a billion, times. */
const EXPECTED_SIGHTINGS = 21
/** The same for a slow name server, in lookups that have not found the record. */
const MISSED_LOOKUPS_MAX = LOOKUPS_KEPT
/** Collected from partial responses. Some names have thousands of addresses. */
const COLLECTED_MAX = 256

interface Entry<Value> {
  readonly value: Value
  /** since the last response with this record */
  missedQueries: number
  missedLookups: number
}

export class DnsRecords<Value> {
  readonly #keyOf: (value: Value) => string
  readonly #entries = new Map<string, Entry<Value>>()
  readonly #cached = new CachedParts<Value>()
  /** Responses have differed within one lookup, and none has had all records since. */
  #isPartial = false

  /** @param known the result of an earlier lookup */
  constructor(keyOf: (value: Value) => string, known: readonly Value[] = []) {
    this.#keyOf = keyOf
    this.#add(known)
  }

  /** Call it again only after it has settled. @throws if the first query fails; the records then stay */
  async lookUp(query: () => Promise<readonly Value[]>): Promise<Value[]> {
    const deadline = performance.now() + LOOKUP_MS
    let response: readonly Value[] | null = await query()
    const first = this.#textOf(response)
    for (const entry of this.#entries.values()) entry.missedLookups++
    // Queries that must still bring no new record.
    let quietQueries = 0
    for (let queries = 1; response !== null; queries++) {
      const isLast = queries >= QUERIES_MAX || (queries > 1 && performance.now() > deadline)
      const isNew = this.#add(response)
      quietQueries = isNew ? this.#queriesToMiss(response) : quietQueries - 1
      this.#isPartial ||= this.#textOf(response) !== first
      if (!this.#isPartial && (isLast || queries >= EQUAL_RESPONSES))
        return this.#withCachedParts(this.#replaceBy(response))
      this.#dropMissing(response)
      if (isLast || (quietQueries <= 0 && this.#hasSeenAll())) break
      response = await query().catch(() => null)
    }
    this.#isPartial &&= [...this.#entries.values()].some(entry => entry.missedQueries > 0)
    return this.#isPartial ? this.#values() : this.#withCachedParts(this.#values())
  }

  #withCachedParts(values: readonly Value[]): Value[] {
    return this.#cached.add(new Map(values.map(value => [this.#keyOf(value), value])))
  }

  /** @returns whether the response had a new record */
  #add(response: readonly Value[]): boolean {
    const before = this.#entries.size
    const room = Math.max(COLLECTED_MAX, response.length)
    for (const entry of this.#entries.values()) entry.missedQueries++
    for (const value of response) {
      const key = this.#keyOf(value)
      if (this.#entries.has(key) || this.#entries.size < room)
        this.#entries.set(key, { value, missedQueries: 0, missedLookups: 0 })
    }
    return this.#entries.size > before
  }

  #replaceBy(response: readonly Value[]): Value[] {
    this.#entries.clear()
    this.#add(response)
    return this.#values()
  }

  #dropMissing(response: readonly Value[]): void {
    const queries = this.#queriesToMiss(response)
    for (const [key, { missedQueries, missedLookups }] of this.#entries) {
      if (missedQueries >= queries || missedLookups >= MISSED_LOOKUPS_MAX) this.#entries.delete(key)
    }
  }

  /** So many responses of this size do not all lack a record by chance. */
  #queriesToMiss(response: readonly Value[]): number {
    const queries = (EXPECTED_SIGHTINGS * this.#entries.size) / Math.max(1, response.length)
    return Math.max(EXPECTED_SIGHTINGS, queries)
  }

  #hasSeenAll(): boolean {
    return [...this.#entries.values()].every(entry => entry.missedLookups === 0)
  }

  #textOf(response: readonly Value[]): string {
    return response.map(this.#keyOf).sort().join()
  }

  #values(): Value[] {
    return [...this.#entries.values()].map(entry => entry.value)
  }
}
