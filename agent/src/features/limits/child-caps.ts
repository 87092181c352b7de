/** What a host believes of the edges that it feeds. An edge may be stolen, and can then report whatever it likes. */
import { Budget } from './budget.ts'
import { FleetBuckets, LATE_MS } from './fleet-buckets.ts'
import type { KnownLimit } from './limit.ts'

export interface Child {
  readonly name: string
  /** It may have children, and report for them. */
  readonly feeds: boolean
}

/** Costs a second of all children together, and of one. */
export const TIER_COSTS_PER_SECOND = 40_000
const EDGE_COSTS_PER_SECOND = 2_000
const FEEDER_COSTS_PER_SECOND = 20_000
/** A feeder counts as so many edges. */
const FEEDER_EDGES = 64
/** Of the tier's costs, a feeder gets as much as so many other edges. */
const FEEDER_WEIGHT = 16
/** A child whose notices were held up sends more than its share at once. */
const TOLERANCE = 2
/** A notice is as much work as so many costs. */
const NOTICE_COSTS = 2
const PAIRS_MAX = 100_000

export class ChildCaps {
  readonly #children = new Map<string, { readonly feeds: boolean; readonly budget: Budget }>()
  /** By bucket and child: what that child alone has added. */
  readonly #added = new FleetBuckets(PAIRS_MAX)
  #weights = 0

  /** The children that have sent a notice. */
  names(): string[] {
    return [...this.#children.keys()]
  }

  forget(name: string): void {
    const child = this.#children.get(name)
    if (this.#children.delete(name)) this.#weights -= child?.feeds ? FEEDER_WEIGHT : 1
  }

  /** The costs that a child may send each second. */
  shareOf(name: string): number {
    const [weight, most] = this.#children.get(name)?.feeds
      ? [FEEDER_WEIGHT, FEEDER_COSTS_PER_SECOND]
      : [1, EDGE_COSTS_PER_SECOND]
    return Math.min(most, (TIER_COSTS_PER_SECOND * weight) / Math.max(1, this.#weights))
  }

  /** Whether a further notice of this child is read. */
  admitsNotice(child: Child, now: number): boolean {
    return this.admitsCounts(child, NOTICE_COSTS, now) === NOTICE_COSTS
  }

  /** How many of its costs are read. */
  admitsCounts({ name, feeds }: Child, count: number, now: number): number {
    let child = this.#children.get(name)
    if (child?.feeds !== feeds) {
      this.forget(name)
      child = { feeds, budget: new Budget(2 * LATE_MS) }
      this.#children.set(name, child)
      this.#weights += feeds ? FEEDER_WEIGHT : 1
    }
    return child.budget.take(count, TOLERANCE * this.shareOf(name), now)
  }

  /** The part of a cost that the child's nginx can have charged: one burst, and then the limit's rate. */
  admitsCost(
    child: Child,
    [key, ms]: readonly [string, number],
    limit: KnownLimit,
    now: number,
  ): number {
    if (!child.feeds && !limit.isFor(child.name)) return 0
    const pair = `${key} ${child.name}`
    const most = (limit.capacityMs + LATE_MS) * (child.feeds ? FEEDER_EDGES : 1)
    const cost = Math.min(ms, most - this.#added.debtOf(pair, now))
    if (cost > 0) this.#added.add({ costs: [[pair, cost]], since: now, isLocal: true }, now)
    return cost
  }

  sweep(now: number): void {
    this.#added.sweep(now)
  }
}
