/** The values of a histogram in the form of Prometheus: counts are cumulative. */
export interface HistogramView {
  /** `count` observations were at most `upTo`. The last `upTo` is infinite. */
  readonly buckets: readonly { readonly upTo: number; readonly count: number }[]
  readonly sum: number
}

/** Bucket bounds in seconds: from a write into a disk's cache to a stall that costs the leadership. */
export const LATENCY_BOUNDS_SECONDS: readonly number[] = [
  0.0001, 0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 10,
]

/** Counts observations by size. `observe` is cheap enough for every request. */
export class Histogram {
  readonly #bounds: readonly number[]
  readonly #counts: Float64Array
  #sum = 0

  /** @param bounds upper bounds, ascending, inclusive */
  constructor(bounds: readonly number[] = LATENCY_BOUNDS_SECONDS) {
    this.#bounds = bounds
    this.#counts = new Float64Array(bounds.length + 1)
  }

  observe(value: number): void {
    const bounds = this.#bounds
    let at = 0
    while (at < bounds.length && value > (bounds[at] as number)) at++
    this.#counts[at] = (this.#counts[at] as number) + 1
    this.#sum += value
  }

  /** Adds the `counts` of a histogram with the same bounds, and the sum of its values. */
  add(counts: readonly number[], sum: number): void {
    for (const [at, own] of this.#counts.entries()) this.#counts[at] = own + (counts[at] ?? 0)
    this.#sum += sum
  }

  /** Observations in each bucket, not cumulative. */
  counts(): number[] {
    return Array.from(this.#counts)
  }

  view(): HistogramView {
    let count = 0
    const buckets = Array.from(this.#counts, (own, at) => {
      count += own
      return { upTo: this.#bounds[at] ?? Number.POSITIVE_INFINITY, count }
    })
    return { buckets, sum: this.#sum }
  }
}

/**
 * Estimates a quantile as Prometheus' `histogram_quantile` does: linearly within its bucket. Null without observations.
 * @param counts observations in each bucket of `LATENCY_BOUNDS_SECONDS`, not cumulative
 */
export function quantileOf(quantile: number, counts: readonly number[]): number | null {
  let rank = quantile * counts.reduce((sum, count) => sum + count, 0)
  for (let at = 0; at < counts.length; at++) {
    const count = counts[at] as number
    if (count > 0 && rank <= count) {
      const lower = LATENCY_BOUNDS_SECONDS[at - 1] ?? 0
      return lower + (((LATENCY_BOUNDS_SECONDS[at] ?? lower) - lower) * rank) / count
    }
    rank -= count
  }
  return null
}
