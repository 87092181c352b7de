/**
 * The histogram of latencies. A request's latency is the time until its response begins, so the length of a WebSocket, a stream
 * or a download is no part of it. nginx measures whole milliseconds.
 */

const DECADE = [11, 12, 14, 16, 18, 20, 22, 25, 28, 30, 35, 40, 45, 50, 55, 60, 70, 80, 90, 100]

/** Inclusive upper bounds, at most a sixth apart. One more bucket follows, for longer times. Stored counts depend on them. */
export const LATENCY_BOUNDS_MS: readonly number[] = [
  ...Array.from({ length: 11 }, (_, ms) => ms),
  ...[1, 10, 100, 1000].flatMap(scale => DECADE.map(bound => bound * scale)),
]

export function bucketOf(ms: number): number {
  if (ms <= 10) return ms
  let at = 11
  while (ms > (LATENCY_BOUNDS_MS[at] ?? ms)) at++
  return at
}

/** In milliseconds, estimated linearly within its bucket. Null without requests. */
export function latencyQuantile(quantile: number, buckets: readonly number[]): number | null {
  let rank = quantile * buckets.reduce((sum, count) => sum + count, 0)
  for (const [at, count] of buckets.entries()) {
    if (count > 0 && rank <= count) {
      const lowest = (LATENCY_BOUNDS_MS[at - 1] ?? -1) + 1
      return lowest + (((LATENCY_BOUNDS_MS[at] ?? lowest) - lowest) * rank) / count
    }
    rank -= count
  }
  return null
}
