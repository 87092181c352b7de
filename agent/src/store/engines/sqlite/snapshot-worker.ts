/**
 * A thread that copies a database to a snapshot file, or verifies and adapts a received one.
 * `SnapshotThread` (snapshots.ts) starts one for each snapshot or file and sends one request at a
 * time.
 *
 * A snapshot is one read transaction on a connection of this thread: it does not see later commits,
 * and neither does the copy that is made page by page. A received file is not trusted: its schema
 * is compared before its tables are used, since a trigger or a view in it could run anything.
 */

import { parentPort, workerData } from 'node:worker_threads'
import type Database from 'better-sqlite3'
import { syncFileSync } from '../../../lib/os/files.ts'
import { openSqlite } from '../../../lib/os/sqlite-driver.ts'
import { removeSqliteFile } from '../../../lib/os/sqlite-files.ts'
import { crc32c } from '../../../lib/pure/crc32c.ts'
import type { Identity } from '../../../raft/types.ts'
import type { ClusterStart } from '../../../sdk/engine/state-machine.ts'
import { SCHEMA_VERSION, SCHEMA_VERSION_WITHOUT_CHECKSUMS } from './schema.ts'

export interface SnapshotWorkerData {
  readonly file: string
  /**
   * pages in one step of a copy, and the pause after each step, ms: limits how much of the disk a
   * copy takes
   */
  readonly stepPages: number
  readonly pauseMs: number
  /**
   * The copy is fsynced each time it has grown by this size: a single large fsync would delay the
   * fsyncs of the log.
   */
  readonly syncBytes: number
}

/** What a received file must look like to be a snapshot of this state machine. */
export interface ExpectedSnapshot {
  readonly file: string
  /** Query that returns the schema as one text, and what it returns for the own database. */
  readonly schemaQuery: string
  readonly schema: string
  readonly schemaOwner: 'program' | 'clients'
  readonly checksummedTable: string | null
  /** Files of early versions have 0. */
  readonly applicationId: number
  /**
   * Whether the file ends with page checksums, which were verified. Only old versions may lack
   * them.
   */
  readonly hasChecksums: boolean
}

export type SnapshotRequest =
  /** Starts a read transaction and returns its position. */
  | { readonly kind: 'pin' }
  /** Copies the state of that transaction to a file. */
  | { readonly kind: 'copy'; readonly to: string }
  /** Ends the transaction. */
  | { readonly kind: 'release' }
  /** Verifies a database that has no page checksums. */
  | { readonly kind: 'verify-database'; readonly checksummedTable: string | null }
  /** Verifies a snapshot of the own cluster and writes the own identity into it. */
  | ({ readonly kind: 'inspect'; readonly identity: Identity } & ExpectedSnapshot)
  /** Verifies a snapshot of any cluster. */
  | ({ readonly kind: 'inspect-backup' } & ExpectedSnapshot)
  /** Turns a verified backup into a snapshot of the own cluster, as of `start`. */
  | {
      readonly kind: 'adopt'
      readonly file: string
      readonly identity: Identity
      readonly start: ClusterStart
    }

/** The columns of `_raft` that a snapshot is described by. */
export interface StoredProgress {
  readonly clusterId: string
  readonly index: number
  readonly term: number
  readonly configuration: Uint8Array
  readonly chain: Uint8Array
}

export type SnapshotAnswer =
  | { readonly kind: 'done'; readonly progress: StoredProgress | null }
  | { readonly kind: 'failed'; readonly code: string; readonly message: string }

/** Code of a response: the file does not contain what was written to it. */
const DAMAGED = 'DAMAGED'
const SELECT_PROGRESS = `SELECT cluster_id AS clusterId, applied_index AS "index", applied_term AS term,
  configuration, chain FROM _raft`

const { file: databaseFile, stepPages, pauseMs, syncBytes } = workerData as SnapshotWorkerData
const sleeper = new Int32Array(new SharedArrayBuffer(4))
let view: Database.Database | null = null

parentPort?.on('message', async (request: SnapshotRequest) => {
  parentPort?.postMessage(await answerTo(request))
})

async function answerTo(request: SnapshotRequest): Promise<SnapshotAnswer> {
  try {
    return { kind: 'done', progress: await carryOut(request) }
  } catch (error) {
    const { code, message } = error as NodeJS.ErrnoException
    return { kind: 'failed', code: String(code), message: String(message) }
  }
}

async function carryOut(request: SnapshotRequest): Promise<StoredProgress | null> {
  switch (request.kind) {
    case 'pin':
      view = openSqlite(databaseFile, { readonly: true, fileMustExist: true })
      view.exec('BEGIN')
      return progressIn(view)
    case 'copy':
      if (view === null) throw new Error('there is no open snapshot to copy')
      await copy(view, request.to)
      return null
    case 'release':
      view?.close()
      view = null
      return null
    case 'verify-database':
      withDatabase(databaseFile, db => verifyDatabase(db, request.checksummedTable))
      return null
    case 'inspect':
      withDatabase(request.file, db => {
        requireSchema(db, request)
        requireCluster(db, request.identity.clusterId)
        requireUndamaged(db, 'quick_check', request.checksummedTable)
      })
      return writeIdentity(request.file, request.identity)
    case 'inspect-backup':
      return withDatabase(request.file, db => {
        requireSchema(db, request)
        requireUndamaged(db, 'quick_check', request.checksummedTable)
        return progressIn(db)
      })
    case 'adopt':
      return writeClusterStart(request.file, request.identity, request.start)
  }
}

function progressIn(db: Database.Database): StoredProgress | null {
  return db.prepare<[], StoredProgress>(SELECT_PROGRESS).get() ?? null
}

async function copy(from: Database.Database, to: string): Promise<void> {
  removeSqliteFile(to)
  const pageBytes = Number(from.pragma('page_size', { simple: true }))
  let unsyncedBytes = 0
  await from.backup(to, {
    progress() {
      unsyncedBytes += stepPages * pageBytes
      if (unsyncedBytes >= syncBytes) {
        unsyncedBytes = 0
        syncFileSync(to)
      }
      if (pauseMs > 0) Atomics.wait(sleeper, 0, 0, pauseMs)
      return stepPages
    },
  })
  withDatabase(to, leaveWalMode)
  syncFileSync(to)
}

/** Opens a file that may contain anything. */
function withDatabase<T>(file: string, act: (db: Database.Database) => T): T {
  const db = openSqlite(file, { fileMustExist: true })
  try {
    db.pragma('trusted_schema = OFF')
    return act(db)
  } finally {
    db.close()
  }
}

/** A snapshot is one file without a WAL: it can be renamed, and read on a read-only file system. */
function leaveWalMode(db: Database.Database): void {
  const mode = db.pragma('journal_mode = DELETE', { simple: true })
  if (mode !== 'delete') throw new Error(`journal_mode stays ${String(mode)}; DELETE was expected`)
}

function verifyDatabase(db: Database.Database, checksummedTable: string | null): void {
  if (checksummedTable !== null) {
    const table = db.prepare('SELECT 1 FROM sqlite_schema WHERE name = ?').get(checksummedTable)
    // The node stopped before the tables were created: there is nothing to verify.
    if (table === undefined) return
  }
  requireUndamaged(db, 'integrity_check', checksummedTable)
}

function requireUndamaged(
  db: Database.Database,
  check: 'quick_check' | 'integrity_check',
  checksummedTable: string | null,
): void {
  const firstProblem = db.pragma(`${check}(1)`, { simple: true })
  if (firstProblem !== 'ok') throw damageError(String(firstProblem))
  if (checksummedTable === null) return
  const rows = db.prepare<[], { key: Uint8Array; value: Uint8Array; checksum: number }>(
    `SELECT key, value, checksum FROM ${checksummedTable}`,
  )
  for (const { key, value, checksum } of rows.iterate()) {
    if ((crc32c(key) ^ crc32c(value)) === checksum) continue
    throw damageError(`a value in table ${checksummedTable} differs from its checksum`)
  }
}

function requireSchema(db: Database.Database, expected: ExpectedSnapshot): void {
  const id = db.pragma('application_id', { simple: true })
  // Files of early versions have the id 0. Their schema identifies them, unless clients created it.
  const isKnown = id === expected.applicationId || (id === 0 && expected.schemaOwner === 'program')
  const schema = db.prepare(expected.schemaQuery).pluck().get()
  if (!isKnown || schema !== expected.schema) {
    throw new Error('its tables are not those of this program')
  }
  const version = db.prepare('SELECT schema_version FROM _raft').pluck().get()
  const mayLackChecksums = version === undefined || version === SCHEMA_VERSION_WITHOUT_CHECKSUMS
  if (!expected.hasChecksums && !mayLackChecksums) {
    throw damageError('the page checksums at its end are missing')
  }
}

function requireCluster(db: Database.Database, clusterId: string): void {
  const owner = db.prepare('SELECT cluster_id FROM _raft').pluck().get()
  if (owner === clusterId) return
  throw new Error(`belongs to clusterId ${String(owner)}, not ${clusterId}`)
}

function writeIdentity(file: string, { nodeId, incarnation }: Identity): StoredProgress | null {
  return update(file, db =>
    db
      .prepare('UPDATE _raft SET schema_version = ?, node_id = ?, incarnation = ?')
      .run(SCHEMA_VERSION, nodeId, incarnation),
  )
}

function writeClusterStart(
  file: string,
  { clusterId, nodeId, incarnation }: Identity,
  { position, configuration }: ClusterStart,
): StoredProgress | null {
  return update(file, db =>
    db
      .prepare(
        `UPDATE _raft SET schema_version = ?, cluster_id = ?, node_id = ?, incarnation = ?, applied_index = ?,
           applied_term = ?, configuration = ?`,
      )
      .run(
        SCHEMA_VERSION,
        clusterId,
        nodeId,
        incarnation,
        position.index,
        position.term,
        configuration,
      ),
  )
}

/** Changes a snapshot file and fsyncs it. */
function update(file: string, act: (db: Database.Database) => void): StoredProgress | null {
  const progress = withDatabase(file, db => {
    leaveWalMode(db)
    db.pragma('synchronous = FULL')
    act(db)
    return progressIn(db)
  })
  syncFileSync(file)
  return progress
}

function damageError(problem: string): Error {
  return Object.assign(new Error(problem), { code: DAMAGED })
}
