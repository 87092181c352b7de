/**
 * Sets of configuration files, each in a directory that never changes after it was written. A symbolic link beside nginx's
 * main file leads to the active one. A crash, a power cut or a full disk at any point leaves the link at a complete set.
 * Holds the releases of config sync and the generations of the compiler.
 */

import { randomBytes } from 'node:crypto'
import {
  chmodSync,
  closeSync,
  existsSync,
  fsyncSync,
  lstatSync,
  mkdirSync,
  openSync,
  readdirSync,
  realpathSync,
  renameSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs'
import { basename, dirname, join } from 'node:path'
import { codeOf, syncDirectorySync } from '../lib/os/files.ts'

export interface LinkedDirectoriesOptions {
  /** holds the directories */
  readonly parent: string
  /** path that nginx's configuration includes */
  readonly link: string
  /** matches the names of complete directories */
  readonly names: RegExp
  /** of the directories */
  readonly mode: number
}

/** Paths that need no quotes in nginx's configuration. */
export const PLAIN_PATH = /^[A-Za-z0-9._/@+,=-]+$/

export class LinkedDirectories {
  readonly #options: LinkedDirectoriesOptions

  constructor(options: LinkedDirectoriesOptions) {
    this.#options = options
  }

  /** Removes incomplete files of an interrupted run. False if there is a file or directory in the place of the link. */
  open(): boolean {
    const { parent, link, names } = this.#options
    mkdirSync(parent, { recursive: true })
    for (const name of readdirSync(dirname(link))) {
      if (name.startsWith(`${basename(link)}.new-`)) rmSync(join(dirname(link), name))
    }
    for (const name of readdirSync(parent)) if (!names.test(name)) this.remove(name)
    return lstatSync(link, { throwIfNoEntry: false })?.isSymbolicLink() ?? true
  }

  pathOf(name: string): string {
    return join(this.#options.parent, name)
  }

  has(name: string): boolean {
    return existsSync(this.pathOf(name))
  }

  names(): string[] {
    return readdirSync(this.#options.parent).filter(name => this.#options.names.test(name))
  }

  /** Name of the directory to which the link, or a further one, leads; null: there is none. */
  active(link = this.#options.link): string | null {
    try {
      const name = basename(realpathSync.native(link))
      return this.has(name) ? name : null
    } catch (error) {
      if (codeOf(error) === 'ENOENT') return null
      throw error
    }
  }

  /**
   * Writes a complete directory, or nothing. It is durable on return, and not active yet.
   * @param fill writes the files into the directory that it gets, with `writeDurable`
   */
  write(name: string, fill: (staged: string) => void): void {
    const { parent, mode } = this.#options
    const staged = temporaryName('')
    try {
      mkdirSync(this.pathOf(staged), { mode })
      fill(this.pathOf(staged))
      syncTree(this.pathOf(staged), mode)
      // The directory gets its name only when it is complete.
      renameSync(this.pathOf(staged), this.pathOf(name))
    } catch (error) {
      this.remove(staged)
      throw error
    }
    syncDirectorySync(parent)
  }

  /** Switches the link, or a further one, to this directory, atomically and durably. */
  activate(name: string, link = this.#options.link): void {
    const staged = temporaryName(link)
    symlinkSync(this.pathOf(name), staged)
    renameSync(staged, link)
    syncDirectorySync(dirname(link))
  }

  remove(name: string): void {
    rmSync(this.pathOf(name), { recursive: true, force: true })
  }
}

function temporaryName(start: string): string {
  return `${start}.new-${randomBytes(4).toString('hex')}`
}

/** Creates the folders, too. The file's name is durable only once its directory is synced. */
export function writeDurable(path: string, content: Uint8Array | string, mode: number): void {
  mkdirSync(dirname(path), { recursive: true, mode: 0o755 })
  const fd = openSync(path, 'w', mode)
  try {
    writeFileSync(fd, content)
    fsyncSync(fd)
  } finally {
    closeSync(fd)
  }
  // The umask may have removed permissions.
  chmodSync(path, mode)
}

/** Makes all directory entries durable. The files have been synced when they were written. */
function syncTree(directory: string, mode: number): void {
  for (const entry of readdirSync(directory, { withFileTypes: true })) {
    if (entry.isDirectory()) syncTree(join(directory, entry.name), mode)
  }
  chmodSync(directory, mode)
  syncDirectorySync(directory)
}
