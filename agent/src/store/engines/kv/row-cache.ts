import type { StoredRow } from '../../api/kv/row.ts'

/** The cache has two generations and so at most twice this size. */
const GENERATION_BYTES = 8 * 1024 * 1024
/**
 * Larger values are not cached: reading them costs much more than the SQL statement that the cache
 * saves.
 */
const VALUE_BYTES_MAX = 16 * 1024
/** Memory of a row besides key and value, measured. */
const OVERHEAD_BYTES = 700

/**
 * Rows of the table `kv` that were read recently. A hit saves a SQL statement, which takes and
 * releases SQLite's file locks while no transaction is open. Every change of a row in the table
 * must call `forget` or `refresh`.
 *
 * When the young generation is full, it becomes the old one, and the old one is dropped. Rows that
 * are read again move to the young generation. This comes close to LRU without its list.
 */
export class RowCache {
  /** by key as text, one character per byte */
  #young = new Map<string, StoredRow>()
  #old = new Map<string, StoredRow>()
  #youngBytes = 0

  find(keyText: string): StoredRow | null {
    const young = this.#young.get(keyText)
    if (young !== undefined) return young
    const old = this.#old.get(keyText)
    if (old === undefined) return null
    this.add(keyText, old)
    return old
  }

  add(keyText: string, row: StoredRow): void {
    const { length } = row.value
    if (length > VALUE_BYTES_MAX) return
    if (this.#youngBytes >= GENERATION_BYTES) {
      this.#old = this.#young
      this.#young = new Map()
      this.#youngBytes = 0
    }
    this.#young.set(keyText, row)
    this.#youngBytes += keyText.length + length + OVERHEAD_BYTES
  }

  /** Replaces a row that is cached: a key that is both read and written then stays a hit. */
  refresh(keyText: string, read: (key: Uint8Array) => StoredRow): void {
    const generation = this.#young.has(keyText) ? this.#young : this.#old
    const cached = generation.get(keyText)
    if (cached === undefined) return
    const row = read(cached.key)
    this.forget(keyText)
    // A longer value would have to be counted.
    if (row.value.length > cached.value.length) return
    generation.set(keyText, { ...row, value: Buffer.copyBytesFrom(row.value) })
  }

  forget(keyText: string): void {
    this.#young.delete(keyText)
    this.#old.delete(keyText)
  }

  clear(): void {
    this.#young = new Map()
    this.#old = new Map()
    this.#youngBytes = 0
  }
}
