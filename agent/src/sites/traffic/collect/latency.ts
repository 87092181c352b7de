/**
 * Defines the buckets of the latency histograms, and estimates percentiles from them. A request's
 * latency is the time until its response begins, so it does not include the duration of a
 * WebSocket, a stream or a download. nginx measures whole milliseconds.
 */

/**
 * The upper bounds of the buckets from 11 to 100 ms. Multiplied by 10, 100 and 1,000, they give the
 * bounds for longer times.
 */
const DECADE = [11, 12, 14, 16, 18, 20, 22, 25, 28, 30, 35, 40, 45, 50, 55, 60, 70, 80, 90, 100]

/**
 * The inclusive upper bound of each bucket: one bucket for each millisecond up to 10 ms, and then
 * bounds that grow by at most a sixth each, up to 100 s. One more bucket holds all longer times.
 * The bounds must never change, because the history stores counts by bucket index.
 */
export const LATENCY_BOUNDS_MS: readonly number[] = [
  ...Array.from({ length: 11 }, (_, ms) => ms),
  ...[1, 10, 100, 1000].flatMap(scale => DECADE.map(bound => bound * scale)),
]

/** Returns the index of the bucket for a latency. */
export function latencyBucketIndex(ms: number): number {
  if (ms <= 10) return ms
  let bucket = 11
  while (ms > (LATENCY_BOUNDS_MS[bucket] ?? ms)) bucket++
  return bucket
}

/**
 * Returns the latency in milliseconds at a quantile, such as 0.95. The value is interpolated
 * linearly within its bucket. Returns null if there are no requests.
 */
export function latencyQuantile(quantile: number, buckets: readonly number[]): number | null {
  let rank = quantile * buckets.reduce((sum, count) => sum + count, 0)
  for (const [bucket, count] of buckets.entries()) {
    if (count > 0 && rank <= count) {
      const lowest = (LATENCY_BOUNDS_MS[bucket - 1] ?? -1) + 1
      return lowest + (((LATENCY_BOUNDS_MS[bucket] ?? lowest) - lowest) * rank) / count
    }
    rank -= count
  }
  return null
}
