/** Where an edge keeps the batches that it has applied: in `batch-files.ts`, or in memory. */
import type { BatchShelf, SignedBatch } from '../feed/feed-api.ts'
import { MemoryBatches } from '../feed/memory-batches.ts'

export interface Retention {
  /** The state machine would have the entries up to this one after a power loss. Later ones are always kept. */
  readonly durable: number
  readonly applied: number
  readonly bytesMax: number
  readonly ageMsMax: number
}

export interface BatchStore extends BatchShelf {
  /** Their size on disk. */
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

/** For an edge with the setting `in_memory`. It keeps batches by their size only. */
export class BatchesInMemory extends MemoryBatches implements BatchStore {
  /** None on disk. */
  readonly bytes = 0

  append(batch: SignedBatch): void {
    this.add(batch)
  }

  replay(): readonly SignedBatch[] {
    return []
  }

  endAt(): void {}

  trim(): void {}

  close(): void {}
}
