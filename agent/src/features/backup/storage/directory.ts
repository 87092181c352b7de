import { randomBytes } from 'node:crypto'
import { createReadStream } from 'node:fs'
import { mkdir, open, readdir, rename, rm, stat } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { codeOf, syncDirectory } from '../../../os/files.ts'
import type { Listed, Storage } from './storage.ts'

/** The directory itself is never created: if it is missing, its file system is probably not mounted. */
export class DirectoryStorage implements Storage {
  readonly #root: string

  constructor(root: string) {
    this.#root = root
  }

  async put(path: string, content: AsyncIterable<Uint8Array>): Promise<void> {
    await this.#requireRoot()
    const target = join(this.#root, path)
    const created = await mkdir(dirname(target), { recursive: true, mode: 0o700 })
    const draft = `${target}.${randomBytes(4).toString('hex')}.part`
    const file = await open(draft, 'wx', 0o600)
    try {
      for await (const chunk of content) await file.writeFile(chunk)
      await file.sync()
      await rename(draft, target)
    } finally {
      await file.close()
      await rm(draft, { force: true })
    }
    const top = dirname(created ?? target)
    for (let folder = target; folder !== top; ) {
      folder = dirname(folder)
      await syncDirectory(folder)
    }
  }

  get(path: string): AsyncIterable<Uint8Array> {
    return createReadStream(join(this.#root, path))
  }

  async *list(folder: string, after = ''): AsyncGenerator<Listed> {
    await this.#requireRoot()
    const directory = join(this.#root, folder)
    const names = (await readdir(directory).catch(nullIfMissing)) ?? []
    for (const name of names.filter(each => each > after).sort()) {
      const found = await stat(join(directory, name)).catch(nullIfMissing)
      if (found === null) continue
      yield found.isDirectory() ? { name: `${name}/`, bytes: 0 } : { name, bytes: found.size }
    }
  }

  remove(path: string): Promise<void> {
    return rm(join(this.#root, path), { force: true })
  }

  async #requireRoot(): Promise<void> {
    const found = await stat(this.#root).catch(nullIfMissing)
    if (found?.isDirectory() !== true) throw new Error(`there is no directory ${this.#root}`)
  }
}

function nullIfMissing(error: unknown): null {
  if (codeOf(error) === 'ENOENT') return null
  throw error
}
