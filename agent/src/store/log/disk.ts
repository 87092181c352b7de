import fs from 'node:fs'
import { mkdir, readdir, rename, unlink } from 'node:fs/promises'
import { dirname } from 'node:path'
import { promisify } from 'node:util'
import { lockFile } from '../../lib/os/file-lock.ts'
import { codeOf, readError, syncDirectory } from '../../lib/os/files.ts'

/** An open file. Except for `UnreadableFile`, every method rejects with the unchanged error of the operating system. */
export interface DiskFile {
  /** Resolves when all bytes are durable. If it rejects, any part of them may have been written. */
  write(bytes: Uint8Array, at: number): Promise<void>
  /** Returns `length` bytes, or fewer at the end of the file. @throws UnreadableFile */
  read(at: number, length: number): Promise<Uint8Array>
  size(): Promise<number>
  /** Shortens the file. The new length is durable when the promise resolves. */
  truncate(length: number): Promise<void>
  close(): Promise<void>
}

/** The file system calls that log and snapshots use. Tests replace it by a simulated disk that fails on command. */
export interface Disk {
  /** File names in a directory, in any order. */
  list(directory: string): Promise<string[]>
  /** Returns false if the directory exists already. The new one is durable after `syncDirectory` of its parent. */
  makeDirectory(path: string): Promise<boolean>
  /** `create` makes a new file or empties an existing one. Its name is durable after `syncDirectory`. */
  open(path: string, mode: 'create' | 'existing'): Promise<DiskFile>
  rename(from: string, to: string): Promise<void>
  remove(path: string): Promise<void>
  /** Makes created, renamed and deleted names in this directory durable (rule C7). */
  syncDirectory(path: string): Promise<void>
  /** Locks a file until `release` or the end of the process; null: another process, or this one, holds the lock. */
  lock(path: string): { release(): void } | null
}

const openFd = promisify(fs.open)
const readFd = promisify(fs.read)
const { O_CREAT, O_DSYNC, O_RDWR, O_TRUNC } = fs.constants

/** The file system of this host. */
export const systemDisk: Disk = {
  list: directory => readdir(directory),
  async makeDirectory(path) {
    try {
      await mkdir(path, { mode: 0o700 })
      return true
    } catch (cause) {
      if (codeOf(cause) === 'EEXIST') return false
      throw cause
    }
  },
  async open(path, mode) {
    // With O_DSYNC each write is durable when it returns: one call in the thread pool instead of two.
    const flags = O_RDWR | O_DSYNC | (mode === 'create' ? O_CREAT | O_TRUNC : 0)
    return new SystemFile(path, await openFd(path, flags, 0o600))
  },
  rename: (from, to) => rename(from, to),
  remove: path => unlink(path),
  syncDirectory,
  lock: lockFile,
}

/** Uses callbacks and a bare file descriptor: measurably faster than FileHandle, and every write passes here. */
class SystemFile implements DiskFile {
  readonly #path: string
  readonly #fd: number

  constructor(path: string, fd: number) {
    this.#path = path
    this.#fd = fd
  }

  write(bytes: Uint8Array, at: number): Promise<void> {
    return new Promise((resolve, reject) => {
      const go = (done: number): void => {
        fs.write(this.#fd, bytes, done, bytes.length - done, at + done, (error, written) => {
          if (error) reject(error)
          else if (done + written < bytes.length) go(done + written)
          else resolve()
        })
      }
      go(0)
    })
  }

  async read(at: number, length: number): Promise<Uint8Array> {
    const bytes = new Uint8Array(length)
    for (let done = 0; done < length;) {
      const read = readFd(this.#fd, bytes, done, length - done, at + done)
      const { bytesRead } = await read.catch(cause => Promise.reject(readError(this.#path, cause)))
      if (bytesRead === 0) return bytes.subarray(0, done)
      done += bytesRead
    }
    return bytes
  }

  size(): Promise<number> {
    return new Promise((resolve, reject) => {
      fs.fstat(this.#fd, (error, stats) => (error ? reject(error) : resolve(stats.size)))
    })
  }

  truncate(length: number): Promise<void> {
    return new Promise((resolve, reject) => {
      const settle = (error: Error | null) => (error ? reject(error) : resolve())
      fs.ftruncate(this.#fd, length, error => (error ? reject(error) : fs.fsync(this.#fd, settle)))
    })
  }

  close(): Promise<void> {
    return new Promise((resolve, reject) => {
      fs.close(this.#fd, error => (error ? reject(error) : resolve()))
    })
  }
}

/** Creates a directory and its missing parents. All of them are durable when it resolves (rule C7). */
export async function makeDirectoryDurably(disk: Disk, path: string): Promise<void> {
  const parent = dirname(path)
  let isNew: boolean
  try {
    isNew = await disk.makeDirectory(path)
  } catch (cause) {
    if (codeOf(cause) !== 'ENOENT' || parent === path) throw cause
    await makeDirectoryDurably(disk, parent)
    isNew = await disk.makeDirectory(path)
  }
  // An existing directory may have been created by a process that died before its sync.
  if (isNew) await disk.syncDirectory(dirname(parent))
  await disk.syncDirectory(parent)
}

/** Replaces a file as a whole, by writing a temporary file and renaming it. Durable when it resolves. */
export async function writeFileDurably(disk: Disk, path: string, bytes: Uint8Array): Promise<void> {
  const temporary = `${path}.tmp`
  const file = await disk.open(temporary, 'create')
  try {
    await file.write(bytes, 0)
  } finally {
    await file.close()
  }
  await disk.rename(temporary, path)
  await disk.syncDirectory(dirname(path))
}
