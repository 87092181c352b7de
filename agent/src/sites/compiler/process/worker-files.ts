/**
 * Files that nginx's workers read, such as password files. The workers' user may be any, so the files are readable for all,
 * in a folder whose name only the generations tell: `<directory>/for-workers/<random>/`.
 */

import { randomBytes } from 'node:crypto'
import { chmodSync, existsSync, mkdirSync, renameSync, rmSync, statSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { syncDirectorySync } from '../../../lib/os/files.ts'
import { namesInFolder } from '../../../lib/os/quiet-reads.ts'
import { writeDurable } from '../../../nginx/linked-directories.ts'

/** Others can pass through, but cannot list it. */
const PASSABLE = 0o711

export class WorkerFiles {
  readonly folder: string
  readonly #directory: string

  constructor(directory: string) {
    const parent = join(directory, 'for-workers')
    const name = namesInFolder(parent).find(each => /^[0-9a-f]{32}$/.test(each))
    this.#directory = directory
    this.folder = join(parent, name ?? randomBytes(16).toString('hex'))
  }

  /** The name of a file depends on its text. Also opens the way to the cache, which lies beside them. */
  write(files: ReadonlyMap<string, string>): void {
    chmodSync(this.#directory, statSync(this.#directory).mode | PASSABLE)
    for (const [name, text] of files) {
      const path = join(this.folder, name)
      if (existsSync(path)) continue
      mkdirSync(this.folder, { recursive: true, mode: PASSABLE })
      for (const folder of [this.folder, dirname(this.folder)]) chmodSync(folder, PASSABLE)
      writeDurable(`${path}.new`, text, 0o644)
      renameSync(`${path}.new`, path)
      syncDirectorySync(this.folder)
    }
  }

  keepOnly(names: ReadonlySet<string>): void {
    for (const name of namesInFolder(this.folder))
      if (!names.has(name)) rmSync(join(this.folder, name))
  }
}
