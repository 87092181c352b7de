import { createHash } from 'node:crypto'
import { isSqliteError } from '../../../lib/os/sqlite-driver.ts'
import { SqlRejection } from './deterministic-functions.ts'

/**
 * - `answer`: the error follows from the statement and the data, so every replica gets it. It is the
 *   result of the command.
 * - `host`: memory, disk or files of this host failed. The node stops and keeps its state. Recorded as
 *   a result, the error would make this node differ from the others for good.
 */
type Meaning = 'answer' | 'host'

/** Number and meaning of SQLite's primary result codes, see sqlite.org/rescode.html. */
export const RESULT_CODES: Readonly<Record<string, readonly [number, Meaning]>> = {
  // Wrong SQL, a missing table, RAISE() in a trigger.
  SQLITE_ERROR: [1, 'answer'],
  // A bug in SQLite, or broken memory.
  SQLITE_INTERNAL: [2, 'host'],
  // The file's permissions.
  SQLITE_PERM: [3, 'host'],
  // A callback has asked SQLite to stop; only this host knows why.
  SQLITE_ABORT: [4, 'host'],
  // Another process or connection has locked the file or the table.
  SQLITE_BUSY: [5, 'host'],
  SQLITE_LOCKED: [6, 'host'],
  SQLITE_NOMEM: [7, 'host'],
  // The file or its disk has become read-only.
  SQLITE_READONLY: [8, 'host'],
  // sqlite3_interrupt(), which nobody calls here.
  SQLITE_INTERRUPT: [9, 'host'],
  SQLITE_IOERR: [10, 'host'],
  SQLITE_CORRUPT: [11, 'host'],
  // An operation that the file system does not support.
  SQLITE_NOTFOUND: [12, 'host'],
  // Also the error of a table whose largest id is used, which every replica gets. RowidGuard refuses
  // such rows before SQLite does, so that here it always means a full disk.
  SQLITE_FULL: [13, 'host'],
  SQLITE_CANTOPEN: [14, 'host'],
  // Two processes have changed the locks of the WAL at once.
  SQLITE_PROTOCOL: [15, 'host'],
  // Not used by SQLite.
  SQLITE_EMPTY: [16, 'host'],
  // Another connection changes the schema again and again.
  SQLITE_SCHEMA: [17, 'host'],
  // A value is longer than a limit of the driver, 512 MiB.
  SQLITE_TOOBIG: [18, 'answer'],
  SQLITE_CONSTRAINT: [19, 'answer'],
  // A text as INTEGER PRIMARY KEY.
  SQLITE_MISMATCH: [20, 'answer'],
  // The driver calls SQLite in a wrong way.
  SQLITE_MISUSE: [21, 'host'],
  // A file system without large files.
  SQLITE_NOLFS: [22, 'host'],
  // A statement that the connection forbids.
  SQLITE_AUTH: [23, 'answer'],
  // Not used by SQLite.
  SQLITE_FORMAT: [24, 'host'],
  // A parameter that the statement does not have.
  SQLITE_RANGE: [25, 'answer'],
  // The file is no database, or is damaged.
  SQLITE_NOTADB: [26, 'host'],
  // Only in the log of SQLite.
  SQLITE_NOTICE: [27, 'host'],
  SQLITE_WARNING: [28, 'host'],
}

/** What the driver calls extended codes that it does not know. */
const UNKNOWN = /^UNKNOWN_SQLITE_ERROR_(\d+)$/

/**
 * Returns the code that a command gets as its result, or null if the error concerns this host only, such as a full disk.
 * SQLite's messages are left out, because they may change with its version.
 */
export function answerTo(error: unknown): string | null {
  if (error instanceof SqlRejection) return error.code
  if (isSqliteError(error)) return answerToCode(error.code)
  // From the driver: a wrong number of parameters, a missing name, more than one statement. V8 has the
  // same class for memory that it cannot get.
  const isOfDriver = error instanceof RangeError || error instanceof TypeError
  return isOfDriver && !error.message.includes('allocation failed') ? 'BAD_STATEMENT' : null
}

/** An extended code, such as SQLITE_CONSTRAINT_UNIQUE, means what its primary code means. */
export function answerToCode(code: string): string | null {
  const unknown = UNKNOWN.exec(code)?.[1]
  // The lowest byte of an extended code is the primary one.
  const primary = Object.entries(RESULT_CODES).find(([name, [number]]) =>
    unknown === undefined
      ? code === name || code.startsWith(`${name}_`)
      : number === (Number(unknown) & 0xff),
  )
  if (primary?.[1][1] !== 'answer') return null
  return unknown === undefined ? code : primary[0]
}

/** Number of refusals that a node remembers. A client gets its response right after the refusal. */
const REMEMBERED = 100

/**
 * Why this node refused the last commands, in SQLite's words. Results of commands contain only a code,
 * because all nodes hash them and the words depend on the version of SQLite. The node that answers the
 * client adds its own.
 */
export class RefusalDetails {
  readonly #details = new Map<string, string>()

  add(command: Uint8Array, code: string, detail: string): void {
    const [oldest] = this.#details.keys()
    if (this.#details.size === REMEMBERED && oldest !== undefined) this.#details.delete(oldest)
    this.#details.set(keyOf(command, code), detail)
  }

  /** Null if this node did not execute the command, or long ago. */
  find(command: Uint8Array, code: string): string | null {
    return this.#details.get(keyOf(command, code)) ?? null
  }
}

function keyOf(command: Uint8Array, code: string): string {
  return `${code} ${createHash('sha256').update(command).digest('base64')}`
}
