/** The most frequent texts, each with a count that is never too high. Add lists up with `Busiest`. */
export type Ranking = readonly (readonly [text: string, count: number])[]

/**
 * Finds the most frequent texts of a stream in bounded memory: Space-Saving (Metwally, Agrawal and El Abbadi, 2005), which here
 * evicts half of its entries at a time. It keeps every text that has more than `1 / size` of the stream. A count is exact unless
 * its text was evicted before, and is then too low.
 */
export class Busiest {
  readonly #size: number
  /** `missed` is an upper bound on how often the text occurred before this entry was created. */
  readonly #entries = new Map<string, { count: number; readonly missed: number }>()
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
      .sort((one, other) => other[1] - one[1])
      .slice(0, length)
  }

  #evict(): void {
    const bounds = new Float64Array(this.#entries.size)
    let at = 0
    for (const { count, missed } of this.#entries.values()) bounds[at++] = count + missed
    this.#missed = bounds.sort()[this.#size - 1] as number
    for (const [text, { count, missed }] of this.#entries) {
      if (count + missed <= this.#missed) this.#entries.delete(text)
    }
  }
}
