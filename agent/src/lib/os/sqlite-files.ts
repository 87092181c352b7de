/**
 * Deletes and replaces the file of a closed SQLite database. SQLite finds a WAL or a journal by its name alone, and would apply
 * that of the old database to the new one. So these files always go first.
 */
import { existsSync, renameSync, rmSync } from 'node:fs'
import { dirname } from 'node:path'
import { syncDirectorySync } from './files.ts'

function sideFilesOf(file: string): string[] {
  return ['-wal', '-journal', '-shm'].map(suffix => file + suffix)
}

/** The file itself if it exists, or else one that an earlier database of this name has left. */
export function existingSqliteFile(file: string): string | undefined {
  return [file, ...sideFilesOf(file)].find(path => existsSync(path))
}

/** Deletes what SQLite keeps beside the file. */
export function removeSideFiles(file: string): void {
  for (const path of sideFilesOf(file)) rmSync(path, { force: true })
}

export function removeSqliteFile(file: string): void {
  removeSideFiles(file)
  rmSync(file, { force: true })
}

/** Steps of `replaceSqliteFile` after which tests kill the process. */
export type SqliteReplaceStep = 'wal removed' | 'replaced'

/** Renames `replacement`, a whole database without a WAL, to `file`. A crash never leaves it beside the old WAL. */
export function replaceSqliteFile(
  file: string,
  replacement: string,
  onStep: (step: SqliteReplaceStep) => void = () => {},
): void {
  removeSideFiles(file)
  syncDirectorySync(dirname(file))
  onStep('wal removed')
  renameSync(replacement, file)
  onStep('replaced')
  syncDirectorySync(dirname(file))
}

/** Every database begins with this. */
export const SQLITE_HEADER = 'SQLite format 3\0'
