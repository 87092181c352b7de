/**
 * Finds the most frequent texts of a stream in bounded memory, such as a site's busiest paths or
 * client addresses. The algorithm is Space-Saving (Metwally, Agrawal and El Abbadi, 2005), except
 * that it evicts half of its entries at a time.
 */

/** The most frequent texts, each with a count that is never too high. */
export type Ranking = readonly (readonly [text: string, count: number])[]

/**
 * A text that makes up more than `1 / size` of the stream is always kept. Its count is exact, or
 * too low if the text was evicted earlier.
 */
export class TopKCounter {
  readonly #size: number
  /** `missed` is an upper bound on how often the text occurred before this entry was created. */
  readonly #entries = new Map<string, { count: number; readonly missed: number }>()
  /** The highest count that an evicted text can have had. */
  #missed = 0

  /** @param size the number of texts that are wanted; at most twice as many are stored */
  constructor(size: number) {
    this.#size = size
  }

  add(text: string, count = 1): void {
    const entry = this.#entries.get(text)
    if (entry !== undefined) {
      entry.count += count
      return
    }
    if (this.#entries.size >= 2 * this.#size) this.#evict()
    this.#entries.set(text, { count, missed: this.#missed })
  }

  /** Returns the most frequent texts, in descending order. */
  top(length: number = this.#size): Ranking {
    return Array.from(this.#entries, ([text, { count }]) => [text, count] as const)
      .sort((a, b) => b[1] - a[1])
      .slice(0, length)
  }

  /** Evicts at least half of the entries: those with the lowest upper bound on their true count. */
  #evict(): void {
    const bounds = new Float64Array(this.#entries.size)
    let index = 0
    for (const { count, missed } of this.#entries.values()) bounds[index++] = count + missed
    this.#missed = bounds.sort()[this.#size - 1] as number
    for (const [text, { count, missed }] of this.#entries) {
      if (count + missed <= this.#missed) this.#entries.delete(text)
    }
  }
}
