/** Where an edge keeps the batches that it has applied: in `batch-files.ts`, or in memory. */
import type { BatchShelf, SignedBatch } from '../feed/feed-api.ts'

export interface Retention {
  /** The state machine would have the entries up to this one after a power loss. Later ones are always kept. */
  readonly durable: number
  readonly applied: number
  readonly bytesMax: number
  readonly ageMsMax: number
}

export interface BatchStore extends BatchShelf {
  readonly bytes: number
  /** @param after the last entry of the batch before; they may overlap. @throws the error of the disk; call `clear` then */
  append(batch: SignedBatch, after: number): void
  /** At start: the batches that continue the log after this entry without a gap. */
  replay(after: number): AsyncIterable<SignedBatch> | Iterable<SignedBatch>
  /** At start, after `replay`: forgets batches that could not be reached from `index`. */
  endAt(index: number): void
  /** Removes the oldest batches. */
  trim(retention: Retention): void
  clear(): void
  close(): void
}

/** As `BatchShelf.read`. @param batches in order, each continuing the one before */
export function batchesAfter(
  batches: readonly SignedBatch[],
  after: number,
  bytesMax: number,
): SignedBatch[] {
  const found: SignedBatch[] = []
  let bytes = 0
  for (let at = batches.findLastIndex(({ last }) => last <= after) + 1; at < batches.length; at++) {
    const batch = batches[at] as SignedBatch
    bytes += batch.bytes.length
    if (found.length === 0 ? batch.after > after : bytes > bytesMax) break
    found.push(batch)
  }
  return found
}

/** For an edge with the setting `in_memory`. It keeps batches by their size only. */
export class BatchesInMemory implements BatchStore {
  readonly #bytesMax: number
  #batches: SignedBatch[] = []
  bytes = 0

  constructor(bytesMax: number) {
    this.#bytesMax = bytesMax
  }

  oldest(): number | null {
    return this.#batches[0]?.after ?? null
  }

  append(batch: SignedBatch): void {
    if (this.#bytesMax === 0) return
    this.#batches.push(batch)
    this.bytes += batch.bytes.length
    while (this.bytes > this.#bytesMax) this.bytes -= this.#batches.shift()?.bytes.length ?? 0
  }

  async read(after: number, bytesMax: number): Promise<readonly SignedBatch[]> {
    return batchesAfter(this.#batches, after, bytesMax)
  }

  replay(): readonly SignedBatch[] {
    return []
  }

  endAt(): void {}

  trim(): void {}

  clear(): void {
    this.#batches = []
    this.bytes = 0
  }

  close(): void {}
}
