/**
 * Installs the files of `config-sync push /etc/nginx` on this host. It runs in the companion, the process that applies
 * config sync on a gateway. A release is the directory with all pushed files, which nginx includes through a link.
 * Files that were pushed from /etc/nginx are copied from the release to their original paths, so that they work
 * unchanged and certbot still finds them. `host-files.json` remembers what was installed at each path, and what was
 * there before.
 *
 * A file that exists only on this host must never be lost. So the host's original is saved when a
 * push first replaces it. And if somebody edits an installed file on this host, the gateway rejects
 * any push that changes that file.
 */

import {
  existsSync,
  lstatSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  readlinkSync,
  realpathSync,
  renameSync,
  rmSync,
  statSync,
  symlinkSync,
} from 'node:fs'
import { dirname, join, relative, resolve } from 'node:path'
import { isDeepStrictEqual } from 'node:util'
import { isWithin } from '../../../config/installation-paths.ts'
import { fileStep, filesBelow, takeFileStep } from '../../../host/file-steps.ts'
import { workerGroupIn } from '../../../host/nginx.ts'
import { must } from '../../../host/programs.ts'
import { actStep, performAll, type Step } from '../../../host/steps.ts'
import { parsedOrNull } from '../../../lib/parsed-or-null.ts'
import { writeDurable } from '../../../nginx/linked-directories.ts'
import type { FileAnswer, FileQuestion } from '../api-types.ts'
import { hashOf, hasPrivateKey } from '../revisions/files.ts'
import { MODE_BY_READERS, type ReaderClass, readersOfFile, readersOfKey } from './readers.ts'
import { HOST_FOLDERS, hostPathOf } from './release-files.ts'

/**
 * What is at a path: a file, a symbolic link, or nothing (null). `readers` says who may read the
 * file: root, nginx's workers too, or everybody.
 */
type PathEntry =
  { readonly base64: string; readonly readers: ReaderClass } | { readonly link: string } | null

interface PathRecord {
  /** What the host had at the path before config sync. */
  readonly original: PathEntry
  /** What config sync has put there last. */
  readonly installed: PathEntry
}

export interface HostPlan {
  /** The new entry for each path that has to change. */
  readonly edits: ReadonlyMap<string, PathEntry>
  /** A message for each file that was changed both on this host and in the cluster. */
  readonly conflicts: readonly string[]
  /** The content of `host-files.json` after the edits. */
  readonly known: Readonly<Record<string, PathRecord>>
}

/**
 * Matches a file in a folder from which nginx includes all files. A file there is active merely by existing. So when
 * such a file is deleted in the cluster, the host's original must not be restored: that would enable the original's
 * `server` blocks.
 */
const ENABLING_FOLDERS = /\/(?:sites-enabled|conf\.d)\/[^/]+$/
/**
 * Matches a directive that names a file by its absolute path. Only directives that resolve a
 * relative path against nginx's folder are matched, because `contentsForMirror` makes the path
 * relative.
 */
const FILE_DIRECTIVE =
  /(\b(?:include|\w*ssl_\w+|js_import(?:\s+\w+\s+from)?)\s+["']?)(\/[^\s;"']+)/g
const CONFIG_BYTES_MAX = 2 ** 20

export class HostFiles {
  readonly #folder: string
  readonly #stateFile: string

  /**
   * @param folder the folder of nginx's main file
   * @param directory the companion's directory
   */
  constructor(folder: string, directory: string) {
    this.#folder = folder
    this.#stateFile = join(directory, 'host-files.json')
  }

  /**
   * Works out what installing a release would change on this host, without changing anything.
   * @param release the directory of the release
   */
  plan(release: string): HostPlan {
    const pushed = this.#entriesOf(release)
    const records = this.#read()
    const paths = [...new Set([...pushed.keys(), ...Object.keys(records)])]

    const files = paths.flatMap(path => {
      const local = entryAt(path, this.#folder)
      const { original, installed } = records[path] ?? { original: local, installed: local }
      // When a file is removed from the cluster, the host's original is restored, unless that would
      // enable its `server` blocks again.
      const isRestored = pushed.size === 0 || (local !== null && !ENABLING_FOLDERS.test(path))
      const fallback = isRestored ? original : null
      const target = pushed.has(path) ? (pushed.get(path) ?? null) : fallback
      return isCertbotLink(path, local) ? [] : { path, local, original, installed, target }
    })

    const changing = files.filter(
      ({ local, installed, target }) =>
        !isDeepStrictEqual(target, installed) && !isDeepStrictEqual(target, local),
    )

    // A path that has to change is a conflict if somebody has edited it since the last install.
    const editedOnHost = changing.filter(
      ({ local, installed }) => local !== null && contentOf(local) !== contentOf(installed),
    )
    const kept = files.filter(({ path }) => pushed.has(path))

    return {
      edits: new Map(changing.map(({ path, target }) => [path, target])),
      conflicts: editedOnHost.map(
        ({ path }) =>
          `${path} was changed on this host and in the cluster. Move it away, or push it from this host with --force`,
      ),
      known: Object.fromEntries(
        kept.map(({ path, original, target }) => [path, { original, installed: target }]),
      ),
    }
  }

  /** Carries out a plan. @returns a function that undoes the installation */
  async install({ edits, known }: HostPlan): Promise<() => Promise<void>> {
    const before = this.#read()
    if (Object.keys({ ...before, ...known }).length === 0) return async () => {}
    // The originals are saved before any file is replaced. After a crash, the next plan then still
    // knows which files were the host's own.
    const originals = Object.entries(known).map(([path, { original }]) => [
      path,
      { original, installed: original },
    ])
    this.#write({ ...Object.fromEntries(originals), ...before })

    const main = contentAfter(join(this.#folder, 'nginx.conf'), edits).bytes.toString('latin1')
    const group = workerGroupIn(main)
    const steps = [...edits]
      .sort(
        ([pathA, entryA], [pathB, entryB]) =>
          this.#installOrder(pathA, entryA) - this.#installOrder(pathB, entryB),
      )
      .flatMap(([path, entry]) => stepsFor(path, entry, this.#folder, group))

    // Each step is one action on a file, and can be undone. `say` discards the progress messages.
    const done = await performAll(steps, { dryRun: false, say: () => {} })
    this.#write(known)
    return async () => {
      for (const step of done.reverse()) await step.undo()
      this.#write(before)
    }
  }

  /**
   * nginx tests a plan in a mirror: a temporary copy of nginx's folder. This method returns the
   * files whose content must differ in the mirror, by relative name. Absolute paths inside the
   * files are made relative, so that they point into the mirror. A deleted file becomes empty.
   */
  contentsForMirror({ edits }: HostPlan): Map<string, Buffer> {
    const texts = new Map<string, Buffer>()
    if (edits.size === 0) return texts
    const nameOf = (path: string): string => {
      if (isWithin(path, this.#folder)) return relative(this.#folder, path)
      return edits.has(path) ? `.outside${path}` : path
    }
    for (const path of new Set([...edits.keys(), ...configFilesIn(this.#folder)])) {
      const { bytes, isEdited } = contentAfter(path, edits)
      const text = bytes.toString('latin1')
      const rewritten = text.replace(
        FILE_DIRECTIVE,
        (_, directive, filePath) => directive + nameOf(filePath),
      )
      if (isEdited || rewritten !== text) texts.set(nameOf(path), Buffer.from(rewritten, 'latin1'))
    }
    return texts
  }

  /**
   * Returns the rank of an edit; lower ranks are installed first. Included files come before the
   * files that include them, and deletions come last. So nginx finds all included files even if a
   * crash interrupts the installation.
   */
  #installOrder(path: string, entry: PathEntry): number {
    if (entry === null) return 3
    if (dirname(path) === this.#folder && path.endsWith('/nginx.conf')) return 2
    return ENABLING_FOLDERS.test(path) ? 1 : 0
  }

  /**
   * Reads the release's host files, by their path on this host. A link with an empty target means
   * that the path must not exist.
   */
  #entriesOf(release: string): Map<string, PathEntry> {
    // `HOST_FOLDERS` are the release's folders for files from /etc/nginx: `etc`, `links` and so on.
    const files = HOST_FOLDERS.flatMap(folder => filesBelow(join(release, folder)))
    return new Map(
      files.map(path => {
        const name = relative(release, path)
        const bytes = readFileSync(path)
        const file = { base64: bytes.toString('base64'), readers: readersOfKey(name) }
        const link = bytes.length === 0 ? null : { link: bytes.toString() }
        const entry = name.startsWith('links/') ? link : file
        return [hostPathOf(name, this.#folder), entry]
      }),
    )
  }

  /** Reads `host-files.json`, whose records are keyed by path. */
  #read(): Record<string, PathRecord> {
    return existsSync(this.#stateFile) ? JSON.parse(readFileSync(this.#stateFile, 'utf8')) : {}
  }

  #write(known: HostPlan['known']): void {
    writeDurable(`${this.#stateFile}.new`, JSON.stringify(known), 0o600)
    renameSync(`${this.#stateFile}.new`, this.#stateFile)
  }
}

/**
 * Answers the check before a push: which of the paths that the pushed files refer to (`needed`)
 * this host lacks, and which of its own files the `added` files would replace.
 */
export function answerFileQuestion({ needed, added }: FileQuestion): FileAnswer {
  const differs = added.filter(({ path, sha256 }) => {
    const entry = parsedOrNull(() => entryAt(path))
    if (entry === null || isCertbotLink(path, entry)) return false
    const bytes = 'link' in entry ? Buffer.from(entry.link) : Buffer.from(entry.base64, 'base64')
    return hashOf(bytes) !== sha256
  })
  const lacks = needed.filter(path => !existsSync(path))
  return { lacks, differs: differs.map(({ path }) => path), error: null }
}

/**
 * Whether an entry is a link of this host's own certbot. Such a link is never replaced, because
 * certbot stops renewing a certificate if its link in `live` becomes a file.
 */
function isCertbotLink(path: string, entry: PathEntry): boolean {
  return entry !== null && 'link' in entry && isInCertbotFolder(path)
}

/** Whether an existing file is in certbot's `live` folder, or in a link to a folder there. */
export function isInCertbotFolder(path: string): boolean {
  const folder = dirname(path)
  return [folder, realpathSync(folder)].some(candidate => candidate.includes('/letsencrypt/live/'))
}

/** Reads what is at a path now. @param folder the folder of nginx's main file */
function entryAt(path: string, folder = dirname(path)): PathEntry {
  const stats = lstatSync(path, { throwIfNoEntry: false })
  if (stats?.isSymbolicLink()) return { link: readlinkSync(path) }
  if (!stats?.isFile()) return null
  return { base64: readFileSync(path, 'base64'), readers: readersOfFile(path, folder) }
}

/** Returns the value that is compared to detect an edit. A changed file mode does not count as an edit. */
function contentOf(entry: PathEntry): string | null {
  return entry && ('link' in entry ? `link ${entry.link}` : entry.base64)
}

/**
 * Returns the steps that put an entry at a path. `takeFileStep` removes what is there.
 * @param group the group of nginx's workers
 */
function stepsFor(path: string, entry: PathEntry, folder: string, group: string): Step[] {
  if (entry === null) return [takeFileStep(path)]
  if ('link' in entry) return [takeFileStep(path), linkStep(path, entry.link)]
  const bytes = Buffer.from(entry.base64, 'base64')
  const readers = hasPrivateKey(path, bytes) ? 'root' : entry.readers
  const write = fileStep(path, bytes, MODE_BY_READERS[readers])
  const local = entryAt(path, folder)
  // An existing regular file with the right readers is overwritten, and keeps its owner and mode.
  // Anything else at the path is removed first, so nothing is written through a link.
  if (local !== null && 'readers' in local && local.readers === readers) return [write]
  // `actStep` makes a step without an undo, and `must` runs a program and throws if it fails.
  const giveToWorkers = actStep('', () => must('chgrp', ['--', group, path]))
  return [takeFileStep(path), write, ...(readers === 'workers' ? [giveToWorkers] : [])]
}

function linkStep(path: string, target: string): Step {
  return {
    // The step needs no description (`what`), and never counts as already done (`holds`).
    what: '',
    holds: () => false,
    perform: () => {
      mkdirSync(dirname(path), { recursive: true })
      symlinkSync(target, path)
    },
    undo: () => {
      rmSync(path)
      return null
    },
  }
}

/** Returns the content of a path after the edits, following symbolic links. */
function contentAfter(
  path: string,
  edits: HostPlan['edits'],
  linksLeft = 8,
): { readonly bytes: Buffer; readonly isEdited: boolean } {
  const isEdited = edits.has(path)
  const entry = isEdited ? (edits.get(path) ?? null) : entryAt(path)
  if (entry !== null && 'base64' in entry)
    return { bytes: Buffer.from(entry.base64, 'base64'), isEdited }
  if (entry === null && isEdited) return { bytes: Buffer.alloc(0), isEdited }
  // The path is missing or is a loop of links. nginx would fail to open it, so the test in the mirror must fail too. To
  // cause that failure, the returned content is an `include` of the unreadable path.
  if (entry === null || linksLeft === 0)
    return { bytes: Buffer.from(`include "${path}";`), isEdited }
  const target = contentAfter(resolve(dirname(path), entry.link), edits, linksLeft - 1)
  return { bytes: target.bytes, isEdited: isEdited || target.isEdited }
}

/**
 * Lists the small files in a folder and the links to them. Links to directories, such as the link
 * to the release, are not followed.
 */
function configFilesIn(folder: string): string[] {
  return readdirSync(folder, { withFileTypes: true }).flatMap(entry => {
    const path = join(folder, entry.name)
    if (entry.isDirectory()) return configFilesIn(path)
    const stats = statSync(path, { throwIfNoEntry: false })
    return stats?.isFile() && stats.size <= CONFIG_BYTES_MAX ? [path] : []
  })
}
