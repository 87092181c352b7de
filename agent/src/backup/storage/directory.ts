/**
 * Implements `Storage` for scheduled backups in a directory, usually on a network file system.
 * Reads are retried while the file server is down.
 */

import { randomBytes } from 'node:crypto'
import { createReadStream } from 'node:fs'
import { mkdir, open, readdir, rename, rm, stat } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { codeOf, nullIfMissing, syncDirectory } from '../../lib/os/files.ts'
import { messageOf } from '../../lib/pure/error-message.ts'
import { RETRY_FOR_MS, withResumption, withRetries } from './retries.ts'
import { type ListedFile, type Storage, StorageError } from './storage.ts'

/** Matches the errors that NFS and SMB report while their server is down. */
const TRANSIENT_CODES = /^(?:EAGAIN|ECONNRESET|EHOSTDOWN|EHOSTUNREACH|ENOTCONN|ESTALE|ETIMEDOUT)$/

/**
 * Stores backups in a directory. The directory itself is never created: if it is missing, its file
 * system is probably not mounted.
 */
export class DirectoryStorage implements Storage {
  readonly #root: string
  readonly #retryForMs: number

  constructor(root: string, retryForMs: number = RETRY_FOR_MS.short) {
    this.#root = root
    this.#retryForMs = retryForMs
  }

  async put(path: string, content: AsyncIterable<Uint8Array>): Promise<void> {
    await this.#requireRoot()
    const target = join(this.#root, path)
    const firstCreatedFolder = await mkdir(dirname(target), { recursive: true, mode: 0o700 })

    // The file gets its name only once it is complete and on disk.
    const partFile = `${target}.${randomBytes(4).toString('hex')}.part`
    const file = await open(partFile, 'wx', 0o600)
    try {
      for await (const chunk of content) await file.writeFile(chunk)
      await file.sync()
      await rename(partFile, target)
    } finally {
      await file.close()
      await rm(partFile, { force: true })
    }

    // Sync the file's directory, and the parent of each directory that `mkdir` has created.
    const top = dirname(firstCreatedFolder ?? target)
    for (let folder = target; folder !== top;) {
      folder = dirname(folder)
      await syncDirectory(folder)
    }
  }

  get(path: string): AsyncIterable<Uint8Array> {
    return withResumption(this.#retryForMs, offset => readFrom(join(this.#root, path), offset))
  }

  async *list(folder: string, after = ''): AsyncGenerator<ListedFile> {
    await this.#retried(() => this.#requireRoot())
    const directory = join(this.#root, folder)
    const names = (await this.#retried(() => readdir(directory).catch(nullIfMissing))) ?? []
    for (const name of names.filter(entry => entry > after).sort()) {
      const stats = await this.#retried(() => stat(join(directory, name)).catch(nullIfMissing))
      if (stats === null) continue
      yield stats.isDirectory() ? { name: `${name}/`, bytes: 0 } : { name, bytes: stats.size }
    }
  }

  remove(path: string): Promise<void> {
    return rm(join(this.#root, path), { force: true })
  }

  #retried<Result>(read: () => Promise<Result>): Promise<Result> {
    return withRetries(this.#retryForMs, () =>
      read().catch(error => {
        throw storageError(error)
      }),
    )
  }

  async #requireRoot(): Promise<void> {
    const stats = await stat(this.#root).catch(nullIfMissing)
    if (stats?.isDirectory() !== true)
      throw new Error(`there is no directory ${this.#root}; create or mount it`)
  }
}

async function* readFrom(file: string, start: number): AsyncGenerator<Uint8Array> {
  try {
    // The file may be a pipe, which cannot seek. So `start` is passed only to resume a read.
    yield* createReadStream(file, start === 0 ? {} : { start })
  } catch (error) {
    throw storageError(error)
  }
}

function storageError(cause: unknown): StorageError {
  const isTransient = TRANSIENT_CODES.test(codeOf(cause) ?? '')
  return new StorageError(messageOf(cause), { isTransient, cause })
}
