/**
 * A token bucket that allows a given number of things a second. Unused allowance is saved for a
 * limited time.
 */
export class Budget {
  readonly #savedMsMax: number
  #usedUntil = Number.NEGATIVE_INFINITY

  constructor(savedMsMax: number) {
    this.#savedMsMax = savedMsMax
  }

  /** @returns how many of `wanted` are allowed now */
  take(wanted: number, perSecond: number, now: number): number {
    this.#usedUntil = Math.max(this.#usedUntil, now - this.#savedMsMax)
    const count = Math.min(wanted, Math.floor(((now - this.#usedUntil) * perSecond) / 1000))
    if (count <= 0) return 0
    this.#usedUntil += (count * 1000) / perSecond
    return count
  }
}
