/**
 * Values by number, for those that come and go by the thousand, such as requests.
 *
 * A `Map` would keep deleted values until the next full garbage collection: V8 links each table that it has replaced to the next
 * one, so one such table in the old generation keeps all later ones alive.
 */
export class ShortLived<Value> {
  readonly #values: Record<number, Value> = Object.create(null)

  get(id: number): Value | undefined {
    return this.#values[id]
  }

  has(id: number): boolean {
    return id in this.#values
  }

  set(id: number, value: Value): void {
    this.#values[id] = value
  }

  delete(id: number): void {
    delete this.#values[id]
  }

  values(): Value[] {
    return Object.values(this.#values)
  }
}
