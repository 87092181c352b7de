/**
 * A token bucket with which an agent limits its own work, such as the number of counts that it
 * sends or reads each second. It is unrelated to the rate limits of visitors. Unused tokens
 * accumulate, but the bucket holds at most the tokens of `savedMsMax` milliseconds.
 */
export class Budget {
  readonly #savedMsMax: number
  /**
   * The budget is kept as a point in time. Each item moves this time forward by `1000 / perSecond`
   * ms, and items are allowed until it reaches the present.
   */
  #usedUntil = Number.NEGATIVE_INFINITY

  constructor(savedMsMax: number) {
    this.#savedMsMax = savedMsMax
  }

  /** Returns how many of the requested items are allowed now, and deducts them. */
  take(requested: number, perSecond: number, now: number): number {
    this.#usedUntil = Math.max(this.#usedUntil, now - this.#savedMsMax)
    const count = Math.min(requested, Math.floor(((now - this.#usedUntil) * perSecond) / 1000))
    if (count <= 0) return 0
    this.#usedUntil += (count * 1000) / perSecond
    return count
  }
}
