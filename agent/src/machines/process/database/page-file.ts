/** A database file as raw pages, with their checksums. */
import fs from 'node:fs'
import { dirname, join } from 'node:path'
import { promisify } from 'node:util'
import { type FileLock, lockFile } from '../../../lib/os/file-lock.ts'
import { readError, UnreadableFile } from '../../../lib/os/files.ts'
import {
  applyPatches,
  DATA_FILE,
  PAGE_BYTES,
  PART_BYTES,
  PART_PAGES,
} from '../../shared/database-formats.ts'
import { Checksums, checksumOf } from './checksums.ts'
import { clearLocalFields, type JournalMode, pagesOf, setLocalFields } from './header.ts'

/** `patch` keeps at most so many pages in memory. */
const PATCHED_PAGES = 256

/** This node's file is not what the records say. */
export class FileDamaged extends Error {
  override readonly name = 'FileDamaged'
}

export class PageFile {
  readonly path: string
  /** The checksums can be trusted once their digest has equalled that of the head (rule G2). */
  checksums: Checksums = new Checksums()
  readonly #lock: FileLock
  readonly #descriptor: number
  readonly #buffer = Buffer.alloc(PART_BYTES)
  readonly #patched = Buffer.alloc(PATCHED_PAGES * PAGE_BYTES)
  #counter = 0
  /** The file's status after this process's last write. */
  #stats: fs.Stats

  /** Creates what is missing. @returns null while another process has the file (rule G3) */
  static open(directory: string): PageFile | null {
    fs.mkdirSync(directory, { recursive: true, mode: 0o700 })
    // SQLite reads this when it is first used. /tmp may be too small for sorting a large table.
    Object.assign(process.env, { SQLITE_TMPDIR: dirname(directory) })
    const lockPath = join(directory, 'lock')
    // SQLite would refuse a lock file into which something has written.
    if (fs.statSync(lockPath, { throwIfNoEntry: false })?.size) fs.truncateSync(lockPath)
    const lock = lockFile(lockPath)
    try {
      return lock && new PageFile(join(directory, DATA_FILE), lock)
    } catch (error) {
      lock?.release()
      throw error
    }
  }

  private constructor(path: string, lock: FileLock) {
    this.path = path
    this.#lock = lock
    this.#descriptor = fs.openSync(path, fs.constants.O_RDWR | fs.constants.O_CREAT, 0o600)
    this.#stats = fs.fstatSync(this.#descriptor)
  }

  get bytes(): number {
    return this.#stats.size
  }

  get parts(): number {
    return Math.ceil(this.bytes / PART_BYTES)
  }

  /** The result is valid until the next read. @throws FileDamaged */
  read(first: number, pages = 1): Buffer {
    const content = this.#readInto(this.#buffer.subarray(0, pages * PAGE_BYTES), first)
    for (let at = 0; at < pages; at++)
      if (checksumOf(pageIn(content, at)) !== this.checksums.get(first + at))
        throw new FileDamaged(`page ${first + at + 1} has a wrong checksum`)
    return content
  }

  /** Reads one part, as `read` does. The last part is filled up with zeros. */
  readPart(part: number): Buffer {
    return this.read(part * PART_PAGES, PART_PAGES)
  }

  /** Reads one part without verifying it, and takes the checksums from its content. */
  scanPart(part: number): Buffer {
    this.#noteChecksums(part * PART_PAGES, this.#readInto(this.#buffer, part * PART_PAGES))
    return this.#buffer
  }

  writePart(part: number, content: Buffer): void {
    this.change(() => this.#write(part * PART_PAGES, content))
  }

  /** A page may have been patched before, also by later batches. */
  patch(lists: readonly Uint8Array[]): void {
    const pages = new Map<number, Buffer>()
    const flush = (): void => {
      for (const [page, content] of pages) this.#write(page, content)
      pages.clear()
    }
    const load = (page: number): Buffer => {
      if (pages.size === PATCHED_PAGES) flush()
      const content = this.#readInto(pageIn(this.#patched, pages.size), page)
      pages.set(page, content)
      return content
    }
    this.change(() => {
      for (const patches of lists) applyPatches(patches, page => pages.get(page) ?? load(page))
      flush()
    })
  }

  resize(bytes: number): void {
    if (bytes !== this.bytes) this.change(() => fs.ftruncateSync(this.#descriptor, bytes))
  }

  /** Makes the file a valid SQLite file again after raw writes. */
  prepareFor(mode: JournalMode): void {
    const header = this.read(0)
    this.resize(pagesOf(header) * PAGE_BYTES)
    setLocalFields(header, mode, ++this.#counter)
    this.change(() => writeFully(this.#descriptor, header, 0))
  }

  /** Every write goes through here, also that of SQLite. */
  change(write: () => void): void {
    this.requireUntouched()
    try {
      write()
    } finally {
      this.#stats = fs.fstatSync(this.#descriptor)
    }
  }

  /** SQLite verifies no checksum when it reads, so any other program's write counts as damage. @throws FileDamaged */
  requireUntouched(): void {
    const now = fs.statSync(this.path, { throwIfNoEntry: false })
    const { ino, size, mtimeMs } = this.#stats
    if (now?.ino !== ino || now.size !== size || now.mtimeMs !== mtimeMs)
      throw new FileDamaged('another program has changed or deleted it')
  }

  /** This does not serve durability: much unwritten data would hold up the fsync of the Raft log. */
  flush(): Promise<void> {
    return promisify(fs.fdatasync)(this.#descriptor)
  }

  close(): void {
    fs.closeSync(this.#descriptor)
    this.#lock.release()
  }

  /** What is missing or unreadable counts as zeros. So it fails its checksum, and is written again. */
  #readInto(content: Buffer, first: number): Buffer {
    let length = 0
    try {
      length = fs.readSync(this.#descriptor, content, 0, content.length, first * PAGE_BYTES)
    } catch (error) {
      if (!(readError(this.path, error) instanceof UnreadableFile)) throw error
    }
    if (length < content.length) content.fill(0, length)
    if (first === 0) clearLocalFields(content)
    return content
  }

  #write(first: number, content: Buffer): void {
    writeFully(this.#descriptor, content, first * PAGE_BYTES)
    this.#noteChecksums(first, content)
  }

  #noteChecksums(first: number, content: Buffer): void {
    for (let at = 0; at * PAGE_BYTES < content.length; at++)
      this.checksums.set(first + at, checksumOf(pageIn(content, at)))
  }
}

function pageIn(pages: Buffer, at: number): Buffer {
  return pages.length === PAGE_BYTES
    ? pages
    : pages.subarray(at * PAGE_BYTES, (at + 1) * PAGE_BYTES)
}

/** A disk that becomes full takes a part of a write, and only fails the next one. */
export function writeFully(descriptor: number, bytes: Uint8Array, position: number): void {
  for (let done = 0; done < bytes.length;)
    done += fs.writeSync(descriptor, bytes, done, bytes.length - done, position + done)
}
