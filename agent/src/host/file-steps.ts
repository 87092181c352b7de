/** Steps that write and delete files. They work on bytes, and a file keeps its owner and mode. */

import {
  closeSync,
  existsSync,
  fchmodSync,
  fchownSync,
  fsyncSync,
  lstatSync,
  mkdirSync,
  openSync,
  readdirSync,
  readFileSync,
  readlinkSync,
  renameSync,
  rmdirSync,
  rmSync,
  type Stats,
  statSync,
  symlinkSync,
  utimesSync,
  writeFileSync,
} from 'node:fs'
import { basename, dirname, join } from 'node:path'
import { codeOf } from '../lib/os/files.ts'
import { actStep, type Step } from './steps.ts'

/**
 * Writes a file. Undo restores the previous one.
 * @param mode of a new file
 */
export function fileStep(file: string, content: string | Uint8Array, mode = 0o644): Step {
  const bytes = Buffer.from(content)
  let restore: (() => string) | null = null
  let made: string | undefined
  return {
    what: `write ${file}`,
    holds: () => existsSync(file) && readFileSync(file).equals(bytes),
    perform: () => {
      const stats = statSync(file, { throwIfNoEntry: false })
      restore = stats === undefined ? null : restorerOf(file)
      made = mkdirSync(dirname(file), { recursive: true })
      replaceFile(file, bytes, stats ?? { mode, uid: -1, gid: -1, nlink: 1 })
    },
    undo: () => {
      if (restore !== null) return restore()
      rmSync(made ?? file, { recursive: true, force: true })
      return `remove ${made ?? file}`
    },
  }
}

/** Deletes a file or link. Undo restores it. */
export function takeFileStep(file: string): Step {
  let restore: () => string | null = () => null
  return {
    what: `remove ${file}`,
    holds: () => !isThere(file),
    perform: () => {
      restore = restorerOf(file)
      rmSync(file)
    },
    undo: () => restore(),
  }
}

/** Deletes a file or directory for good, without undo. A mount point is emptied. */
export function removeStep(path: string): Step {
  const isGone = (): boolean => !isThere(path)
  return actStep(`remove ${path}`, () => removeTree(path), isGone)
}

function removeTree(path: string): void {
  if (!lstatSync(path, { throwIfNoEntry: false })?.isDirectory()) {
    rmSync(path, { force: true })
    return
  }
  // A recursive rmSync gives up at a mount point, before it has deleted anything in it.
  for (const name of readdirSync(path)) rmSync(join(path, name), { recursive: true, force: true })
  try {
    rmdirSync(path)
  } catch (error) {
    if (codeOf(error) !== 'EBUSY') throw error
  }
}

export function removeEmptyStep(folder: string): Step {
  const holds = () => !existsSync(folder) || readdirSync(folder).length > 0
  return actStep(`remove ${folder}`, () => rmdirSync(folder), holds)
}

export function isFile(path: string): boolean {
  return existsSync(path) && statSync(path).isFile()
}

/** True also for a dangling link. */
export function isThere(path: string): boolean {
  return lstatSync(path, { throwIfNoEntry: false }) !== undefined
}

/** One character for each byte, so that any encoding survives an edit. Empty if the file is missing. */
export function bytesAsText(file: string): string {
  return existsSync(file) ? readFileSync(file, 'latin1') : ''
}

/** All regular files below a directory, sorted. It follows no link. The option `recursive` would follow them in Node.js 26. */
export function filesBelow(folder: string): string[] {
  if (!existsSync(folder)) return []
  return readdirSync(folder, { withFileTypes: true })
    .flatMap(entry => {
      const path = join(folder, entry.name)
      if (entry.isDirectory()) return filesBelow(path)
      return entry.isFile() ? [path] : []
    })
    .sort()
}

/** @returns a function that puts the file or link back as it is now, and says so */
function restorerOf(file: string): () => string {
  const stats = lstatSync(file)
  const content = stats.isSymbolicLink() ? readlinkSync(file, 'buffer') : readFileSync(file)
  return () => {
    if (stats.isSymbolicLink()) {
      rmSync(file, { force: true })
      symlinkSync(content, file)
    } else {
      replaceFile(file, content, stats)
      // Services are restarted when their files are newer than they.
      utimesSync(file, stats.atime, stats.mtime)
    }
    return `restore ${file}`
  }
}

/** Replaces a file atomically, unless that would separate it from its other hard links. */
function replaceFile(
  file: string,
  bytes: Buffer,
  { mode, uid, gid, nlink }: Pick<Stats, 'mode' | 'uid' | 'gid' | 'nlink'>,
): void {
  if (nlink > 1 && lstatSync(file, { throwIfNoEntry: false })?.isFile()) {
    writeFileSync(file, bytes)
    return
  }
  // With a leading dot, `include sites-enabled/*` does not match it.
  const staged = join(dirname(file), `.${basename(file)}.raft-nginx-new`)
  rmSync(staged, { force: true })
  const descriptor = openSync(staged, 'wx', 0o600)
  try {
    writeFileSync(descriptor, bytes)
    fchownSync(descriptor, uid, gid)
    fchmodSync(descriptor, mode & 0o7777)
    fsyncSync(descriptor)
    renameSync(staged, file)
  } finally {
    closeSync(descriptor)
    rmSync(staged, { force: true })
  }
}

/** Edits the text of `bytesAsText`. The step reads the file when it runs, because an earlier step may have edited it. */
export function editStep(what: string, file: string, edit: (text: string) => string): Step {
  const write = (): Step => fileStep(file, Buffer.from(edit(bytesAsText(file)), 'latin1'))
  let written: Step | null = null
  return {
    what,
    holds: () => write().holds([]),
    perform: () => {
      written = write()
      return written.perform()
    },
    undo: () => written?.undo() ?? null,
  }
}
