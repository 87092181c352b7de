import type { BatchShelf, SignedBatch } from './feed-api.ts'

/** The newest batches, without a gap. A parent sends these from memory. */
export class MemoryBatches implements BatchShelf {
  readonly #bytesMax: number
  #batches: SignedBatch[] = []
  #bytes = 0

  /** The newest batch is kept even if it is larger. */
  constructor(bytesMax: number) {
    this.#bytesMax = bytesMax
  }

  /** Drops all older batches if entries are missing before this one. */
  add(batch: SignedBatch): void {
    if (batch.after > (this.#batches.at(-1)?.last ?? 0)) this.clear()
    this.#batches.push(batch)
    this.#bytes += batch.bytes.length
    while (this.#bytes > this.#bytesMax && this.#batches.length > 1) {
      this.#bytes -= this.#batches.shift()?.bytes.length ?? 0
    }
  }

  clear(): void {
    this.#batches = []
    this.#bytes = 0
  }

  oldest(): number | null {
    return this.#batches[0]?.after ?? null
  }

  /** The batch with the entry `after + 1`. */
  find(after: number): SignedBatch | null {
    let low = 0
    let high = this.#batches.length
    while (low < high) {
      const middle = (low + high) >>> 1
      if ((this.#batches[middle]?.last ?? 0) > after) high = middle
      else low = middle + 1
    }
    const batch = this.#batches[low]
    return batch !== undefined && batch.after <= after ? batch : null
  }

  async read(after: number, bytesMax: number): Promise<readonly SignedBatch[]> {
    const found: SignedBatch[] = []
    let bytes = 0
    for (let next = this.find(after); next !== null; next = this.find(next.last)) {
      bytes += next.bytes.length
      if (bytes > bytesMax && found.length > 0) break
      found.push(next)
    }
    return found
  }
}
