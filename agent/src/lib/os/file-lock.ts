import { isSqliteError, loadDriver, openSqlite } from './sqlite-driver.ts'

export interface FileLock {
  release(): void
}

/**
 * Locks a file through SQLite, which takes a POSIX record lock: Node has no call for one.
 *
 * - The kernel releases the lock when the process ends, in whatever way. A file with a process id
 *   could be stale, and containers reuse ids (often 1).
 * - The lock belongs to the inode, so two containers on one volume see each other. They would not
 *   see each other's abstract unix sockets.
 * - Only this function may open the file: closing any other descriptor of it in this process would
 *   release the lock. SQLite itself counts the locks within a process.
 * @returns null if another owner holds the lock
 */
export function lockFile(path: string): FileLock | null {
  const database = openSqlite(path, { timeout: 0 })
  try {
    // In memory: a journal file could not be written on a full disk.
    database.pragma('journal_mode = MEMORY')
    database.exec('BEGIN EXCLUSIVE')
  } catch (cause) {
    database.close()
    if (isSqliteError(cause) && cause.code.startsWith('SQLITE_BUSY')) return null
    throw cause
  }
  return { release: () => void database.close() }
}

/**
 * Makes the caller the only owner of `file` until `release()`, within this process and among all
 * processes. The lock is on `file.lock`, so that operators can read `file` with sqlite3.
 * @throws if `file` has an owner, or if the lock file cannot be used
 */
export function lockExclusively(file: string): FileLock {
  // A driver that does not load is no fault of the lock file.
  loadDriver()
  let lock: FileLock | null
  try {
    lock = lockFile(`${file}.lock`)
  } catch (cause) {
    throw new Error(
      `cannot lock ${file}: its lock file ${file}.lock cannot be used; check the permissions of that file and of its directory`,
      { cause },
    )
  }
  if (lock === null) throw new Error(`${file} is in use by another process`)
  return lock
}
