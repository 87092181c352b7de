import { hash } from 'node:crypto'
import type {
  OpenSnapshot,
  SignedSnapshot,
  SnapshotShelf,
} from '../../../../src/server/edges/feed/feed-api.ts'
import { blockEnd } from '../../../../src/server/edges/feed/uplink.ts'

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
