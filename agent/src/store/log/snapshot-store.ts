import { randomBytes } from 'node:crypto'
import { join } from 'node:path'
import { freeSpace } from '../../lib/os/files.ts'
import { DecodeError } from '../../lib/pure/bytes.ts'
import { reservedBytes } from '../../lib/pure/disk-reserve.ts'
import { messageOf } from '../../lib/pure/error-message.ts'
import type { LogPosition, SnapshotHeader } from '../../raft/types.ts'
import { type Disk, makeDirectoryDurably, systemDisk, writeFileDurably } from './disk.ts'
import {
  checksumFile,
  copyVerified,
  readWholeFile,
  SnapshotDamage,
  VerifiedFile,
  verifyFile,
} from './snapshot-file.ts'
import {
  decodeSnapshotRecord,
  encodeSnapshotRecord,
  type SnapshotRecord,
  storedHeader,
} from './snapshot-record.ts'
import {
  type ReceivedChunk,
  type ReceiveResult,
  SnapshotStaging,
  sameSnapshot,
} from './snapshot-staging.ts'

export { SnapshotDamage } from './snapshot-file.ts'
export { SnapshotRefused, sameSnapshot } from './snapshot-staging.ts'

const RECORD = '.record'
const FILE = '.snapshot'
const BUILD = 'build'
const RESTORE_COPY = 'checked-out'

/** A complete, durable snapshot of this node. Do not change or move its file. */
export interface StoredSnapshot {
  readonly header: SnapshotHeader
  readonly file: string
}

/** A snapshot that the state machine can write to a file. */
export interface SnapshotSource {
  readonly applied: LogPosition & { readonly configuration: Uint8Array }
  /** Writes the file and fsyncs it. */
  writeTo(file: string): Promise<void>
}

export interface SnapshotStoreOptions {
  /** Directory for snapshots alone. Created if missing. */
  readonly directory: string
  /** Number of own snapshots to keep. */
  readonly retain: number
  readonly disk?: Disk
  /** Free disk space for snapshots in a directory. */
  readonly availableBytes?: (directory: string) => Promise<number>
  /** Called with a log message when a damaged snapshot is skipped. */
  readonly onDamage?: (message: string) => void
}

/**
 * The snapshots of a node: those that it has built, and the one that it is receiving. Beside each
 * file is a record with its position and checksums. File names are not trusted, and no part of a
 * file is used or sent before its checksum is verified.
 */
export class SnapshotStore {
  readonly #directory: string
  readonly #retain: number
  readonly #disk: Disk
  readonly #availableBytes: (directory: string) => Promise<number>
  readonly #onDamage: (message: string) => void
  readonly #staging: SnapshotStaging
  /** newest first */
  #stored: readonly SnapshotRecord[] = []
  readonly #pins = new Map<string, number>()
  #building = false
  /** the last use of the staging; the next one waits for it */
  #lastStagingUse: Promise<unknown> = Promise.resolve()

  constructor(options: SnapshotStoreOptions) {
    const { directory, retain, disk = systemDisk, availableBytes = availableOn } = options
    this.#directory = directory
    this.#retain = retain
    this.#disk = disk
    this.#availableBytes = availableBytes
    this.#onDamage = options.onDamage ?? (() => {})
    this.#staging = new SnapshotStaging({ directory, disk, availableBytes })
  }

  /**
   * Deletes unfinished files of the previous process. Must be the first call.
   * @param marked snapshot whose installation has begun: its file is kept
   * @returns the newest snapshot
   */
  async open(marked: SnapshotHeader | null): Promise<StoredSnapshot | null> {
    await makeDirectoryDurably(this.#disk, this.#directory)
    const names = new Set(await this.#disk.list(this.#directory))
    const records: SnapshotRecord[] = []
    for (const name of names) {
      if (!name.endsWith(RECORD) || isStaged(name)) continue
      const found = await this.#load(name.slice(0, -RECORD.length), names)
      if (found !== null) records.push(found)
    }
    this.#stored = records.sort(newestFirst)
    const used = new Set(records.flatMap(({ header }) => [header.id + FILE, header.id + RECORD]))
    for (const name of names) {
      if (isOurs(name) && !isStaged(name) && !used.has(name))
        await this.#disk.remove(join(this.#directory, name))
    }
    await this.#staging.open(marked).catch(error => this.#report(error))
    await this.#removeOldest()
    return this.newest()
  }

  newest(): StoredSnapshot | null {
    const [record] = this.#stored
    return record === undefined ? null : this.#toStored(record)
  }

  /** Whether there is free disk space besides the reserve. */
  async hasFreeSpace(): Promise<boolean> {
    return (await this.#availableBytes(this.#directory)) > 0
  }

  /** Builds a snapshot, one at a time. If it fails or is aborted, its files are deleted. */
  async build({ applied, writeTo }: SnapshotSource, signal?: AbortSignal): Promise<StoredSnapshot> {
    if (this.#building) throw new Error('another snapshot is being built')
    this.#building = true
    const file = join(this.#directory, BUILD)
    try {
      await writeTo(file)
      const { checksums, sha256 } = await checksumFile(this.#disk, file, signal)
      const { index, term, configuration } = applied
      const position = { index, term }
      const id = `${padded(index)}-${padded(term)}-${randomBytes(4).toString('hex')}`
      const header = { position, configuration, id, bytes: checksums.bytes, sha256 }
      return await this.#addStored({ header, checksums, sha256 }, file)
    } catch (error) {
      await this.#removeFiles(name => name.startsWith(BUILD))
      throw error
    } finally {
      this.#building = false
    }
  }

  /** Keeps a snapshot until the returned function is called, for example while it is sent. */
  pin(id: string): () => void {
    this.#pins.set(id, (this.#pins.get(id) ?? 0) + 1)
    let pinned = true
    return () => {
      if (!pinned) return
      pinned = false
      const others = (this.#pins.get(id) ?? 1) - 1
      if (others > 0) this.#pins.set(id, others)
      else this.#pins.delete(id)
      this.#removeOldest().catch(error => this.#report(error))
    }
  }

  /**
   * Opens a snapshot for reading. It stays readable if it is deleted meanwhile.
   * @throws SnapshotDamage, here and at each read
   */
  async read({ header }: StoredSnapshot): Promise<VerifiedFile> {
    const record = this.#recordOf(header.id)
    return VerifiedFile.open(this.#disk, this.#pathOf(header.id), record.checksums)
  }

  /** Deletes a damaged snapshot. */
  async drop({ header }: StoredSnapshot): Promise<void> {
    this.#stored = this.#stored.filter(record => record.header.id !== header.id)
    await this.#remove(header.id)
  }

  /**
   * Copies a snapshot for `restore`, which may change or move the file.
   * @throws SnapshotDamage and deletes the snapshot if it is damaged
   */
  async copyForRestore(stored: StoredSnapshot): Promise<string> {
    const { checksums } = this.#recordOf(stored.header.id)
    const copy = join(this.#directory, RESTORE_COPY)
    await this.dropRestoreCopy()
    try {
      await copyVerified(this.#disk, stored.file, checksums, copy)
      await this.#disk.syncDirectory(this.#directory)
      return copy
    } catch (error) {
      await this.dropRestoreCopy()
      if (error instanceof SnapshotDamage) await this.drop(stored)
      throw error
    }
  }

  /** Deletes the copy if it still exists. */
  dropRestoreCopy(): Promise<void> {
    return this.#removeFiles(name => name.startsWith(RESTORE_COPY))
  }

  /**
   * Stores a chunk of another node's snapshot. A chunk that does not continue the received data is
   * ignored. A chunk of another snapshot replaces them.
   * @throws SnapshotRefused | the error of the operating system; the received data are deleted then
   */
  receive(chunk: ReceivedChunk): Promise<ReceiveResult> {
    return this.#runExclusively(() => this.#staging.receive(chunk))
  }

  /** Records the received snapshot, with its file as it is now, as the one to install. Durable when it resolves. */
  accept(header: SnapshotHeader, signal?: AbortSignal): Promise<void> {
    return this.#runExclusively(() => this.#staging.accept(header, signal))
  }

  /** File of the accepted snapshot with this id; null: none. */
  stagedFile(id: string): string | null {
    return this.#staging.accepted?.header.id === id ? this.#staging.path : null
  }

  /** The verified file for finishing an interrupted installation; null: missing or damaged. */
  async markedFile(header: SnapshotHeader): Promise<string | null> {
    const accepted = this.#staging.accepted
    try {
      if (accepted !== null && sameSnapshot(accepted.header, header)) {
        if (await this.#staging.verify()) return this.#staging.path
      }
      const record = this.#stored.find(stored => sameSnapshot(stored.header, header))
      if (record === undefined) return null
      await verifyFile(this.#disk, this.#pathOf(header.id), record.checksums)
      return this.#pathOf(header.id)
    } catch (error) {
      if (!(error instanceof SnapshotDamage)) throw error
      this.#report(error)
      return null
    }
  }

  /** Makes the accepted snapshot one of the own snapshots. State machines in memory start from it. */
  adopt(header: SnapshotHeader): Promise<StoredSnapshot> {
    return this.#runExclusively(async () => {
      const known = this.#stored.find(record => sameSnapshot(record.header, header))
      const accepted = this.#staging.accepted
      if (known !== undefined) return this.#toStored(known)
      if (accepted === null || !sameSnapshot(accepted.header, header)) {
        throw new Error('only an accepted snapshot can be adopted')
      }
      const stored = await this.#addStored(accepted, this.#staging.path)
      await this.#staging.discard()
      return stored
    })
  }

  /** Deletes the received snapshot. */
  dropStaged(): Promise<void> {
    return this.#runExclusively(() => this.#staging.discard())
  }

  /** Closes open files. */
  async close(): Promise<void> {
    await this.#runExclusively(() => this.#staging.close())
  }

  /** Writes the record before renaming the file. After a crash a record or file without its counterpart is deleted. */
  async #addStored(record: SnapshotRecord, file: string): Promise<StoredSnapshot> {
    const { id } = record.header
    await writeFileDurably(
      this.#disk,
      join(this.#directory, id + RECORD),
      encodeSnapshotRecord(record),
    )
    await this.#disk.rename(file, this.#pathOf(id))
    await this.#disk.syncDirectory(this.#directory)
    this.#stored = [...this.#stored, record].sort(newestFirst)
    await this.#removeOldest()
    return this.#toStored(record)
  }

  async #load(id: string, names: ReadonlySet<string>): Promise<SnapshotRecord | null> {
    // An interrupted build or removal has left only the record.
    if (!names.has(id + FILE)) return null
    try {
      const record = decodeSnapshotRecord(
        await readWholeFile(this.#disk, join(this.#directory, id + RECORD)),
      )
      if (record.header.id !== id) throw new DecodeError(`the record is for ${record.header.id}`)
      const file = await VerifiedFile.open(this.#disk, this.#pathOf(id), record.checksums)
      await file.close()
      return record
    } catch (error) {
      if (!(error instanceof DecodeError || error instanceof SnapshotDamage)) throw error
      this.#onDamage(`skipping the damaged snapshot ${id}: ${error.message}`)
      return null
    }
  }

  async #removeOldest(): Promise<void> {
    const isKept = ({ header }: SnapshotRecord, at: number) =>
      at < this.#retain || this.#pins.has(header.id)
    const removed = this.#stored.filter((record, at) => !isKept(record, at))
    this.#stored = this.#stored.filter(record => !removed.includes(record))
    for (const { header } of removed) await this.#remove(header.id)
  }

  async #remove(id: string): Promise<void> {
    await this.#removeFiles(name => name === id + FILE)
    await this.#removeFiles(name => name === id + RECORD)
  }

  async #removeFiles(matches: (name: string) => boolean): Promise<void> {
    for (const name of await this.#disk.list(this.#directory)) {
      if (matches(name)) await this.#disk.remove(join(this.#directory, name))
    }
  }

  /** Runs one operation on the staging at a time. */
  #runExclusively<T>(use: () => Promise<T>): Promise<T> {
    const used = this.#lastStagingUse.then(use)
    this.#lastStagingUse = used.catch(() => {})
    return used
  }

  #recordOf(id: string): SnapshotRecord {
    const record = this.#stored.find(({ header }) => header.id === id)
    if (record === undefined) throw new SnapshotDamage(`the snapshot ${id} no longer exists`)
    return record
  }

  #toStored(record: SnapshotRecord): StoredSnapshot {
    return { header: storedHeader(record), file: this.#pathOf(record.header.id) }
  }

  #pathOf(id: string): string {
    return join(this.#directory, id + FILE)
  }

  #report(error: unknown): void {
    this.#onDamage(messageOf(error))
  }
}

function newestFirst(a: SnapshotRecord, b: SnapshotRecord): number {
  const one = a.header
  const other = b.header
  return (
    other.position.index - one.position.index ||
    other.position.term - one.position.term ||
    (one.id < other.id ? 1 : -1)
  )
}

/** Whether this program has created the file. Other files are never deleted. */
function isOurs(name: string): boolean {
  return /^(?:build|checked-out)|^[0-9a-z-]+\.(?:record|record\.tmp|snapshot)$/.test(name)
}

/** Files that `SnapshotStaging` manages. */
function isStaged(name: string): boolean {
  return name.startsWith('staging')
}

function padded(value: number): string {
  return String(value).padStart(16, '0')
}

/** Free disk space besides the reserve. */
async function availableOn(directory: string): Promise<number> {
  const { free, whole } = await freeSpace(directory)
  return free - reservedBytes(whole)
}
