/** Batches and snapshots in memory: the last batches of every feeder, and all that an edge without a disk keeps. */
import { hash } from 'node:crypto'
import { BLOCK_BYTES } from '../../log/snapshot-file.ts'
import type {
  BatchShelf,
  OpenSnapshot,
  SignedBatch,
  SignedSnapshot,
  SnapshotShelf,
} from './feed-api.ts'

/** The newest batches, without a gap. */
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
    let [low, high] = [0, this.#batches.length]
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

export class MemorySnapshots implements SnapshotShelf {
  #receiving: { readonly snapshot: SignedSnapshot; readonly chunks: Uint8Array[] } | null = null
  #kept: { readonly snapshot: SignedSnapshot; readonly file: Uint8Array } | null = null

  /** The contents of the last snapshot that `finish` has accepted. */
  get file(): Uint8Array | null {
    return this.#kept?.file ?? null
  }

  async begin(snapshot: SignedSnapshot): Promise<number> {
    const before = this.#receiving
    const chunks = before?.snapshot.header.sha256 === snapshot.header.sha256 ? before.chunks : []
    this.#receiving = { snapshot, chunks }
    return chunks.reduce((sum, { length }) => sum + length, 0)
  }

  async append(bytes: Uint8Array): Promise<void> {
    this.#receiving?.chunks.push(bytes)
  }

  async finish(): Promise<boolean> {
    const received = this.#receiving
    this.#receiving = null
    const file = Buffer.concat(received?.chunks ?? [])
    if (received === null || hash('sha256', file) !== received.snapshot.header.sha256) return false
    this.#kept = { snapshot: received.snapshot, file }
    return true
  }

  async open(): Promise<OpenSnapshot | null> {
    if (this.#kept === null) return null
    const { snapshot, file } = this.#kept
    const read = async (offset: number) => file.subarray(offset, blockEnd(offset, file.length))
    return { ...snapshot, read, close: () => {} }
  }
}

/** Where the chunk of a snapshot ends that begins at `offset`. */
export function blockEnd(offset: number, fileBytes: number): number {
  return Math.min(fileBytes, (Math.floor(offset / BLOCK_BYTES) + 1) * BLOCK_BYTES)
}
