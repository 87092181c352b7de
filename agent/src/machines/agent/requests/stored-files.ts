/**
 * Reads a state machine's assets from the store, so that they take no memory in its process. A response gets all its parts before it
 * begins, so a deployment that deletes them cannot cut it. Responses share the parts, so many slow clients cost no more than one.
 */
import { setImmediate as yieldToEventLoop } from 'node:timers/promises'
import { oneAtATime } from '../../../lib/os/one-at-a-time.ts'
import type { RecordReader, Records } from '../../../platform/records.ts'
import type { StoredRange } from '../../../types/machine-parts.ts'
import { inGroups } from '../records.ts'

export class StoredFiles {
  readonly #node: RecordReader
  readonly #parts: Records<Buffer>
  /** The parts that some response still has, or that the garbage collector has not freed yet. */
  readonly #inMemory = new Map<string, WeakRef<Buffer>>()
  readonly #onFreed = new FinalizationRegistry<string>(hash => {
    if (this.#find(hash) === undefined) this.#inMemory.delete(hash)
  })
  /** With this, a burst of requests reads each part once. */
  readonly #mutex = oneAtATime()

  constructor(node: RecordReader, parts: Records<Buffer>) {
    this.#node = node
    this.#parts = parts
  }

  /** Returns null if a part is not stored. */
  async read({ parts, start, end }: StoredRange): Promise<Buffer[] | null> {
    const chunks: Buffer[] = []
    let offset = 0
    for (const hashes of inGroups(parts)) {
      const known = hashes.map(hash => this.#find(hash))
      const found = known.includes(undefined) ? await this.#mutex(() => this.#load(hashes)) : known
      for (const part of found) {
        if (part === undefined) return null
        const isWhole = start <= offset && offset + part.length <= end
        const from = Math.max(0, start - offset)
        chunks.push(isWhole ? part : part.subarray(from, Math.max(0, end - offset)))
        offset += part.length
      }
    }
    return chunks
  }

  #find(hash: string): Buffer | undefined {
    return this.#inMemory.get(hash)?.deref()
  }

  async #load(hashes: readonly string[]): Promise<(Buffer | undefined)[]> {
    const known = hashes.map(hash => this.#find(hash))
    const lacking = hashes.filter((_, at) => known[at] === undefined)
    if (lacking.length === 0) return known
    // Raft runs between the reads of a large file.
    await yieldToEventLoop()
    const rows = await this.#parts.getMany(this.#node, lacking)
    for (const [hash, row] of rows) {
      if (row === null) continue
      this.#inMemory.set(hash, new WeakRef(row.bytes))
      this.#onFreed.register(row.bytes, hash)
    }
    return hashes.map((hash, at) => known[at] ?? rows.get(hash)?.bytes)
  }
}
