/**
 * Counts the reads and writes of the store's clients, by gateway and by host name. `/metrics` and the last hour both show these
 * counts. The requests of visitors are in features/traffic.
 */
import type { Entrance } from '../../http/exchange.ts'
import { Histogram } from '../../lib/histogram.ts'
import type { Counts, Step } from './report.ts'

/** No host and no node can have these names. */
export const OTHER = '(other)'
const DIRECT = '(direct)'
export const HOSTS_MAX = 20
const GATEWAYS_MAX = 128
/** A full table drops names that have had no requests for this many steps (5 minutes). */
const IDLE_STEPS_MAX = 30
/** The maximum number of cached spellings of names, which may differ in port and case. */
const SPELLINGS_MAX = 256
const HOST = /^([\w.~-]{1,253}?|\[[0-9a-f:.]{2,45}\])\.?(?::\d{0,5})?$/

const DATA_ROUTES: ReadonlySet<string> = new Set(['key', 'keys', 'kv', 'txn', 'fsm'])

/** The parts of an `Exchange` that tell reads from writes. */
interface Served {
  readonly head: { readonly forwarded: boolean }
  readonly incoming: { readonly method?: string | undefined }
  readonly target: {
    readonly route: { readonly name: string }
    readonly path: string
    readonly query: ReadonlyMap<string, string>
  }
}

/** The requests of one gateway, or of one host name. */
export class Tally {
  readonly reads = new Histogram()
  readonly writes = new Histogram()
  /** The number of responses with a 5xx status. */
  errors = 0
  idleSteps = 0
  #taken: Counts = { reads: [], writes: [], errors: 0 }

  add(isRead: boolean, code: number, seconds: number): void {
    if (isRead) this.reads.observe(seconds)
    else this.writes.observe(seconds)
    if (code >= 500) this.errors++
  }

  /** The requests since the last call; null if there were none. */
  take(): Counts | null {
    const before = this.#taken
    const now = { reads: this.reads.counts(), writes: this.writes.counts(), errors: this.errors }
    this.#taken = now
    const reads = growth(before.reads, now.reads)
    const writes = growth(before.writes, now.writes)
    this.idleSteps = reads.length + writes.length === 0 ? this.idleSteps + 1 : 0
    return this.idleSteps > 0 ? null : { reads, writes, errors: now.errors - before.errors }
  }
}

/** Returns the increase of each bucket, without trailing zeros. */
function growth(before: readonly number[], now: readonly number[]): number[] {
  const grown = now.map((count, at) => count - (before[at] ?? 0))
  return grown.slice(0, grown.findLastIndex(count => count > 0) + 1)
}

/** A bounded number of tallies, since clients choose the names. */
class Tallies {
  readonly byName = new Map<string, Tally>()
  readonly #bySpelling = new Map<string, Tally>()
  readonly #namesMax: number
  readonly #nameOf: (spelling: string) => string

  constructor(namesMax: number, nameOf: (spelling: string) => string) {
    this.#namesMax = namesMax
    this.#nameOf = nameOf
  }

  of(spelling: string): Tally {
    return this.#bySpelling.get(spelling) ?? this.#find(spelling)
  }

  get #isFull(): boolean {
    return this.byName.size - (this.byName.has(OTHER) ? 1 : 0) >= this.#namesMax
  }

  #find(spelling: string): Tally {
    const wanted = this.#nameOf(spelling)
    const name = !this.#isFull || this.byName.has(wanted) ? wanted : OTHER
    const tally = this.byName.get(name) ?? new Tally()
    this.byName.set(name, tally)
    if (this.#bySpelling.size < SPELLINGS_MAX) this.#bySpelling.set(spelling, tally)
    return tally
  }

  take(): Step['hosts'] {
    this.#bySpelling.clear()
    const isFull = this.#isFull
    const taken: Step['hosts'] = []
    for (const [name, tally] of this.byName) {
      const counts = tally.take()
      if (counts !== null) taken.push({ name, ...counts })
      else if (isFull && tally.idleSteps >= IDLE_STEPS_MAX) this.byName.delete(name)
    }
    return taken
  }
}

export class ClientRequests {
  readonly hosts = new Tallies(HOSTS_MAX, host => HOST.exec(host.toLowerCase())?.[1] ?? OTHER)
  readonly gateways: Tallies

  constructor(isMember: (id: string) => boolean) {
    this.gateways = new Tallies(GATEWAYS_MAX, id => (id === DIRECT || isMember(id) ? id : OTHER))
  }

  /** Leaves out a 421, which is counted at the leader, and blocking queries, which are slow on purpose. */
  count(
    { target, incoming, head }: Served,
    entrance: Entrance,
    code: number,
    seconds: number,
  ): void {
    const { route, query, path } = target
    const { method } = incoming
    if (!DATA_ROUTES.has(route.name) || code === 421 || method === 'OPTIONS') return
    // The follower that forwards a write of the page counts it.
    if (head.forwarded && !entrance.hasHop) return
    const isQuery = route.name === 'fsm' && method === 'POST' && path.endsWith('/query')
    const isRead = method === 'GET' || method === 'HEAD' || isQuery
    if (query.size > 0 && route.name === 'kv' && isRead && Number(query.get('index')) > 0) return
    this.gateways.of(entrance.hasHop ? entrance.gateway : DIRECT).add(isRead, code, seconds)
    this.hosts.of(entrance.host).add(isRead, code, seconds)
  }
}
