import { createHash, type Hash } from 'node:crypto'
import { join } from 'node:path'
import { DecodeError } from '../../lib/pure/bytes.ts'
import type { SnapshotHeader } from '../../raft/types.ts'
import { type Disk, type DiskFile, writeFileDurably } from './disk.ts'
import { FileAppender } from './file-appender.ts'
import { checksumFile, readWholeFile, SnapshotDamage, verifyFile } from './snapshot-file.ts'
import {
  decodeSnapshotRecord,
  encodeSnapshotRecord,
  type SnapshotRecord,
} from './snapshot-record.ts'

/** Prefix of all files that belong to the snapshot being received, SQLite's journal included. */
const NAME = 'staging'
const RECORD = 'staging.record'
/** Index, term and 8 random hexadecimal digits. The id becomes a file name, so nothing else is accepted from a peer. */
const SNAPSHOT_ID = /^\d{16}-\d{16}-[0-9a-f]{8}$/

/** A chunk of a snapshot file from another node. */
export interface ReceivedChunk {
  readonly header: SnapshotHeader
  readonly offset: number
  readonly bytes: Uint8Array
}

/** `held`: number of bytes received so far. `whole`: the file is complete, with the size and SHA-256 of its header. */
export type ReceiveResult =
  | { readonly kind: 'held'; readonly bytes: number }
  | { readonly kind: 'whole'; readonly file: string }

/** The received data do not match their header, or do not fit on the disk. They were deleted. */
export class SnapshotRefused extends Error {
  override readonly name = 'SnapshotRefused'
}

interface PartialSnapshot {
  readonly header: SnapshotHeader
  readonly file: DiskFile
  readonly appender: FileAppender
  readonly hash: Hash
  held: number
}

export interface StagingOptions {
  readonly directory: string
  readonly disk: Disk
  /** Free disk space for snapshots. */
  readonly availableBytes: (directory: string) => Promise<number>
}

/** The snapshot that is being received. It is durable only once it is whole, so a restart begins again. Not for concurrent calls. */
export class SnapshotStaging {
  readonly #options: StagingOptions
  readonly #path: string
  readonly #recordPath: string
  #partial: PartialSnapshot | null = null
  /** complete and verified, not yet accepted */
  #complete: SnapshotHeader | null = null
  #accepted: SnapshotRecord | null = null

  constructor(options: StagingOptions) {
    this.#options = options
    this.#path = join(options.directory, NAME)
    this.#recordPath = join(options.directory, RECORD)
  }

  /**
   * Deletes what the previous process has left, unless the installation of this snapshot has begun.
   * @throws SnapshotDamage if the installation has begun but its record is damaged; the staging can
   * be used even so
   */
  async open(marked: SnapshotHeader | null): Promise<void> {
    if (marked === null) {
      await this.#removeFiles()
      return
    }
    const record = await this.#readRecord()
    if (record !== null && sameSnapshot(record.header, marked)) this.#accepted = record
  }

  get accepted(): SnapshotRecord | null {
    return this.#accepted
  }

  get path(): string {
    return this.#path
  }

  /**
   * Appends a chunk. One that does not continue the received data is ignored. A chunk of another
   * snapshot replaces them.
   * @throws SnapshotRefused | the error of the operating system; the received data are deleted then
   */
  async receive(chunk: ReceivedChunk): Promise<ReceiveResult> {
    const { header, offset, bytes } = chunk
    const done = this.#accepted?.header ?? this.#complete
    if (done !== null && sameSnapshot(done, header)) return { kind: 'whole', file: this.#path }
    if (!SNAPSHOT_ID.test(header.id)) {
      throw new SnapshotRefused(`invalid snapshot id ${JSON.stringify(header.id)}`)
    }
    try {
      const partial = await this.#begin(header)
      if (bytes.length === 0 || offset !== partial.held) {
        return { kind: 'held', bytes: partial.held }
      }
      return await this.#append(partial, bytes)
    } catch (error) {
      await this.discard()
      throw error
    }
  }

  /** Records the complete file, with its present checksums, as the one to install. Durable when it resolves. */
  async accept(header: SnapshotHeader, signal?: AbortSignal): Promise<void> {
    if (this.#complete === null || !sameSnapshot(this.#complete, header)) {
      throw new Error('only a completely received snapshot can be accepted')
    }
    const { disk } = this.#options
    const record = { header, ...(await checksumFile(disk, this.#path, signal)) }
    // This also makes the name of the snapshot file durable.
    await writeFileDurably(disk, this.#recordPath, encodeSnapshotRecord(record))
    this.#complete = null
    this.#accepted = record
  }

  /** Whether the accepted file exists and is unchanged. @throws SnapshotDamage if it was changed */
  async verify(): Promise<boolean> {
    if (this.#accepted === null) return false
    const { disk, directory } = this.#options
    if (!(await disk.list(directory)).includes(NAME)) return false
    await verifyFile(disk, this.#path, this.#accepted.checksums)
    return true
  }

  /** Deletes the received data. */
  async discard(): Promise<void> {
    const partial = this.#partial
    this.#partial = null
    this.#complete = null
    this.#accepted = null
    await partial?.file.close()
    await this.#removeFiles()
  }

  async close(): Promise<void> {
    const partial = this.#partial
    this.#partial = null
    await partial?.file.close()
  }

  async #begin(header: SnapshotHeader): Promise<PartialSnapshot> {
    if (this.#partial !== null && sameSnapshot(this.#partial.header, header)) {
      return this.#partial
    }
    await this.discard()
    const { disk, directory, availableBytes } = this.#options
    const available = await availableBytes(directory)
    if (available < header.bytes) {
      throw new SnapshotRefused(
        `not enough free disk space: the snapshot has ${header.bytes} bytes, ${available} are available`,
      )
    }
    const file = await disk.open(this.#path, 'create')
    const appender = new FileAppender(file, header.bytes)
    this.#partial = { header, file, appender, hash: createHash('sha256'), held: 0 }
    return this.#partial
  }

  async #append(partial: PartialSnapshot, bytes: Uint8Array): Promise<ReceiveResult> {
    const { header, file, appender, hash } = partial
    if (partial.held + bytes.length > header.bytes) {
      throw new SnapshotRefused(`received more than the ${header.bytes} bytes in the header`)
    }
    await appender.append(bytes)
    hash.update(bytes)
    partial.held += bytes.length
    if (partial.held < header.bytes) return { kind: 'held', bytes: partial.held }
    if (hash.digest('hex') !== header.sha256) {
      throw new SnapshotRefused('the SHA-256 of the file differs from the one in the header')
    }
    await appender.flush()
    this.#partial = null
    this.#complete = header
    await file.close()
    return { kind: 'whole', file: this.#path }
  }

  async #readRecord(): Promise<SnapshotRecord | null> {
    const { disk, directory } = this.#options
    if (!(await disk.list(directory)).includes(RECORD)) return null
    try {
      return decodeSnapshotRecord(await readWholeFile(disk, this.#recordPath))
    } catch (error) {
      if (error instanceof DecodeError) {
        throw new SnapshotDamage(`${this.#recordPath}: ${error.message}`, { cause: error })
      }
      throw error
    }
  }

  async #removeFiles(): Promise<void> {
    const { disk, directory } = this.#options
    for (const name of await disk.list(directory)) {
      if (name.startsWith(NAME)) await disk.remove(join(directory, name))
    }
  }
}

/** Whether two headers are equal in all fields. */
export function sameSnapshot(a: SnapshotHeader, b: SnapshotHeader): boolean {
  return (
    a.id === b.id &&
    a.position.index === b.position.index &&
    a.position.term === b.position.term &&
    a.bytes === b.bytes &&
    a.sha256 === b.sha256 &&
    Buffer.compare(a.configuration, b.configuration) === 0
  )
}
