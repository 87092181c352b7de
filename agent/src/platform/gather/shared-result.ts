/** A question to all edges is costly, so those who ask at about the same time share its result. */

export class SharedResult<Value> {
  /** The newest result, however old. `at`: when it arrived, monotonic ms. */
  last: { readonly value: Value; readonly at: number } | null = null
  readonly #ask: () => Promise<Value>
  #asking: Promise<Value> | null = null

  constructor(ask: () => Promise<Value>) {
    this.#ask = ask
  }

  /** The last result if it is younger than `ageMs`; else the next one. */
  async get(ageMs: number): Promise<Value> {
    if (this.last !== null && performance.now() - this.last.at < ageMs) return this.last.value
    this.#asking ??= this.#ask()
      .then(value => {
        this.last = { value, at: performance.now() }
        return value
      })
      .finally(() => {
        this.#asking = null
      })
    return this.#asking
  }
}
