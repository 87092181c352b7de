/**
 * Leaky buckets in nginx's shared memory, one for each limit and visitor.
 *
 * A bucket is one number: the Unix time in ms at which it will be empty. Each request that passes adds its cost, 6,000 ms
 * at 10 requests a minute. The time that is left until then is the visitor's debt.
 *
 * Workers cannot lock a dict, and it has no compare-and-set. So an item expires when its bucket is empty: `add` then lets
 * exactly one worker start the bucket again, and the others use `incr`. A full zone evicts the items that expire first,
 * which are the smallest debts.
 */

/** The part of nginx's shared dict (`type=number`) that buckets use. */
export interface Buckets {
  get(key: string): number | undefined
  add(key: string, value: number, timeoutMs: number): boolean
  set(key: string, value: number, timeoutMs: number): unknown
  incr(key: string, delta: number, initial: number, timeoutMs: number): number
}

export interface Charge {
  readonly key: string
  readonly costMs: number
  /** the greatest debt that is allowed, this request included */
  readonly capacityMs: number
}

/** The debt that this request would leave; less than its cost if the bucket is empty. Changes nothing. */
export function debtWith(buckets: Buckets, request: Charge, now: number): number {
  return (buckets.get(request.key) ?? now) + request.costMs - now
}

/** @returns the debt with this request. If that exceeds the capacity, the request is refused and costs nothing. */
export function charge(buckets: Buckets, request: Charge, now: number): number {
  const key = request.key
  const cost = request.costMs
  const emptyAt = buckets.get(key)
  if (emptyAt === undefined) {
    if (buckets.add(key, now + cost, cost + 1)) return cost
  } else if (emptyAt < now) {
    // Items expire by a clock that lags, and njs before 0.8.5 ignores their timeouts.
    buckets.set(key, now + cost, cost + 1)
    return cost
  }
  const expected = (emptyAt ?? now) + cost - now
  if (expected > request.capacityMs) return expected
  const debt = buckets.incr(key, cost, now, expected + 1) - now
  // Another worker came between. Correct the timeout, and take the cost back if that worker got the last place.
  if (debt > request.capacityMs) buckets.incr(key, -cost, now, debt - cost + 1)
  else if (debt > expected) buckets.incr(key, 0, now, debt + 1)
  return debt
}

/** Takes a charge back, because another limit has refused the request. */
export function refund(buckets: Buckets, request: Charge, now: number): void {
  const debt = (buckets.get(request.key) ?? now) - now
  buckets.incr(request.key, -request.costMs, now, Math.max(0, debt - request.costMs) + 1)
}
