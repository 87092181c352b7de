/**
 * The types of what the collector delivers. A *tally* has the requests that one gateway has counted
 * in one second, by site, pool and backend. A batch has the tallies from one read of nginx's
 * traffic logs. All numbers can be added up, across seconds and across gateways.
 *
 * A `Ranking` lists the most frequent
 * texts with their counts.
 */
import { addSums } from '../../../lib/pure/sums.ts'
import type { Count } from '../../../types/njs-types.ts'
import type { Ranking } from './busiest.ts'
import type { Outcome, OutcomeTally } from './by-path-tally.ts'

/** The counters of one site, pool or backend. */
export interface Counts {
  requests: number
  /** Requests by the class of their status: 1xx to 5xx. */
  readonly statuses: [number, number, number, number, number]
  /**
   * The 5xx responses that did not come from a rule, and the responses that a backend broke off.
   */
  errors: number
  /**
   * For a backend, the attempts that it did not respond to. An attempt that ended because the
   * visitor left is not included.
   */
  failed: number
  /** The byte counts include headers. They are 0 for a backend. */
  bytesIn: number
  bytesOut: number
  /**
   * The number of requests in each bucket of `LATENCY_BOUNDS_MS`, not cumulative. Empty buckets at
   * the end are left out.
   */
  readonly latency: number[]
  /** The sum of the latencies. */
  latencyMs: number
}

export interface SiteTally {
  readonly counts: Counts
  /**
   * The requests that a rule refused, by `KIND ID`. The id may be empty or contain spaces.
   * Redirects do not count.
   */
  readonly refusals: ReadonlyMap<string, number>
  /** The most requested paths, without queries. */
  readonly paths: Ranking
  /** The client addresses with the most requests. */
  readonly addresses: Ranking
  /** The busiest host names and paths for each class of result, such as `notFound`. */
  readonly outcomes: ReadonlyMap<Outcome, OutcomeTally>
}

export interface PoolTally {
  /** The pool that the site's settings name for the requested path. */
  readonly pool: string
  /** The pool to which nginx sent the requests: either `pool` itself or its canary. */
  readonly side: string
  /** Each request counts once, with the status that the visitor got. */
  readonly counts: Counts
  /**
   * The counts by backend address. An attempt is one try of a request on a backend. It counts with
   * the backend's status, or with 502 or 504 if the backend sent no response.
   */
  readonly backends: ReadonlyMap<string, Counts>
}

/**
 * A request belongs to the second in which it ended. The requests of one second may be spread over
 * several tallies, and tallies may arrive out of order.
 */
export interface Tally {
  /** The second, in Unix time. */
  readonly second: number
  /** The tallies by `$server_name`. A `server` block without a name has the key `_`. */
  readonly sites: ReadonlyMap<string, SiteTally>
  readonly pools: readonly PoolTally[]
  /**
   * How many requests each rule has acted on, by `KIND ID`, such as `['header cors', 3]`. The list covers only the
   * rules that nginx applies without a script (`parseRuleHits`). A rule may occur several times.
   */
  readonly hits?: readonly Count[]
}

/** A period in which requests may be missing. Both ends are inclusive, in Unix seconds. */
export interface Gap {
  readonly from: number
  readonly to: number
}

/** What the collector has read since its last batch. */
export interface Batch {
  readonly tallies: readonly Tally[]
  readonly gaps: readonly Gap[]
  /**
   * The position in nginx's logs at which the next batch begins. Store the position and the counts
   * in one transaction, and then pass the position to `Collector.release`. A collector that
   * restarts from the stored position then counts each request exactly once.
   */
  readonly position: string
}

export function emptyCounts(): Counts {
  return {
    requests: 0,
    statuses: [0, 0, 0, 0, 0],
    errors: 0,
    failed: 0,
    bytesIn: 0,
    bytesOut: 0,
    latency: [],
    latencyMs: 0,
  }
}

export function addCounts(sum: Counts, more: Counts): void {
  sum.requests += more.requests
  sum.errors += more.errors
  sum.failed += more.failed
  sum.bytesIn += more.bytesIn
  sum.bytesOut += more.bytesOut
  sum.latencyMs += more.latencyMs
  addSums(sum.statuses, more.statuses)
  addSums(sum.latency, more.latency)
}
