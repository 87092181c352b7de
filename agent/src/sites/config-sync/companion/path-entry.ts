/** Reads and compares what a host has at a path, for the files of `config-sync push /etc/nginx`. */

import { lstatSync, readFileSync, readlinkSync, realpathSync, statSync } from 'node:fs'
import { dirname } from 'node:path'
import { isDeepStrictEqual } from 'node:util'
import { isWithin } from '../../../platform/settings/installation-paths.ts'
import { hashOf } from '../revisions/files.ts'

export interface FileAccess {
  readonly mode: number
  readonly uid: number
  readonly gid: number
}

export interface FileEntry {
  readonly base64: string
  /** Who may read the file: root, nginx's workers too, or everybody. */
  readonly readers: ReaderClass
  /** Only a file that was read on this host has it. A push stores no owner and mode. */
  readonly access?: FileAccess
}

/** What is at a path: a file, a symbolic link, or nothing (null). */
export type PathEntry = FileEntry | { readonly link: string } | null

/** Reads what is at a path now. @param folder the folder of nginx's main file */
export function entryAt(path: string, folder: string = dirname(path)): PathEntry {
  const stats = lstatSync(path, { throwIfNoEntry: false })
  if (stats?.isSymbolicLink()) return { link: readlinkSync(path) }
  if (!stats?.isFile()) return null
  return {
    base64: readFileSync(path, 'base64'),
    readers: readersOfFile(path, folder),
    access: { mode: stats.mode & 0o7777, uid: stats.uid, gid: stats.gid },
  }
}

/** Returns the hash that is compared to detect an edit. A changed file mode does not count as an edit. */
export function contentOf(entry: PathEntry): string {
  if (entry === null) return 'none'
  return hashOf(Buffer.from('link' in entry ? `link ${entry.link}` : entry.base64))
}

/** Whether `found` is the `wanted` entry. Owner and mode count only if `wanted` has them. */
export function satisfies(found: PathEntry, wanted: PathEntry): boolean {
  if (found === null || wanted === null || 'link' in found || 'link' in wanted)
    return isDeepStrictEqual(found, wanted)
  return found.base64 === wanted.base64 && hasAccessOf(found, wanted)
}

export function hasAccessOf(found: FileEntry, { readers, access }: FileEntry): boolean {
  return access ? isDeepStrictEqual(found.access, access) : found.readers === readers
}

// Decides who may read a file of `config-sync push /etc/nginx`. Users and groups differ from host
// to host, so a push does not store a file's owner and mode. It puts the file into one of three
// classes of readers, and the first folder of the file's key in the store names that class. For
// example, a file that only root may read gets a key below `etc-root/`, and mode 0600 on every
// host.

/** The classes, from the fewest readers to the most. `workers` is the group of nginx's workers. */
const READERS = ['root', 'workers', 'all'] as const
export type ReaderClass = (typeof READERS)[number]

/** The key of a file begins with one of these folders. */
export const FOLDER_BY_READERS = { root: 'etc-root', workers: 'etc-workers', all: 'etc' } as const
export const MODE_BY_READERS = { root: 0o600, workers: 0o640, all: 0o644 } as const

/** The permission bits of other users: to read a file, and to enter a directory. */
const READ = 0o4
const ENTER = 0o1

export function readersOfKey(name: string): ReaderClass {
  return READERS.find(readers => name.startsWith(`${FOLDER_BY_READERS[readers]}/`)) ?? 'root'
}

/**
 * Returns who may read a file on this host. A directory between /etc and the file may restrict the
 * readers further.
 * @param folder the folder of nginx's main file
 */
export function readersOfFile(path: string, folder: string): ReaderClass {
  const etc = realpathSync(dirname(folder))
  const file = realpathSync(path)
  const classes = [whoMay(READ, file)]
  const isBelowEtc = (directory: string) => directory !== etc && isWithin(directory, etc)
  for (let parent = dirname(file); isBelowEtc(parent); parent = dirname(parent))
    classes.push(whoMay(ENTER, parent))
  return READERS.find(readers => classes.includes(readers)) ?? 'root'
}

/**
 * Returns which class has the permission `right` (`READ` or `ENTER`) on a path. An owner or group other than root is
 * assumed to be that of nginx's workers.
 */
function whoMay(right: number, path: string): ReaderClass {
  const { mode, uid, gid } = statSync(path)
  if (mode & right) return 'all'
  const groupRight = right << 3
  return uid !== 0 || (gid !== 0 && mode & groupRight) ? 'workers' : 'root'
}
