/**
 * Leaky buckets in nginx's shared memory, one for each limit and visitor.
 *
 * A bucket is one number: the Unix time in ms at which it will be empty. Each request that passes adds its cost, 6,000 ms
 * at 10 requests a minute. The time that is left until then is the visitor's debt.
 *
 * Workers cannot lock a dict, and it has no compare-and-set. So an item expires when its bucket is empty: `add` then lets
 * exactly one worker start the bucket again, and the others use `incr`.
 *
 * What must never happen: a bucket is dropped before it is empty. So a new one needs room: handlers/limit-room.ts.
 */

import { type ClearableZone, clearZone } from '../clear-zone.ts'

/** While no more is free, new buckets are rationed. */
export const RESERVE_BYTES = 16_777_216

/** The part of nginx's shared dict (`type=number`) that buckets use. */
export interface Buckets {
  get(key: string): number | undefined
  add(key: string, value: number, timeoutMs: number): boolean
  set(key: string, value: number, timeoutMs: number): unknown
  incr(key: string, delta: number, initial: number, timeoutMs: number): number
  /** @param key only the file of an nginx without shared memory looks at it */
  freeSpace(key: string): number
}

interface Usage extends ClearableZone {
  incr(key: string, delta: number, initial: number): number
}

/** The capacity is the greatest debt that is allowed, this request included. */
export type Rate = readonly [costMs: number, capacityMs: number, ...unknown[]]

/**
 * @returns the debt with this request; infinite if its bucket would need a place of the reserve. If that exceeds the capacity,
 * the request is refused and costs nothing.
 */
export function charge(buckets: Buckets, key: string, rate: Rate, now: number): number {
  const cost = rate[0]
  const capacity = rate[1]
  const emptyAt = buckets.get(key)
  if (emptyAt === undefined) {
    if (buckets.freeSpace(key) <= RESERVE_BYTES) return Infinity
    if (buckets.add(key, now + cost, cost + 1)) return cost
  } else if (emptyAt < now) {
    // Items expire by a clock that lags, and njs before 0.8.5 ignores their timeouts.
    buckets.set(key, now + cost, cost + 1)
    return cost
  }
  const expected = (emptyAt ?? now) + cost - now
  if (expected > capacity) return expected
  const debt = buckets.incr(key, cost, now, expected + 1) - now
  // Another worker came between. Correct the timeout, and take the cost back if that worker got the last place.
  if (debt > capacity) buckets.incr(key, -cost, now, debt - cost + 1)
  else if (debt > expected) buckets.incr(key, 0, now, debt + 1)
  return debt
}

/** Notes the cost of a request that has passed, for the other gateways. @param usage the zone `raft_limit_usage` */
export function recordUsage(usage: Usage, key: string, rate: Rate): void {
  try {
    usage.incr(key, rate[0], 0)
  } catch {
    // The zone fills up while the agent is down. nginx logs each write that fails, and the next ones count more than the old.
    clearZone(usage)
  }
}
