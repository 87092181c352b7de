import fs from 'node:fs'
import { dirname } from 'node:path'
import type Database from 'better-sqlite3'
import { syncFileSync } from '../../../lib/os/files.ts'
import { openSqlite } from '../../../lib/os/sqlite-driver.ts'
import { replaceSqliteFile, type SqliteReplaceStep } from '../../../lib/os/sqlite-files.ts'
import type { Identity } from '../../../raft/types.ts'
import { MachineDamaged, requireSameIdentity } from '../../../sdk/engine/state-machine.ts'
import { StateHash } from '../state-hash.ts'
import { unlinkWal } from './checksums/merged-wal.ts'
import type { EngineDefinition } from './engine.ts'
import { isDamageError, isDiskFull } from './error-codes.ts'
import { COMMON_TABLES, SCHEMA_VERSION, SCHEMA_VERSION_WITHOUT_CHECKSUMS } from './schema.ts'

/**
 * Earlier versions can damage a database whose checkpoints run on a second connection
 * (sqlite.org/wal.html#walresetbug).
 */
const SQLITE_MIN = [3, 51, 3] as const

const CACHE_KIB = 64 * 1024

/** A file that the caller has locked, or memory, optionally with the content of a database file. */
export type DatabaseLocation =
  { readonly file: string } | { readonly file: null; readonly image?: Buffer }

type OwnDefinition = Pick<EngineDefinition<never, unknown>, 'tables' | 'applicationId'>

/**
 * Opens the writer's connection. Creates the tables if the database is new.
 * @throws MachineDamaged if the file is damaged. Error if SQLite is too old, or if the file has
 *   another schema version or belongs to another node or cluster
 */
export function openDatabase(
  location: DatabaseLocation,
  identity: Identity,
  definition: OwnDefinition,
): Database.Database {
  const { file } = location
  const db = openSqlite(file ?? location.image ?? ':memory:', { timeout: 1000 })
  try {
    requireSqliteVersion(String(db.prepare('SELECT sqlite_version()').pluck().get()))
    configure(db, file !== null)
    const prepare = db.transaction(() => {
      if (!hasTables(db)) createTables(db, identity, definition)
      upgradeSchema(db)
      requireOwner(db, identity)
    })
    prepare.immediate()
    return db
  } catch (cause) {
    db.close()
    if (file !== null && isDamageError(cause)) {
      throw new MachineDamaged(file, String(cause), { cause })
    }
    const problem = isDiskFull(cause) ? 'the disk is full' : String(cause)
    throw new Error(`open ${file ?? 'the database in memory'}: ${problem}`, { cause })
  }
}

/** @param version such as "3.53.2" */
export function requireSqliteVersion(version: string): void {
  const parts = version.split('.').map(Number)
  for (const [place, min] of SQLITE_MIN.entries()) {
    const part = parts[place] ?? 0
    if (part > min) return
    if (part < min) {
      throw new Error(
        `SQLite ${version} is older than ${SQLITE_MIN.join('.')}; update the package better-sqlite3`,
      )
    }
  }
}

function configure(db: Database.Database, isOnDisk: boolean): void {
  // Takes effect in new files only. On 4 KiB pages a value of 1 KiB would often go to overflow
  // pages.
  db.pragma('page_size = 8192')
  const mode = db.pragma('journal_mode = WAL', { simple: true })
  if (isOnDisk && mode !== 'wal') {
    throw new Error(
      `SQLite cannot use its WAL in this directory (journal_mode stays ${String(mode)}): use a local disk`,
    )
  }
  configureWriter(db, CACHE_KIB)
}

/** For every connection that writes the tables. */
export function configureWriter(db: Database.Database, cacheKib: number): void {
  // Commits need no fsync: the Raft log replays what a power loss takes. But never OFF: an
  // interrupted checkpoint could then damage the file.
  db.pragma('synchronous = NORMAL')
  db.pragma('wal_autocheckpoint = 0')
  db.pragma(`cache_size = ${-cacheKib}`)
  // A sector that the disk cannot read would otherwise end the process by SIGBUS, without an error.
  db.pragma('mmap_size = 0')
  db.pragma('temp_store = MEMORY')
  // Only one of the agent's connections writes at a time. Waiting for another program's lock would block the event loop.
  db.pragma('busy_timeout = 0')
}

function hasTables(db: Database.Database): boolean {
  return db.prepare('SELECT 1 FROM sqlite_schema LIMIT 1').get() !== undefined
}

function createTables(
  db: Database.Database,
  identity: Identity,
  { tables, applicationId }: OwnDefinition,
): void {
  db.pragma(`application_id = ${applicationId}`)
  db.exec(COMMON_TABLES)
  db.exec(tables)
  db.prepare("INSERT INTO _raft VALUES(0, ?, ?, ?, ?, 0, 0, x'', ?, 0, 0)").run(
    SCHEMA_VERSION,
    identity.clusterId,
    identity.nodeId,
    identity.incarnation,
    new StateHash().bytes(),
  )
}

function upgradeSchema(db: Database.Database): void {
  db.prepare('UPDATE _raft SET schema_version = ? WHERE schema_version = ?').run(
    SCHEMA_VERSION,
    SCHEMA_VERSION_WITHOUT_CHECKSUMS,
  )
  const version = db.prepare('SELECT schema_version FROM _raft').pluck().get()
  if (version === SCHEMA_VERSION) return
  throw new Error(
    `it has schema version ${String(version)}, and this program supports ${SCHEMA_VERSION}; start the raft-nginx version that wrote it`,
  )
}

function requireOwner(db: Database.Database, identity: Identity): void {
  const owner = db
    .prepare<[], Record<'clusterId' | 'nodeId' | 'incarnation', string>>(
      'SELECT cluster_id AS clusterId, node_id AS nodeId, incarnation FROM _raft',
    )
    .get()
  if (owner === undefined) throw new Error('its table _raft has no row')
  requireSameIdentity(owner, identity)
}

/** Steps of `replaceDatabase` after which tests kill the process. */
export type ReplaceStep = SqliteReplaceStep | 'durable'

/**
 * Replaces a closed database by `replacement`, which is complete and fsynced, and which is gone
 * afterwards. Synchronous, so that no query comes between.
 */
export function replaceDatabase(
  file: string,
  replacement: string,
  onStep: (step: ReplaceStep) => void,
): void {
  const staged = onSameFileSystem(file, replacement)
  unlinkWal(file)
  replaceSqliteFile(file, staged, onStep)
  if (staged !== replacement) fs.rmSync(replacement, { force: true })
  onStep('durable')
}

/** Path of `replacement`, or of a copy of it, that can be renamed to `file`. */
function onSameFileSystem(file: string, replacement: string): string {
  if (fs.statSync(dirname(file)).dev === fs.statSync(replacement).dev) return replacement
  const copy = `${file}.new`
  fs.copyFileSync(replacement, copy)
  syncFileSync(copy)
  return copy
}

/** A name as SQL takes it, whatever characters it has. */
export function quoteName(name: string): string {
  return `"${name.replaceAll('"', '""')}"`
}

/** Names that SQLite gives to the id of a row, unless a column has the same name. */
const ID_NAMES = ['rowid', '_rowid_', 'oid'] as const

/**
 * How SQL calls the id of a row; undefined if the columns have taken all names.
 * @param columns in lower case
 */
export function rowidName(columns: readonly string[]): string | undefined {
  return ID_NAMES.find(name => !columns.includes(name))
}
