/** nginx creates the directory of a cache, and never deletes it. */

import { execFile } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { chmodSync, mkdirSync, renameSync } from 'node:fs'
import { join } from 'node:path'
import { namesInFolder } from '../../../lib/os/quiet-reads.ts'
import { parsedOrNull } from '../../../lib/pure/parsed-or-null.ts'
import type { Generation } from './generations.ts'

/** The names of all caches begin with it. */
export const CACHE_PREFIX = 'cache'
/** Not the compiler's own directory: nginx lists that for each site, in search of `http2.conf`. */
export const SITE_CACHES = 'site-caches'
const UNUSED_PREFIX = 'unused-'
/** nginx's workers can pass through. */
const PASSABLE = 0o711

export class CacheDirectories {
  readonly #directory: string
  #isDeleting = false

  constructor(directory: string) {
    this.#directory = directory
  }

  /** nginx creates no parent of a cache. If this fails, the test of the next generation says why. */
  create(): void {
    parsedOrNull(() => {
      if (mkdirSync(this.#directory, { recursive: true })) chmodSync(this.#directory, PASSABLE)
    })
  }

  /** Deletes one cache that none of these generations has, in the background. */
  prune(generations: readonly Generation[]): void {
    if (this.#isDeleting || generations.length === 0) return
    const used = new Set(generations.flatMap(({ sites }) => sites?.caches ?? []))
    const names = namesInFolder(this.#directory)
    for (const name of names.filter(each => each.startsWith(CACHE_PREFIX) && !used.has(each)))
      this.#setAside(name)
    const unused = names.find(name => name.startsWith(UNUSED_PREFIX))
    if (unused !== undefined) this.#delete(unused)
  }

  /** The site may come back before its old files are gone. A mount point cannot be renamed, and stays. */
  #setAside(name: string): void {
    const unused = `${UNUSED_PREFIX}${randomBytes(8).toString('hex')}`
    parsedOrNull(() => renameSync(join(this.#directory, name), join(this.#directory, unused)))
  }

  /** The workers own these files. Unlike Node, `rm` does not follow a link that replaces a directory while it works. */
  #delete(name: string): void {
    this.#isDeleting = true
    execFile('rm', ['-rf', '--', join(this.#directory, name)], () => {
      this.#isDeleting = false
    })
  }
}
