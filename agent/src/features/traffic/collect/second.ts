/**
 * The requests of one second. Requests with the same site, status, rule, pool and attempts share a
 * cell until the tally is made.
 */
import type { Count } from '../../../model/njs-types.ts'
import { Busiest } from './busiest.ts'
import {
  type Outcome,
  OutcomeCounter,
  outcomeOf,
  RANKING_LENGTH,
  rankingOf,
} from './by-path-tally.ts'
import { ATTEMPTS, type Ending, endingOf, hasBackendBody } from './details.ts'
import { hitsOf } from './hits.ts'
import { bucketOf } from './latency.ts'
import { plain } from './plain.ts'
import {
  addCounts,
  type Counts,
  noCounts,
  type PoolTally,
  type SiteTally,
  type Tally,
} from './tally.ts'

const FIELDS =
  /^([^\t]*)\t(\d{3}(?:x\d{1,3})?)\t([^\t]*)\t([^\t]*)\t([^\t]*)\t([^\t]*)\t([-\d, :]*)$/
/**
 * The refusals of nginx's own modules, which implement a site's passwords, address lists and auth
 * service. They have no rule id.
 */
const OWN_REFUSALS = new Map([
  [401, 'login '],
  [403, 'access '],
])

interface Site {
  readonly counts: Counts
  readonly refusals: Map<string, number>
  readonly outcomes: Map<Outcome, OutcomeCounter>
  readonly addresses: Busiest
}

interface Attempt {
  /** An address without a colon is the name of an upstream block that had no server left. */
  readonly address: string
  /** NaN if the visitor left before the response. */
  readonly status: number
  readonly counts: Counts
}

export class Second {
  readonly second: number
  /** The cells, keyed by the end of the line from `$server_name` on. */
  readonly cells = new Map<string, Cell>()
  readonly #sites = new Map<string, Site>()

  constructor(second: number) {
    this.second = second
  }

  /** Returns null if `kind` is not a valid end of a log line. */
  addCell(kind: string): Cell | null {
    const fields = FIELDS.exec(kind)?.slice(1).map(plain)
    if (fields === undefined) return null
    const name = fields[0] || '_'
    const site = this.#sites.get(name) ?? {
      counts: noCounts(),
      refusals: new Map(),
      outcomes: new Map(),
      addresses: new Busiest(RANKING_LENGTH),
    }
    const cell = new Cell(site, fields)
    this.#sites.set(name, site)
    this.cells.set(kind, cell)
    return cell
  }

  /** Call this only once, because it adds the cells to the counts of their sites. */
  tally(): Tally {
    const pools = new Map<string, PoolTally & { servers: Map<string, Counts> }>()
    for (const cell of this.cells.values()) {
      cell.addTo((pool, side) => {
        const key = `${pool} ${side}`
        const found = pools.get(key) ?? { pool, side, counts: noCounts(), servers: new Map() }
        pools.set(key, found)
        return found
      })
    }
    const sites = Array.from(this.#sites, ([name, site]) => [name, tallyOf(site)] as const)
    const hits = [...this.cells.values()].flatMap(cell => cell.hits())
    return { second: this.second, sites: new Map(sites), pools: [...pools.values()], hits }
  }
}

function tallyOf({ counts, refusals, addresses, outcomes: counters }: Site): SiteTally {
  const outcomes = new Map(Array.from(counters, ([outcome, own]) => [outcome, own.tally()]))
  const paths = new Busiest(RANKING_LENGTH * outcomes.size)
  for (const own of outcomes.values()) for (const [path, count] of own.paths) paths.add(path, count)
  return {
    counts,
    refusals,
    paths: paths.top(RANKING_LENGTH),
    addresses: rankingOf(addresses),
    outcomes,
  }
}

type PoolOf = (pool: string, side: string) => { counts: Counts; servers: Map<string, Counts> }

export class Cell {
  readonly site: Site
  readonly attempts: number
  /** The number of requests that each line stands for: 20 if its status is `200x20`. */
  readonly weight: number
  /**
   * For a malformed request, the duration is the time that nginx waited for the visitor, and not a
   * latency of the site.
   */
  readonly isMalformed: boolean
  readonly hasBackendBody: boolean
  readonly #counts = noCounts()
  readonly #status: number
  readonly #rule: string
  readonly #id: string
  readonly #pool: string
  readonly #attempts: readonly Attempt[]
  readonly #isRefusal: boolean
  /** The numbers of requests, keyed by the fields that `hitsOf` parses. */
  readonly #hits = new Map<string, number>()
  #ending: Ending | null = null
  #incomplete = 0

  constructor(
    site: Site,
    [
      ,
      weighted = '',
      rule = '',
      id = '',
      pool = '',
      addresses = '',
      statuses = '',
    ]: readonly string[],
  ) {
    const ofAttempts = statuses.split(ATTEMPTS)
    this.site = site
    const [status, weight = 1] = weighted.split('x')
    this.#status = Number(status)
    this.weight = Number(weight)
    this.#rule = rule
    this.#id = id
    this.#pool = pool
    this.#attempts = (addresses === '' ? [] : addresses.split(ATTEMPTS)).map((address, at) => ({
      address,
      status: Number(ofAttempts[at]),
      counts: noCounts(),
    }))
    this.attempts = this.#attempts.length
    this.isMalformed = this.#status === 400 || this.#status === 408
    this.hasBackendBody = hasBackendBody(this.#status, this.attempts)
    this.#isRefusal = this.#refusal() !== null
  }

  /**
   * Call this once for each request.
   * @returns the counter for the request's name and path
   */
  addOutcome(isGet: boolean, isIncomplete: boolean): OutcomeCounter {
    if (isIncomplete) this.#incomplete++
    const ofComplete = this.#isRefusal ? 'refused' : outcomeOf(this.#status, isGet)
    const outcome = isIncomplete ? 'incomplete' : ofComplete
    const known = this.site.outcomes.get(outcome)
    if (known !== undefined) return known
    const counter = new OutcomeCounter()
    this.site.outcomes.set(outcome, counter)
    return counter
  }

  /**
   * Call this once for each request. The previous ending is reused if it matches, as it usually
   * does.
   */
  addEnding(details: string): Ending {
    if (!this.#ending?.text || !details.endsWith(this.#ending.text))
      this.#ending = endingOf(details)
    const { hits } = this.#ending
    this.#hits.set(hits, (this.#hits.get(hits) ?? 0) + this.weight)
    return this.#ending
  }

  hits(): Count[] {
    const pools = { pool: this.#pool, sides: this.#rule === '' ? this.#id : '' }
    return [...this.#hits].flatMap(([fields, requests]) => hitsOf(fields, pools, requests))
  }

  add(bytesIn: number, bytesOut: number, ms: number): void {
    this.#counts.bytesIn += this.weight * bytesIn
    this.#counts.bytesOut += this.weight * bytesOut
    addRequest(this.#counts, ms, this.weight)
  }

  /** @param headerMs negative if the backend sent no response */
  addAttempted(bytesIn: number, bytesOut: number, headerMs: number, requestMs: number): void {
    if (headerMs < 0) this.#counts.failed++
    this.add(bytesIn, bytesOut, headerMs < 0 ? requestMs : headerMs)
  }

  /** @param times the lists `$upstream_header_time` and `$upstream_response_time`, with a tab after each */
  addRetried(bytesIn: number, bytesOut: number, times: string): void {
    const [headers, ends] = times.split('\t').map(list => list.split(ATTEMPTS).map(Number))
    let sum = 0
    for (const [at, { counts }] of this.#attempts.entries()) {
      const header = headers?.[at] ?? Number.NaN
      const ms = Math.round(1000 * (header >= 0 ? header : Math.max(0, ends?.[at] || 0)))
      if (!(header >= 0)) counts.failed++
      addRequest(counts, ms)
      sum += ms
    }
    this.add(bytesIn, bytesOut, sum)
  }

  addTo(poolOf: PoolOf): void {
    const counts = { ...withStatus(this.#counts, this.#status), failed: 0 }
    counts.errors = this.#rule === '' ? counts.errors + this.#incomplete : 0
    addCounts(this.site.counts, counts)
    if (this.#rule === '') this.#addToPool(counts, poolOf)
    const { refusals } = this.site
    const refusal = this.#refusal()
    if (refusal !== null) refusals.set(refusal, (refusals.get(refusal) ?? 0) + counts.requests)
  }

  #refusal(): string | null {
    if (this.#rule === '')
      return this.attempts > 0 ? null : (OWN_REFUSALS.get(this.#status) ?? null)
    return this.#rule === 'redirect' && this.#status < 400 ? null : `${this.#rule} ${this.#id}`
  }

  /**
   * Returns the broken-off responses of an attempt. Only the last attempt sends a body, and a 5xx
   * already counts as an error.
   */
  #incompleteOf(attempt: number, status: number): number {
    return attempt === this.attempts - 1 && status < 500 ? this.#incomplete : 0
  }

  /**
   * A request that fails on the canary is retried on the stable pool, and counts there. Its earlier
   * attempts count for the canary.
   */
  #addToPool(counts: Counts, poolOf: PoolOf): void {
    const [pool = '', chosen = pool] = (this.#id || this.#pool).split(' ')
    // A response from the cache has not reached the pool.
    if (pool === '' || this.attempts === 0) return
    const last = poolOf(pool, this.#pool || chosen)
    addCounts(last.counts, counts)
    for (const [at, { address, status, counts: own }] of this.#attempts.entries()) {
      if (!address.includes(':')) continue
      const { servers } = at === this.attempts - 1 ? last : poolOf(pool, chosen)
      const sum = servers.get(address) ?? noCounts()
      servers.set(address, sum)
      const attempts = withStatus(this.attempts > 1 ? own : this.#counts, status)
      addCounts(sum, {
        ...attempts,
        errors: attempts.errors + this.#incompleteOf(at, status),
        bytesIn: 0,
        bytesOut: 0,
        failed: status >= 500 ? attempts.failed : 0,
      })
    }
  }
}

function addRequest(counts: Counts, ms: number, weight = 1): void {
  const { latency } = counts
  const bucket = bucketOf(ms)
  while (latency.length <= bucket) latency.push(0)
  latency[bucket] = (latency[bucket] as number) + weight
  counts.latencyMs += weight * ms
  counts.requests += weight
}

/** A missing status counts as 4xx, like nginx's 499. */
function withStatus(counts: Counts, status: number): Counts {
  const statuses: Counts['statuses'] = [0, 0, 0, 0, 0]
  statuses[status >= 100 ? Math.min(4, Math.floor(status / 100) - 1) : 3] = counts.requests
  return { ...counts, statuses, errors: statuses[4] }
}
