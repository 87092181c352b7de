/**
 * Keeps config sync's releases on disk, for the companion process that runs beside nginx. A release is a directory with
 * the files of one configuration, and never changes after it was written. A symbolic link leads to the active one:
 *
 *     /etc/nginx/raft-structure -> /var/lib/raft-nginx-structure/releases/17-<sha256>/
 *                                    http.conf     includes upstreams/*.conf and http.d/*.conf
 *                                    stream.conf   includes stream.d/*.conf
 *                                    http.d/ stream.d/ upstreams/ certs/ files/
 *     /var/lib/raft-nginx-structure/confirmed.json   names the release that nginx runs
 */

import { mkdirSync, readFileSync, renameSync } from 'node:fs'
import { join } from 'node:path'
import { codeOf, syncDirectorySync } from '../../../lib/os/files.ts'
import { LinkedDirectories, writeDurable } from '../../../nginx/linked-directories.ts'
import type { ReleaseFiles } from './release-files.ts'

export interface Release {
  /** Name of the release's directory: `<index>-<digest>`. */
  readonly name: string
  readonly directory: string
  /** Digest of the files, which does not depend on the index. */
  readonly digest: string
}

/**
 * The content of `confirmed.json`. `release` is the name of the release that nginx runs. `index` is the newest log
 * index at which the cluster is known to have stored exactly these files. It can be higher than the index in the
 * release's name.
 */
export interface ConfirmedRelease {
  readonly release: string
  readonly index: number
}

/** Number of unused releases that are kept, because old nginx workers may still serve their files. */
const KEPT = 5
const NAME = /^[0-9]+-([0-9a-f]{64})$/
/** Folders that http.conf and stream.conf include. */
const INCLUDED = { http: ['upstreams', 'http.d'], stream: ['stream.d'] } as const
const FOLDERS = ['http.d', 'stream.d', 'upstreams', 'certs', 'files']

export class ReleaseStore {
  readonly #directory: string
  /** The release directories, and the link that leads to one of them. */
  readonly #releases: LinkedDirectories
  readonly #link: string
  readonly #confirmedFile: string

  /** @param link path that nginx.conf includes; becomes a symbolic link to the active release */
  constructor(directory: string, link: string) {
    this.#directory = directory
    const parent = join(directory, 'releases')
    this.#releases = new LinkedDirectories({ parent, link, names: NAME, mode: 0o755 })
    this.#link = link
    this.#confirmedFile = join(directory, 'confirmed.json')
  }

  /**
   * Removes incomplete files of an interrupted run.
   * @throws Error if there is a file or directory in the place of the link
   */
  open(): void {
    if (!this.#releases.open()) {
      throw new Error(
        `${this.#link} exists and is not a symbolic link. Move it away, or choose another name with --link`,
      )
    }
  }

  /** Returns the release to which the link leads, or null if there is none yet. */
  active(): Release | null {
    const name = this.#releases.active()
    return name === null ? null : this.#releaseOf(name)
  }

  /** Returns the release that nginx was last known to run, or null if none is recorded. */
  confirmed(): ConfirmedRelease | null {
    try {
      return JSON.parse(readFileSync(this.#confirmedFile, 'utf8')) as ConfirmedRelease
    } catch (error) {
      if (codeOf(error) === 'ENOENT' || error instanceof SyntaxError) return null
      throw error
    }
  }

  /** Returns null if the release has been removed. */
  find(name: string): Release | null {
    return this.#releases.has(name) ? this.#releaseOf(name) : null
  }

  /** Writes a complete release, or nothing. It is durable on return, and not active yet. */
  write(
    files: ReleaseFiles,
    { index, digest }: { readonly index: number; readonly digest: string },
  ): Release {
    const name = `${index}-${digest}`
    const release = this.#releaseOf(name)
    if (!this.#releases.has(name)) {
      this.#releases.write(name, staged => this.#fill(staged, { release, files, index }))
    }
    return release
  }

  /** Writes a release's files into `staged`, which then becomes the release's directory. */
  #fill(
    staged: string,
    { release, files, index }: { release: Release; files: ReleaseFiles; index: number },
  ): void {
    for (const folder of FOLDERS) mkdirSync(join(staged, folder), { mode: 0o755 })
    for (const [path, { bytes, mode, hasPlaceholders }] of files) {
      const content = hasPlaceholders ? withDirectory(bytes, release.directory) : bytes
      writeDurable(join(staged, path), content, mode)
    }
    for (const [level, folders] of Object.entries(INCLUDED)) {
      const lines = folders.map(folder => `include ${release.directory}/${folder}/*.conf;\n`)
      const head = `# Generated from the configuration keys at index ${index}. Do not edit: change the keys instead.\n`
      writeDurable(join(staged, `${level}.conf`), Buffer.from(head + lines.join('')), 0o644)
    }
  }

  /** Switches the link to this release, atomically and durably. */
  activate({ name }: Release): void {
    this.#releases.activate(name)
  }

  /** Records what nginx runs, and removes old releases. */
  confirm(confirmed: ConfirmedRelease): void {
    writeDurable(`${this.#confirmedFile}.new`, Buffer.from(JSON.stringify(confirmed)), 0o644)
    renameSync(`${this.#confirmedFile}.new`, this.#confirmedFile)
    syncDirectorySync(this.#directory)
    this.#removeOld(confirmed.release)
  }

  #removeOld(running: string): void {
    const names = this.#releases.names()
    const newestFirst = names.sort((a, b) => Number.parseInt(b, 10) - Number.parseInt(a, 10))
    const inUse = new Set([running, this.active()?.name])
    for (const name of newestFirst.filter(name => !inUse.has(name)).slice(KEPT)) {
      this.#releases.remove(name)
    }
  }

  #releaseOf(name: string): Release {
    return { name, directory: this.#releases.pathOf(name), digest: NAME.exec(name)?.[1] ?? '' }
  }
}

/** Replaces the placeholder `{{dir}}` in a file with the directory of its release. */
function withDirectory(bytes: Buffer, directory: string): Buffer {
  return Buffer.from(bytes.toString('utf8').replaceAll('{{dir}}', directory))
}
