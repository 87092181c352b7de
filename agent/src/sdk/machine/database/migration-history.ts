/** Records in a database which migrations it has had. Call these functions in the transaction of the migrations. */
import { compareWithHistory, Offered, type Recorded } from './migration-comparison.ts'
import type { MigrationStep } from './migration-step.ts'
import type { Session } from './session.ts'

/** This table cannot get another column, because every release inserts without naming them. */
const SCHEMA =
  'CREATE TABLE IF NOT EXISTS _raft_migrations (number INTEGER PRIMARY KEY, hash TEXT NOT NULL)'
/** A stored database may lack this table, or have rows in it that are out of date. So a row counts only while `_raft_migrations` has the same hash. */
const DETAILS_SCHEMA = `CREATE TABLE IF NOT EXISTS _raft_migration_details (
  number INTEGER PRIMARY KEY, hash TEXT NOT NULL, fingerprint TEXT NOT NULL, file TEXT)`
const READ = `SELECT hash, fingerprint, file
  FROM _raft_migrations LEFT JOIN _raft_migration_details USING (number, hash) ORDER BY number`

interface Row {
  readonly hash: string
  readonly fingerprint: string | null
  readonly file: string | null
}

export interface HistoryOptions {
  /** Takes a function whose text has changed for the one that has run. */
  readonly force: boolean
}

interface Pending {
  /** The migrations that the caller has to run now. */
  readonly fresh: readonly MigrationStep[]
  readonly warnings: string[]
}

/** Records the new migrations. @throws if the others differ from those that have run */
export function extendHistory(
  session: Session,
  steps: readonly MigrationStep[],
  { force }: HistoryOptions,
): Pending {
  createTables(session)
  const rows = rowsOf(session)
  const { records, warnings } = compareWithHistory(steps, rows.map(recordOf), force)
  for (const [at, { legacyHash, fingerprint, file }] of records.entries()) {
    const row = rows[at]
    const json = JSON.stringify(fingerprint)
    const isNew = row?.hash !== legacyHash
    if (isNew) session.sql('REPLACE INTO _raft_migrations VALUES (?, ?)').run(at + 1, legacyHash)
    if (isNew || row?.fingerprint !== json || row.file !== file)
      session
        .sql('REPLACE INTO _raft_migration_details VALUES (?, ?, ?, ?)')
        .run(at + 1, legacyHash, json, file)
  }
  return { fresh: steps.slice(rows.length), warnings }
}

export function hasHistory(session: Session): boolean {
  createTables(session)
  return rowsOf(session).length > 0
}

/** From now on the database counts as having had exactly these migrations, which are the first of a definition. */
export function replaceHistory(
  session: Session,
  steps: readonly MigrationStep[],
  options: HistoryOptions,
): void {
  session.connection.exec(
    `${SCHEMA}; DELETE FROM _raft_migrations; DROP TABLE IF EXISTS _raft_migration_details`,
  )
  extendHistory(session, steps, options)
}

/**
 * What `replaceHistory` with the first `count` steps would forget.
 * `repeated` is the last of the other steps that the database has had, and that would run again.
 */
export function compareHistory(
  session: Session,
  steps: readonly MigrationStep[],
  count: number,
): { readonly isReplaced: boolean; readonly repeated: MigrationStep | undefined } {
  createTables(session)
  const offered = steps.map(step => new Offered(step))
  const forgotten = rowsOf(session)
    .map(recordOf)
    .filter((record, at) => at >= count || !offered[at]?.is(record))
  const last = offered.findLastIndex(migration => forgotten.some(record => migration.is(record)))
  return { isReplaced: forgotten.length > 0, repeated: last >= count ? steps[last] : undefined }
}

function createTables({ connection }: Session): void {
  connection.exec(`${SCHEMA};${DETAILS_SCHEMA}`)
}

function rowsOf(session: Session): Row[] {
  return session.sql<Row>(READ).all()
}

function recordOf({ hash, fingerprint, file }: Row): Recorded {
  return { legacyHash: hash, fingerprint: fingerprint ? JSON.parse(fingerprint) : null, file }
}
