/**
 * The snapshot that an edge is receiving, and the last one that it has received, which it keeps for its children. An
 * unfinished file outlives a restart, so that a large snapshot gets through a bad line. Nothing is fsynced: `finish`
 * verifies the whole file.
 */

import { appendFile, copyFile, mkdir, readdir, rename, rm, stat } from 'node:fs/promises'
import { join } from 'node:path'
import { freeSpace } from '../../../lib/os/files.ts'
import { removeSqliteFile } from '../../../lib/os/sqlite-files.ts'
import { assert } from '../../../lib/pure/assert.ts'
import { reservedBytes } from '../../../lib/pure/disk-reserve.ts'
import { systemDisk } from '../../../store/log/disk.ts'
import { checksumFile, type FileChecksums, VerifiedFile } from '../../../store/log/snapshot-file.ts'
import type { OpenSnapshot, SignedSnapshot, SnapshotShelf } from '../feed/feed-api.ts'

const PART = '.part'
const WHOLE = 'whole'
const COPY = 'copy'

export class ReceivedSnapshots implements SnapshotShelf {
  readonly #directory: string
  readonly #isForChildren: boolean
  #receiving: SignedSnapshot | null = null
  #whole: { readonly snapshot: SignedSnapshot; readonly checksums: FileChecksums } | null = null
  bytesReceived = 0

  /** @param directory for these files alone; created when the first snapshot arrives */
  constructor(directory: string, isForChildren: boolean) {
    this.#directory = directory
    this.#isForChildren = isForChildren
  }

  /** The last entry in the snapshot that is kept for children. */
  get keptIndex(): number | null {
    return this.#whole?.snapshot.header.position.index ?? null
  }

  async begin(snapshot: SignedSnapshot): Promise<number> {
    const { sha256, bytes } = snapshot.header
    assert(/^[0-9a-f]{64}$/.test(sha256), 'a signed SHA-256 is hexadecimal')
    await mkdir(this.#directory, { recursive: true, mode: 0o700 })
    await this.#remove(name => name.endsWith(PART) && name !== sha256 + PART)
    this.#receiving = snapshot
    await this.append(new Uint8Array(0))
    const { size } = await stat(this.#partPath())
    const { free, whole } = await freeSpace(this.#directory)
    const needed = bytes * (this.#isForChildren ? 2 : 1) - size + reservedBytes(whole)
    if (free >= needed) return size
    throw new Error(
      `a snapshot needs ${Math.ceil(needed)} free bytes at ${this.#directory}, and there are ${free}: free some disk space`,
    )
  }

  async append(bytes: Uint8Array): Promise<void> {
    await appendFile(this.#partPath(), bytes, { mode: 0o600 })
    this.bytesReceived += bytes.length
  }

  async finish(): Promise<boolean> {
    const part = this.#partPath()
    const snapshot = this.#receiving
    this.#receiving = null
    const { checksums, sha256 } = await checksumFile(systemDisk, part)
    if (snapshot === null || sha256 !== snapshot.header.sha256) {
      await rm(part, { force: true })
      return false
    }
    this.#whole = null
    await rename(part, join(this.#directory, WHOLE))
    this.#whole = { snapshot, checksums }
    return true
  }

  async open(): Promise<OpenSnapshot | null> {
    const whole = this.#whole
    if (whole === null || !this.#isForChildren) return null
    const path = join(this.#directory, WHOLE)
    const file = await VerifiedFile.open(systemDisk, path, whole.checksums).catch(() => null)
    const forget = () => {
      if (this.#whole === whole) this.#whole = null
    }
    if (file === null) {
      forget()
      return null
    }
    const read = (offset: number) =>
      file.read(offset).catch(error => {
        forget()
        throw error
      })
    return { ...whole.snapshot, read, close: () => void file.close().catch(() => {}) }
  }

  /** Gives `use` a file with the snapshot that `finish` has accepted. It may change or move that file. */
  async withFile(use: (file: string) => Promise<void>): Promise<void> {
    const whole = join(this.#directory, WHOLE)
    const copy = join(this.#directory, COPY)
    try {
      removeSqliteFile(copy)
      if (this.#isForChildren) await copyFile(whole, copy)
      else {
        this.#whole = null
        await rename(whole, copy)
      }
      await use(copy)
    } finally {
      await this.#remove(name => name.startsWith(COPY))
    }
  }

  /** Deletes all but an unfinished snapshot. Children that read the kept one can go on. */
  async forgetKept(): Promise<void> {
    this.#whole = null
    await this.#remove(name => !name.endsWith(PART))
  }

  #partPath(): string {
    assert(this.#receiving !== null, 'a snapshot is being received')
    return join(this.#directory, this.#receiving.header.sha256 + PART)
  }

  async #remove(matches: (name: string) => boolean): Promise<void> {
    const names = await readdir(this.#directory).catch(() => [])
    for (const name of names.filter(matches)) await rm(join(this.#directory, name), { force: true })
  }
}
