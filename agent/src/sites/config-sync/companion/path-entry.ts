/** Reads and compares what a host has at a path, for the files of `config-sync push /etc/nginx`. */

import { lstatSync, readFileSync, readlinkSync } from 'node:fs'
import { dirname } from 'node:path'
import { isDeepStrictEqual } from 'node:util'
import { hashOf } from '../revisions/files.ts'
import { type ReaderClass, readersOfFile } from './readers.ts'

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
