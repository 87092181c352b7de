/** Limits the memory that the bodies of all requests, or of all responses, take together. */
export class MemoryBudget {
  readonly #bytesMax: number
  /** A `Map` would keep finished requests in memory: see `ShortLived`. */
  readonly #bytesByRequest = new WeakMap<object, number>()
  #held = 0

  constructor(bytesMax: number) {
    this.#bytesMax = bytesMax
  }

  /** Bytes of all bodies that are in memory now. */
  get heldBytes(): number {
    return this.#held
  }

  /** Reserves more memory for one request. Returns false, and reserves nothing, if the budget is exhausted. */
  reserve(incoming: object, bytes: number): boolean {
    if (this.#held + bytes > this.#bytesMax) return false
    this.#held += bytes
    this.#bytesByRequest.set(incoming, (this.#bytesByRequest.get(incoming) ?? 0) + bytes)
    return true
  }

  /** Returns everything that was reserved for this request. */
  release(incoming: object): void {
    const bytes = this.#bytesByRequest.get(incoming)
    if (bytes === undefined) return
    this.#bytesByRequest.delete(incoming)
    this.#held -= bytes
  }
}
