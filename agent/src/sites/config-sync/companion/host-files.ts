/**
 * Installs the files of `config-sync push /etc/nginx` on this host. It runs in the companion, the process that applies
 * config sync on a gateway. A release is the directory with all pushed files, which nginx includes through a link.
 * Files that were pushed from /etc/nginx are copied from the release to their original paths, so that they work
 * unchanged and certbot still finds them. `host-files.json` remembers what was installed at each path, and what was
 * there before. `own-versions.json` remembers what the host ran of its own at each revision.
 *
 *     host-plan.ts      decides what each path gets
 *     own-versions.ts   finds what a rollback gives back
 *     loaded-files.ts   knows which files nginx ran before a push
 *
 * A file that exists only on this host must never be lost. So the host's original is saved when a
 * push first replaces it. And if somebody edits an installed file on this host, the gateway rejects
 * any push that changes that file.
 */

import {
  chmodSync,
  chownSync,
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  realpathSync,
  rmSync,
  statSync,
  symlinkSync,
} from 'node:fs'
import { dirname, join, relative, resolve } from 'node:path'
import { fileStep, filesBelow, takeFileStep } from '../../../host/file-steps.ts'
import { workerGroupOf } from '../../../host/nginx.ts'
import { must } from '../../../host/programs.ts'
import { actStep, performAll, type Step } from '../../../host/steps.ts'
import { replaceDurablySync } from '../../../lib/os/files.ts'
import { parsedOrNull } from '../../../lib/pure/parsed-or-null.ts'
import { type LinkPaths, mirrorIn } from '../../../nginx/mirrored-test.ts'
import { prefixOf } from '../../../nginx/nginx-binary.ts'
import { isWithin } from '../../../platform/settings/installation-paths.ts'
import type { FileAnswer, FileQuestion } from '../api-types.ts'
import { hashOf, hasPrivateKey } from '../revisions/files.ts'
import { ENABLING_FOLDERS, type HostPlan, planHostFiles } from './host-plan.ts'
import type { LoadedFiles } from './loaded-files.ts'
import { withMirrorPaths } from './mirror-paths.ts'
import {
  NO_OWN_VERSIONS,
  type OwnVersions,
  type ReleaseHistory,
  RevisionLog,
} from './own-versions.ts'
import { entryAt, type FileAccess, hasAccessOf, type PathEntry } from './path-entry.ts'
import { MODE_BY_READERS, readersOfKey } from './readers.ts'
import { EXCLUDED_FOLDER, HOST_FOLDERS, hostPathOf, isGenerated } from './release-files.ts'
import { pathsOfWorkers } from './worker-keys.ts'

const CONFIG_BYTES_MAX = 2 ** 20

type HostPaths = Pick<LinkPaths, 'binary' | 'mainFile' | 'workDirectory'>

interface StoredState {
  /** `host-files.json`, whose records are keyed by path. */
  readonly records: HostPlan['known']
  readonly own: OwnVersions
}

export class HostFiles {
  readonly #binary: string
  readonly #mirror: string
  readonly #folder: string
  readonly #loaded: LoadedFiles
  readonly #recordsFile: string
  readonly #ownFile: string

  constructor({ binary, mainFile, workDirectory: directory }: HostPaths, loaded: LoadedFiles) {
    this.#binary = binary
    this.#mirror = mirrorIn(directory)
    this.#folder = dirname(mainFile)
    this.#loaded = loaded
    this.#recordsFile = join(directory, 'host-files.json')
    this.#ownFile = join(directory, 'own-versions.json')
  }

  /** Whether a release has ever installed files on this host. */
  get isInUse(): boolean {
    return existsSync(this.#recordsFile)
  }

  /** Returns a test of whether a path is pushed or excluded. @param release the directory of the installed release */
  managedBy(release: string): (path: string) => boolean {
    const { records } = this.#read()
    const isExcluded = this.#excludedBy(release)
    return path => Object.hasOwn(records, path) || isExcluded(path)
  }

  #excludedBy(release: string): (path: string) => boolean {
    const excluded = filesBelow(join(release, EXCLUDED_FOLDER)).map(file =>
      hostPathOf(relative(release, file), this.#folder),
    )
    return path => excluded.some(each => isWithin(path, each))
  }

  /**
   * Works out what installing a release would change on this host, without changing anything.
   * @param release the directory of the release
   * @param history without it, the release counts as the one that was installed last
   */
  plan(release: string, history?: ReleaseHistory): HostPlan {
    // An excluded path is left out of the plan, so it stays as it is, and the host forgets that it was pushed.
    const isExcluded = this.#excludedBy(release)
    const isShared = (path: string) => !isExcluded(path)
    const pushed = new Map([...this.#entriesOf(release)].filter(([path]) => isShared(path)))
    const { records, own } = this.#read()
    const paths = new Set([...pushed.keys(), ...Object.keys(records), ...Object.keys(own.paths)])
    const local = [...paths]
      .filter(isShared)
      .filter(path => !isGenerated(relative(this.#folder, path)))
      .map(path => [path, entryAt(path, this.#folder)] as const)
      .filter(([path, entry]) => !isCertbotLink(path, entry))
    const { index, revisions } = history ?? { index: own.index, revisions: [] }
    const log = new RevisionLog({ index, revisions }, this.#folder)
    const loaded = this.#loaded
    loaded.scan()
    return planHostFiles({ index, log, pushed, local: new Map(local), loaded, records, own })
  }

  /** Carries out a plan. @returns a function that undoes the installation */
  async install({ edits, known, own }: HostPlan): Promise<() => Promise<void>> {
    if (!this.isInUse && Object.keys(known).length === 0) return async () => {}
    const before = this.#read()
    // What the host has of its own is saved before any file is replaced. After a crash, the next
    // plan then still knows it.
    const originals = Object.entries(known).map(([path, { original }]) => [
      path,
      { original, installed: original },
    ])
    const paths = Object.entries(own.paths).map(([path, { versions }]) => [
      path,
      { versions, left: before.own.paths[path]?.left ?? null },
    ])
    this.#write({
      records: { ...Object.fromEntries(originals), ...before.records },
      own: { ...before.own, paths: Object.fromEntries(paths) },
    })

    const edited = new Map(
      [...edits.keys()].map(path => [path, contentAfter(path, edits).bytes.toString()]),
    )
    const group = workerGroupOf(this.#binary, join(this.#folder, 'nginx.conf'), edited)
    const keys = this.#keysOfWorkers(known, edited)
    const steps = [...edits]
      .sort((a, b) => this.#installOrder(...a) - this.#installOrder(...b))
      .flatMap(([path, entry]) => stepsFor(path, entry, this.#folder, group))
      .concat(keys.map(path => openToWorkersStep(path, this.#folder, group)))

    // Each step is one action on a file, and can be undone. `say` discards the progress messages.
    const done = await performAll(steps, { dryRun: false, say: () => {} })
    this.#write({ records: known, own })
    return async () => {
      for (const step of done.reverse()) await step.undo()
      this.#write(before)
    }
  }

  /** The pushed private keys that nginx's workers need, and that they could read on the pushing host. */
  #keysOfWorkers(known: HostPlan['known'], edited: ReadonlyMap<string, string>): string[] {
    const pushed = new Map(Object.entries(known).map(([path, { installed }]) => [path, installed]))
    const keys = [...pushed].flatMap(([path, entry]) => {
      const isOpen = entry !== null && 'readers' in entry && entry.readers !== 'root'
      return isOpen && hasPrivateKey(path, Buffer.from(entry.base64, 'base64')) ? [path] : []
    })
    if (keys.length === 0) return []
    const needed = pathsOfWorkers(join(this.#folder, 'nginx.conf'), edited, pushed)
    return keys.filter(path => needed.has(path))
  }

  /**
   * nginx tests a plan in a mirror: a temporary copy of nginx's folder. This method returns the
   * files whose content must differ in the mirror, by relative name. Absolute paths inside the
   * files are changed to lead into the mirror. A deleted file becomes empty.
   */
  contentsForMirror({ edits }: HostPlan): Map<string, Buffer> {
    const texts = new Map<string, Buffer>()
    if (edits.size === 0) return texts
    const nameOf = (path: string): string | null => {
      if (isWithin(path, this.#folder)) return relative(this.#folder, path)
      return edits.has(path) ? `.outside${path}` : null
    }
    const mirror = { directory: this.#mirror, prefix: prefixOf(this.#binary), nameOf }
    for (const path of new Set([...edits.keys(), ...configFilesIn(this.#folder)])) {
      const { bytes, isEdited } = contentAfter(path, edits)
      const text = bytes.toString('latin1')
      const rewritten = withMirrorPaths(path, text, mirror)
      if (isEdited || rewritten !== text)
        texts.set(nameOf(path) ?? path, Buffer.from(rewritten, 'latin1'))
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

  #read(): StoredState {
    const read = <T>(file: string, missing: T): T =>
      existsSync(file) ? JSON.parse(readFileSync(file, 'utf8')) : missing
    return { records: read(this.#recordsFile, {}), own: read(this.#ownFile, NO_OWN_VERSIONS) }
  }

  #write({ records, own }: StoredState): void {
    replaceDurablySync(this.#ownFile, JSON.stringify(own))
    replaceDurablySync(this.#recordsFile, JSON.stringify(records))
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

/**
 * Returns the steps that put an entry at a path. `takeFileStep` removes what is there.
 * @param group the group of nginx's workers
 */
function stepsFor(path: string, entry: PathEntry, folder: string, group: string): Step[] {
  if (entry === null) return [takeFileStep(path)]
  if ('link' in entry) return [takeFileStep(path), linkStep(path, entry.link)]
  const bytes = Buffer.from(entry.base64, 'base64')
  const { access } = entry
  const readers = access || hasPrivateKey(path, bytes) ? 'root' : entry.readers
  const write = fileStep(path, bytes, MODE_BY_READERS[readers])
  const local = entryAt(path, folder)
  // An existing regular file with the right readers is overwritten, and keeps its owner and mode.
  // Anything else at the path is removed first, so nothing is written through a link.
  if (local !== null && 'readers' in local && hasAccessOf(local, { ...entry, readers }))
    return [write]
  if (access) return [takeFileStep(path), write, actStep('', () => setAccess(path, access))]
  // `actStep` makes a step without an undo, and `must` runs a program and throws if it fails.
  const giveToWorkers = actStep('', () => must('chgrp', ['--', group, path]))
  return [takeFileStep(path), write, ...(readers === 'workers' ? [giveToWorkers] : [])]
}

/** Lets the workers read a file that only root can read. */
function openToWorkersStep(path: string, folder: string, group: string): Step {
  let before: FileAccess | undefined
  return {
    what: '',
    holds: () => false,
    perform: () => {
      const entry = entryAt(path, folder)
      if (entry === null || 'link' in entry || entry.readers !== 'root') return
      before = entry.access
      must('chgrp', ['--', group, path])
      chmodSync(path, MODE_BY_READERS.workers)
    },
    undo: () => {
      if (before) setAccess(path, before)
      return null
    },
  }
}

/** Gives a host's own file its owner and mode back. */
function setAccess(path: string, { mode, uid, gid }: FileAccess): void {
  chownSync(path, uid, gid)
  chmodSync(path, mode)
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
