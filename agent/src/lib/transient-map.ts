/** Insertions after which the entries move to a new `Map`, unless there are more entries than that. */
const INSERTIONS_MAX = 1024

/**
 * A long-lived map whose entries stay for one request only.
 *
 * A `Map` replaces its hash table after some dozen deletions. Once one table is in V8's old generation, all later ones are
 * allocated there. The replaced tables keep their entries alive until the next full collection, so every request is copied
 * twice and promoted. A new `Map` begins in the young generation again.
 */
export class TransientMap<Key, Value> {
  #map = new Map<Key, Value>()
  #insertions = 0

  get size(): number {
    return this.#map.size
  }

  get(key: Key): Value | undefined {
    return this.#map.get(key)
  }

  /** Must not be called during an iteration. */
  set(key: Key, value: Value): void {
    if (++this.#insertions > Math.max(INSERTIONS_MAX, this.#map.size)) {
      this.#map = new Map(this.#map)
      this.#insertions = 0
    }
    this.#map.set(key, value)
  }

  delete(key: Key): void {
    this.#map.delete(key)
  }

  clear(): void {
    this.#map.clear()
  }

  [Symbol.iterator](): Iterator<[Key, Value]> {
    return this.#map.entries()
  }
}
