import { messageOf } from '../../../lib/pure/error-message.ts'
import type { SnapshotHeader } from '../../../raft/types.ts'
import { BLOCK_BYTES } from '../../../store/log/snapshot-file.ts'
import { READS_MAX } from './child-feed.ts'
import type { SignedSnapshot, SnapshotShelf } from './feed-api.ts'
import { Rejected, Stuck } from './intake.ts'
import type { Up } from './messages.ts'

/** Fetches one snapshot from the parent. It goes on where an earlier download of the same file has ended. */
export class Download {
  readonly #atLeast: number
  readonly #shelf: SnapshotShelf
  readonly #send: (message: Up) => void
  #header: SnapshotHeader | null = null
  #received = 0
  #requested = 0

  constructor(atLeast: number, shelf: SnapshotShelf, send: (message: Up) => void) {
    this.#atLeast = atLeast
    this.#shelf = shelf
    this.#send = send
    send({ kind: 'want-snapshot', index: atLeast })
  }

  /** @param snapshot verified @returns as `onChunk` */
  async onSnapshot(snapshot: SignedSnapshot): Promise<SnapshotHeader | null> {
    if (this.#header !== null || snapshot.header.position.index < this.#atLeast) {
      throw new Rejected('a snapshot that this edge did not ask for')
    }
    this.#header = snapshot.header
    this.#received = await stored(this.#shelf.begin(snapshot))
    this.#requested = this.#received
    return this.#goOn(snapshot.header, READS_MAX)
  }

  /** @returns the header once the whole file is on the shelf @throws Rejected | Stuck */
  async onChunk(bytes: Uint8Array): Promise<SnapshotHeader | null> {
    const header = this.#header
    const end = this.#received + bytes.length
    if (header === null || end !== blockEnd(this.#received, header.bytes)) {
      throw new Rejected('a part of a snapshot that this edge did not ask for')
    }
    await stored(this.#shelf.append(bytes))
    this.#received = end
    return this.#goOn(header, 1)
  }

  async #goOn(header: SnapshotHeader, reads: number): Promise<SnapshotHeader | null> {
    for (let left = reads; left > 0 && this.#requested < header.bytes; left--) {
      this.#send({ kind: 'read', index: this.#requested })
      this.#requested = blockEnd(this.#requested, header.bytes)
    }
    if (this.#received < header.bytes) return null
    if (await stored(this.#shelf.finish())) return header
    throw new Rejected('a snapshot whose SHA-256 differs from the one that the voter signed')
  }
}

/** Where the chunk of a snapshot ends that begins at `offset`. */
export function blockEnd(offset: number, fileBytes: number): number {
  return Math.min(fileBytes, (Math.floor(offset / BLOCK_BYTES) + 1) * BLOCK_BYTES)
}

function stored<Result>(write: Promise<Result>): Promise<Result> {
  return write.catch(error => {
    throw new Stuck('failed', `it could not store a snapshot: ${messageOf(error)}`)
  })
}
