/**
 * All records of one name, also from a name server that responds with a part of them.
 *
 * Consul sends 3 records in random order to a UDP query without EDNS, which is what the system's resolver sends, and does not
 * set the truncation bit. Other servers, such as Route 53 with multivalue responses, send a part over TCP too. So a lookup repeats
 * the query, which also keeps /etc/hosts and the search domains. A response with all known records needs no second query.
 * cached-parts.ts has the case that a resolver repeats one part.
 */
import { CachedParts, LOOKUPS_KEPT } from './cached-parts.ts'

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
