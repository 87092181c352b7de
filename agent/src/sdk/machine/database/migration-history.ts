/** Records in a database which migrations it has had. Call these functions in the transaction of the migrations. */
import {
  type Fingerprint,
  fingerprintOf,
  legacyHashesOfFunction,
  legacyHashOf,
} from './fingerprint.ts'
import { mayBeSameName } from './function-essence.ts'
import { labelOf, type MigrationStep } from './migration-step.ts'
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

/** Compares the migrations of a definition with those that a database has had, and explains a difference. */

/** A migration that has run. A database without `_raft_migration_details` has only its legacy hash. */
interface Recorded {
  readonly legacyHash: string
  readonly fingerprint: Fingerprint | null
  readonly file: string | null
}

/** A migration of the definition, with its hashes. */
class Offered implements Recorded {
  readonly step: MigrationStep
  readonly legacyHash: string
  readonly fingerprint: Fingerprint
  readonly file: string | null
  readonly isSql: boolean
  #otherLegacyHashes: readonly (string | undefined)[] | undefined

  constructor(step: MigrationStep) {
    this.step = step
    this.legacyHash = legacyHashOf(step.body)
    this.fingerprint = fingerprintOf(step.body)
    this.file = step.file
    this.isSql = typeof step.body === 'string'
  }

  is(record: Recorded | undefined): boolean {
    if (record === undefined) return false
    const { fingerprint, file, legacyHash } = record
    if (fingerprint === null) return this.#hasLegacyHash(legacyHash)
    const { hash, outerNames } = this.fingerprint
    if (fingerprint.hash === hash)
      return outerNames.every((name, at) => mayBeSameName(name, fingerprint.outerNames[at] ?? ''))
    // A bundle without `migrationFiles` names no files, and may have another part of the same file.
    return this.isSql && (file === null || this.file === null) && this.#hasLegacyHash(legacyHash)
  }

  #hasLegacyHash(hash: string): boolean {
    if (hash === this.legacyHash) return true
    this.#otherLegacyHashes ??= this.isSql
      ? [this.step.legacyHash]
      : legacyHashesOfFunction(String(this.step.body))
    return this.#otherLegacyHashes.includes(hash)
  }
}

/**
 * @param force takes a function whose text has changed for the one that has run
 * @returns what to store for each step
 * @throws Error unless one list is the start of the other
 */
function compareWithHistory(
  steps: readonly MigrationStep[],
  history: readonly Recorded[],
  force: boolean,
): { records: Recorded[]; warnings: string[] } {
  const offered = steps.map(step => new Offered(step))
  const warnings: string[] = []
  const records = offered.map((migration, at): Recorded => {
    const record = history[at]
    if (record === undefined) return migration
    if (migration.is(record)) {
      warnings.push(...doubtsAbout(migration, record))
      if (migration.file === null && record.file !== null) return record
      return { ...record, fingerprint: migration.fingerprint, file: migration.file }
    }
    const { message, canForce } = differenceAt(migration, record, offered, history)
    if (force && canForce) return migration
    throw new Error(message)
  })
  if (history.length > steps.length) {
    const file = history[steps.length]?.file
    const missing = file ? `. The first that is missing is ${file}` : ''
    warnings.push(
      `the database has had ${history.length} migrations, and this file has ${steps.length}; the newer schema stays${missing}`,
    )
  }
  return { records, warnings }
}

/** Warnings for a migration that counts as the recorded one, although something else may have run. */
function doubtsAbout({ step, fingerprint }: Offered, record: Recorded): string[] {
  if (step.legacyHash === record.legacyHash && fingerprint.hash !== record.fingerprint?.hash)
    return [
      `if the command of 1.6.0 first deployed ${labelOf(step)}, check its tables: that version misread which part of this file undoes the migration. It does not run again`,
    ]
  const before = record.fingerprint?.outerNames ?? []
  const at = before.findIndex((name, each) => name !== fingerprint.outerNames[each])
  if (at < 0) return []
  return [
    `${labelOf(step)} now uses ${fingerprint.outerNames[at]} in the place of ${before[at]}, and does not run again. If you have not changed it, the bundler has renamed that variable, which is harmless`,
  ]
}

/** Whether a deployment was refused with a message of `differenceAt`, which a new database would not cause. */
export function isHistoryDifference(message: string): boolean {
  return /has run as number \d+, |, which has already run; | was edited after it had run; /.test(
    message,
  )
}

/** `canForce` is false where going on would skip a migration, or repeat one. */
function differenceAt(
  migration: Offered,
  record: Recorded,
  offered: readonly Offered[],
  history: readonly Recorded[],
): { message: string; canForce: boolean } {
  const { step, isSql, file } = migration
  const label = labelOf(step)
  const isMoved = (each: Offered, past: Recorded): boolean =>
    each.is(past) || (each.file !== null && each.file === past.file)
  const isElsewhere = (at: number): boolean =>
    at !== step.number - 1 && !offered[at]?.is(history[at])
  const displaced = offered.find((each, at) => isElsewhere(at) && isMoved(each, record))?.step
  const ranAs = history.findIndex((past, at) => isElsewhere(at) && isMoved(migration, past)) + 1

  if (displaced !== undefined && ranAs > 0)
    return {
      message: `${labelOf(displaced)} has run as number ${step.number}, and ${label} as number ${ranAs}; restore their order`,
      canForce: !isSql && displaced.number <= history.length,
    }
  if (displaced !== undefined) {
    const last = offered.findLast(each => each.is(history.at(-1)))?.file ?? 'the others'
    const remedy = file === null ? 'move it to the end' : `give it a name that sorts after ${last}`
    return {
      message: `${label} is new, but comes before ${labelOf(displaced)}, which has already run; ${remedy}`,
      canForce: false,
    }
  }
  if (ranAs > 0 || (file !== null && record.file !== null && file !== record.file))
    return {
      message: `${record.file ?? 'a migration'} has run as number ${step.number}, but is missing now, and ${label} is in its place; restore it`,
      canForce: false,
    }
  const unless = isSql ? '' : '. If the function still does the same, deploy with --force'
  return {
    message: `${label} was edited after it had run; restore it, and add a new migration at the end${unless}`,
    canForce: !isSql,
  }
}
