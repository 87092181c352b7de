/**
 * The access logs that sites write for themselves. As with the traffic logs, only the user of nginx's master may write to their
 * directories, and the `access_log` line lies beside its log: nginx would not start with the line and without the directory.
 *
 *     DIRECTORY/shop.example/access.log
 *                            access.log.1 … .4    the newest first
 *                            .FORMAT.conf         the line
 */
import {
  chmodSync,
  existsSync,
  mkdirSync,
  readdirSync,
  renameSync,
  rmSync,
  statSync,
  writeFileSync,
} from 'node:fs'
import { join } from 'node:path'
import { writeDurable } from './linked-directories.ts'

export interface SiteLog {
  /** the name of the site's folder */
  readonly folder: string
  /** the name of its `log_format` */
  readonly format: string
}

/** On one gateway. Each takes a descriptor in nginx's master and in every worker, which often have only 1,024. */
export const SITE_LOGS_MAX = 200
const ROTATED_FILES = 4
const LOG = 'access.log'
/** Workers open the log by its path after a rotation. The master gives it to their user first. */
const MODES = { directory: 0o755, log: 0o640, line: 0o600 } as const

export function lineFileOf(directory: string, { folder, format }: SiteLog): string {
  return join(directory, folder, `.${format}.conf`)
}

/** @returns whether a file was missing */
export function mendSiteLog(directory: string, log: SiteLog): boolean {
  const path = join(directory, log.folder, LOG)
  const lineFile = lineFileOf(directory, log)
  if (existsSync(path) && existsSync(lineFile)) return false
  for (const folder of [directory, join(directory, log.folder)])
    if (mkdirSync(folder, { recursive: true })) chmodSync(folder, MODES.directory)
  createLog(path)
  const staged = join(directory, log.folder, '.new')
  rmSync(staged, { force: true })
  // Without a buffer, a worker that is killed loses no line.
  writeDurable(staged, `access_log ${path} ${log.format};\n`, MODES.line)
  renameSync(staged, lineFile)
  return true
}

/** Keeps all logs of a directory within one size. Sites with a log have equal shares, and those that had one get what is left. */
export class SiteLogRotation {
  readonly #directory: string
  readonly #folders: ReadonlySet<string>
  readonly #fileBytes: number
  /** for all but the files that nginx writes */
  readonly #rotatedBytes: number

  /** @param folders of the sites that have a log */
  constructor(directory: string, folders: ReadonlySet<string>, bytesMax: number) {
    const part = bytesMax / (ROTATED_FILES + 1)
    this.#directory = directory
    this.#folders = folders
    this.#fileBytes = part / Math.max(1, folders.size)
    this.#rotatedBytes = part * ROTATED_FILES
  }

  /** The folders whose log is due. */
  full(): string[] {
    return [...this.#folders].filter(folder => this.#sizeOf(folder, 0) >= this.#fileBytes)
  }

  /** nginx goes on writing to the renamed file until it reopens its logs, so no line is lost. */
  rotate(folder: string): void {
    for (let age = ROTATED_FILES - 1; age >= 0; age--) {
      const path = this.#pathOf(folder, age)
      if (existsSync(path)) renameSync(path, this.#pathOf(folder, age + 1))
    }
    createLog(this.#pathOf(folder, 0))
  }

  /** Deletes the oldest files that exceed the size. */
  trim(): void {
    let bytes = 0
    for (const folder of this.#folders) bytes += this.#trimFolder(folder)
    for (const [at, folder] of this.#formerFolders().entries()) {
      for (let age = 0; age <= ROTATED_FILES; age++) bytes += this.#sizeOf(folder, age)
      if (bytes > this.#rotatedBytes || at >= SITE_LOGS_MAX)
        rmSync(join(this.#directory, folder), { recursive: true })
    }
  }

  /** The newest rotated file always stays: nginx may still be writing to it. @returns the size of those that stay */
  #trimFolder(folder: string): number {
    let bytes = this.#sizeOf(folder, 1)
    let kept = bytes
    for (let age = 2; age <= ROTATED_FILES; age++) {
      bytes += this.#sizeOf(folder, age)
      if (bytes <= ROTATED_FILES * this.#fileBytes) kept = bytes
      else rmSync(this.#pathOf(folder, age), { force: true })
    }
    return kept
  }

  /** Those of sites that no longer have a log, the most recently written first. */
  #formerFolders(): string[] {
    const names = existsSync(this.#directory) ? readdirSync(this.#directory) : []
    const writtenAt = (folder: string) => statSync(this.#pathOf(folder, 0)).mtimeMs
    return names
      .filter(name => !this.#folders.has(name) && existsSync(this.#pathOf(name, 0)))
      .sort((a, b) => writtenAt(b) - writtenAt(a))
  }

  #pathOf(folder: string, age: number): string {
    return join(this.#directory, folder, age === 0 ? LOG : `${LOG}.${age}`)
  }

  #sizeOf(folder: string, age: number): number {
    return statSync(this.#pathOf(folder, age), { throwIfNoEntry: false })?.size ?? 0
  }
}

/** nginx would make it readable for everybody. */
function createLog(path: string): void {
  writeFileSync(path, '', { mode: MODES.log, flag: 'a' })
}
