/**
 * Edges form a tree, and each edge reports the usage of rate limits to its parent. This file limits
 * how much a parent accepts from its children. An attacker who controls an edge could otherwise
 * flood the parent, or lock visitors out with invented usage. tree-neighbours.ts and tree-counts.ts
 * apply these caps.
 *
 * Children report *costs* in notices (small messages). A cost is the time in ms by which requests
 * have filled one bucket, which is one visitor's counter for one limit (fleet-buckets.ts). Both the
 * number of costs a second and their size are capped.
 */

import type { Clock } from '../../lib/os/clock.ts'
import type { Allowance } from '../../lib/pure/allowance.ts'
import { FleetBuckets, LATE_MS, timeAllowance } from './fleet-buckets.ts'
import type { KnownLimit } from './limit.ts'

export interface Child {
  readonly name: string
  /**
   * Whether the child is a feeder: an edge that may have children of its own, and reports their
   * costs too.
   */
  readonly feeds: boolean
}

/** The maximum number of costs that a host accepts each second from all its children together. */
export const ALL_CHILDREN_COSTS_PER_SECOND = 40_000
/** The maximum number of costs a second from one edge that is not a feeder, and from one feeder. */
const EDGE_COSTS_PER_SECOND = 2_000
const FEEDER_COSTS_PER_SECOND = 20_000
/**
 * A feeder reports for many edges, so it may add this many times as much to a bucket as a plain
 * edge may.
 */
const FEEDER_EDGES = 64
/**
 * The children divide `ALL_CHILDREN_COSTS_PER_SECOND` by weight. A plain edge has the weight 1, and
 * a feeder has this weight.
 */
const FEEDER_WEIGHT = 16
/**
 * Notices that the network has delayed arrive all at once. So the host accepts this multiple of the
 * rate that it has assigned to a child.
 */
const TOLERANCE = 2
/**
 * Each notice counts as this many costs against the child's budget, so that a flood of empty
 * notices is limited too.
 */
const NOTICE_COSTS = 2
/** The maximum number of pairs of bucket and child that are tracked. */
const BUCKET_CHILD_PAIRS_MAX = 100_000

export class ChildCaps {
  /** Each child's budget is a token bucket for the number of costs that it may send. */
  readonly #children = new Map<string, { readonly feeds: boolean; readonly budget: Allowance }>()
  /**
   * Tracks how much each child has added to each visitor's bucket. The keys are
   * `BUCKET_KEY CHILD_NAME`.
   */
  readonly #added = new FleetBuckets(BUCKET_CHILD_PAIRS_MAX)
  readonly #clock: Pick<Clock, 'now'>
  #totalWeight = 0

  constructor(clock: Pick<Clock, 'now'>) {
    this.#clock = clock
  }

  /** Returns the names of the children that have sent a notice. */
  names(): string[] {
    return [...this.#children.keys()]
  }

  forget(name: string): void {
    const child = this.#children.get(name)
    if (this.#children.delete(name)) this.#totalWeight -= child?.feeds ? FEEDER_WEIGHT : 1
  }

  /** Returns how many costs a child may send each second. */
  costsPerSecondOf(name: string): number {
    const [weight, max] = this.#children.get(name)?.feeds
      ? [FEEDER_WEIGHT, FEEDER_COSTS_PER_SECOND]
      : [1, EDGE_COSTS_PER_SECOND]
    return Math.min(max, (ALL_CHILDREN_COSTS_PER_SECOND * weight) / Math.max(1, this.#totalWeight))
  }

  /** Deducts one notice from the child's budget, and returns whether the notice may be read. */
  tryAdmitNotice(child: Child): boolean {
    return this.takeCostAllowance(child, NOTICE_COSTS) === NOTICE_COSTS
  }

  /**
   * Returns how many of the child's `count` costs may be read now, and deducts them from its
   * budget. A child that is not known yet is registered first.
   */
  takeCostAllowance({ name, feeds }: Child, count: number): number {
    let child = this.#children.get(name)
    if (child?.feeds !== feeds) {
      this.forget(name)
      // Unused allowance is saved for twice `LATE_MS`, the time after which a report counts as
      // late.
      child = { feeds, budget: timeAllowance(2 * LATE_MS, this.#clock) }
      this.#children.set(name, child)
      this.#totalWeight += feeds ? FEEDER_WEIGHT : 1
    }
    return child.budget.takeUpTo(count, 1000 / (TOLERANCE * this.costsPerSecondOf(name)))
  }

  /**
   * Returns how many ms of a reported cost are accepted; 0 or less means none. `key` names the
   * visitor's bucket. An honest nginx lets a visitor send one burst, and after that only requests
   * at the limit's rate. So whatever a child reports beyond that amount is discarded.
   */
  acceptCostMs(
    child: Child,
    [key, ms]: readonly [string, number],
    limit: KnownLimit,
    now: number,
  ): number {
    // An edge outside the limit's group of gateways has no costs to report for it.
    if (!child.feeds && !limit.isFor(child.name)) return 0
    const pair = `${key} ${child.name}`
    // `capacityMs` is the size of one burst, and `LATE_MS` allows for delayed reports. `debtOf`
    // returns how much of this child's earlier costs has not drained yet.
    const max = (limit.capacityMs + LATE_MS) * (child.feeds ? FEEDER_EDGES : 1)
    const cost = Math.min(ms, max - this.#added.debtOf(pair, now))
    // `isLocal` keeps the bucket from being queued for nginx.
    if (cost > 0) this.#added.add({ costs: [[pair, cost]], since: now, isLocal: true }, now)
    return cost
  }

  /** Forgets the pairs of bucket and child whose costs have drained. */
  sweep(now: number): void {
    this.#added.sweep(now)
  }
}
