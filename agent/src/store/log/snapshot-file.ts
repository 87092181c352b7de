import { createHash } from 'node:crypto'
import { UnreadableFile } from '../../lib/os/files.ts'
import { crc32c } from '../../lib/pure/crc32c.ts'
import type { Disk, DiskFile } from './disk.ts'
import { FileAppender } from './file-appender.ts'

/** Snapshot files are read, verified and sent in blocks of this size, each with its own checksum. */
export const BLOCK_BYTES = 256 * 1024

/** Checksums of a file. */
export interface FileChecksums {
  readonly bytes: number
  /** CRC-32C of each block; the last block can be shorter. */
  readonly blocks: readonly number[]
}

/** A stored snapshot file was changed or is incomplete. */
export class SnapshotDamage extends Error {
  override readonly name = 'SnapshotDamage'
}

/**
 * Computes the checksums of a file.
 * @param signal aborts after the current block
 */
export async function checksumFile(
  disk: Disk,
  path: string,
  signal?: AbortSignal,
): Promise<{ readonly checksums: FileChecksums; readonly sha256: string }> {
  const hash = createHash('sha256')
  return withFile(disk, path, async file => {
    const blocks: number[] = []
    let at = 0
    for (;;) {
      const bytes = await file.read(at, BLOCK_BYTES)
      if (bytes.length > 0) {
        hash.update(bytes)
        blocks.push(crc32c(bytes, 0, bytes.length))
        at += bytes.length
      }
      if (bytes.length < BLOCK_BYTES) {
        return { checksums: { bytes: at, blocks }, sha256: hash.digest('hex') }
      }
      signal?.throwIfAborted()
    }
  })
}

/** A file with known checksums. Every read is verified. */
export class VerifiedFile {
  readonly #file: DiskFile
  readonly #path: string
  readonly #checksums: FileChecksums

  private constructor(file: DiskFile, path: string, checksums: FileChecksums) {
    this.#file = file
    this.#path = path
    this.#checksums = checksums
  }

  /** @throws SnapshotDamage if the file size differs */
  static async open(disk: Disk, path: string, checksums: FileChecksums): Promise<VerifiedFile> {
    const file = await disk.open(path, 'existing')
    const bytes = await file.size()
    if (bytes === checksums.bytes) return new VerifiedFile(file, path, checksums)
    await file.close()
    throw new SnapshotDamage(`${path} has ${bytes} bytes instead of ${checksums.bytes}`)
  }

  /**
   * Reads from `offset` to the end of its block; empty at the end of the file.
   * @throws SnapshotDamage if the checksum does not match
   */
  async read(offset: number): Promise<Uint8Array> {
    const number = Math.floor(offset / BLOCK_BYTES)
    const start = number * BLOCK_BYTES
    if (offset >= this.#checksums.bytes) return new Uint8Array(0)
    const length = Math.min(BLOCK_BYTES, this.#checksums.bytes - start)
    const bytes = await readable(this.#file.read(start, length))
    const isWhole =
      bytes.length === length && crc32c(bytes, 0, length) === this.#checksums.blocks[number]
    if (!isWhole)
      throw new SnapshotDamage(`${this.#path} is damaged between ${start} and ${start + length}`)
    return bytes.subarray(offset - start)
  }

  close(): Promise<void> {
    return this.#file.close()
  }
}

/** Reads and verifies the whole file. @throws SnapshotDamage */
export async function verifyFile(
  disk: Disk,
  path: string,
  checksums: FileChecksums,
  onBlock: (bytes: Uint8Array, at: number) => Promise<void> = async () => {},
): Promise<void> {
  const file = await VerifiedFile.open(disk, path, checksums)
  try {
    for (let at = 0; at < checksums.bytes; at += BLOCK_BYTES) {
      await onBlock(await file.read(at), at)
    }
  } finally {
    await file.close()
  }
}

/** Copies a file and verifies it. The copy is durable after `syncDirectory`. @throws SnapshotDamage */
export async function copyVerified(
  disk: Disk,
  path: string,
  checksums: FileChecksums,
  to: string,
): Promise<void> {
  const copy = await disk.open(to, 'create')
  try {
    const appender = new FileAppender(copy, checksums.bytes)
    await verifyFile(disk, path, checksums, bytes => appender.append(bytes))
    await appender.flush()
  } finally {
    await copy.close()
  }
}

/** For small files only. @throws SnapshotDamage if the disk cannot read it */
export async function readWholeFile(disk: Disk, path: string): Promise<Uint8Array> {
  return withFile(disk, path, async file => readable(file.read(0, await file.size())))
}

/** What the disk cannot read counts as damaged. @throws SnapshotDamage */
function readable(read: Promise<Uint8Array>): Promise<Uint8Array> {
  return read.catch(error => {
    if (!(error instanceof UnreadableFile)) throw error
    throw new SnapshotDamage(error.message, { cause: error })
  })
}

async function withFile<T>(
  disk: Disk,
  path: string,
  use: (file: DiskFile) => Promise<T>,
): Promise<T> {
  const file = await disk.open(path, 'existing')
  try {
    return await use(file)
  } finally {
    await file.close()
  }
}
