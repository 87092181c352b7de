/** What one gateway has counted in one second. All numbers can be added: across seconds, and across gateways. */
import type { Count } from '../../../model/njs-types.ts'
import type { Ranking } from './busiest.ts'
import type { Outcome, OutcomeTally } from './by-path-tally.ts'

export interface Counts {
  requests: number
  /** Requests by the class of their status: 1xx to 5xx. */
  readonly statuses: [number, number, number, number, number]
  /** The 5xx that no rule gave, and the responses that a backend has broken off. */
  errors: number
  /** Only of a server: attempts that it has not answered. A visitor who left is none. */
  failed: number
  /** With headers. A server has none: 0. */
  bytesIn: number
  bytesOut: number
  /** Requests in each bucket of `LATENCY_BOUNDS_MS`, not cumulative. It ends with its last bucket that is not empty. */
  readonly latency: number[]
  /** The sum of those times. */
  latencyMs: number
}

export type { Ranking }

export interface SiteTally {
  readonly counts: Counts
  /** Requests that a rule has answered, by `KIND ID`. The id may be empty, and may have spaces. Redirects are no refusals. */
  readonly refusals: ReadonlyMap<string, number>
  /** Without queries. */
  readonly paths: Ranking
  readonly addresses: Ranking
  readonly outcomes: ReadonlyMap<Outcome, OutcomeTally>
}

export interface PoolTally {
  /** The pool that the location names. */
  readonly pool: string
  /** The pool that got the requests: `pool` itself, which is the stable side, or its canary. */
  readonly side: string
  /** Each request once, with the status that the visitor got. */
  readonly counts: Counts
  /** By address. Each attempt counts, with the server's status: 502 or 504 if it gave none. */
  readonly servers: ReadonlyMap<string, Counts>
}

/** A request belongs to the second in which it ended. One second may come in several tallies, and after later seconds. */
export interface Tally {
  /** Unix time. */
  readonly second: number
  /** By `$server_name`; `_` for a server without a name. */
  readonly sites: ReadonlyMap<string, SiteTally>
  readonly pools: readonly PoolTally[]
  /** Of rules that have acted in a site without a script, by `KIND ID`. A rule may come several times. */
  readonly hits?: readonly Count[]
}

/** From `from` to `to`, in Unix seconds and including both, requests may be missing. */
export interface Gap {
  readonly from: number
  readonly to: number
}

/** What the collector has read since its last batch. */
export interface Batch {
  readonly tallies: readonly Tally[]
  readonly gaps: readonly Gap[]
  /**
   * Where the next batch begins. Store it together with the sums, in one write, and then `release` it. A collector that starts
   * from the stored position counts no request twice, and loses none.
   */
  readonly position: string
}

export function noCounts(): Counts {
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
  addEach(sum.statuses, more.statuses)
  addEach(sum.latency, more.latency)
}

function addEach(sum: number[], more: readonly number[]): void {
  for (let at = 0; at < more.length; at++) sum[at] = (sum[at] ?? 0) + (more[at] as number)
}
