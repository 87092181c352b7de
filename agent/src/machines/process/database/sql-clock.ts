/**
 * Makes `'now'` and `CURRENT_TIMESTAMP` in a state machine's SQL follow the cluster's time once the host's clock is wrong.
 *
 * SQLite reads the host's clock, and the driver cannot give it another one. Date functions in JavaScript would be many times
 * slower, and could not refuse `'now'` in an index. So the functions stay, and sql-now.ts rewrites their arguments: in
 * statements, and in the copy of the schema that the connection has in memory.
 *
 * What must never happen: rewritten SQL reaches the file, where other nodes and exports could not run it.
 */
import type Database from 'better-sqlite3'
import { CLOCK_TOLERANCE_MS, type ClusterClock } from '../../../lib/pure/cluster-time.ts'
import { keywordOf, tokenize } from '../../../lib/pure/sql-tokenizer.ts'
import { quoteName } from '../../../sdk/machine/database/sql-rules.ts'
import {
  type SchemaEntry,
  schemaOf,
  schemaVersionOf,
} from '../../../sdk/machine/database/stored-schema.ts'
import { agentClock } from '../real-clocks.ts'
import { rewriteDefinition, rewriteStatements, TIME_FUNCTION } from './sql-now.ts'

/** SQLite calls a deterministic function of constants once for a statement, and not for each row. */
const OPTIONS = { deterministic: true, safeIntegers: true }
/** ALTER TABLE edits the stored text at positions from the schema in memory, and these pragmas show its defaults. */
const NEEDS_STORED_SCHEMA = /\b(?:alter|(?:pragma_)?table_x?info)\b/i
/** If such a statement is rolled back, SQLite loads the stored schema again, although its version is the same. */
const MAY_CHANGE_SCHEMA = /\b(?:create|drop|analyze|optimize)\b/i

export class SqlClock {
  readonly #clock: Pick<ClusterClock, 'ms' | 'hostOffsetMs'>
  /**
   * The connections that have met a wrong clock, with the version of the schema that was rewritten. Null means that it must be rewritten
   * again.
   */
  readonly #versions = new WeakMap<Database.Database, unknown>()
  /** The time that `'now'` stands for, such as `2031-05-06 07:08:09.250Z`. */
  #now = ''

  constructor(clock: Pick<ClusterClock, 'ms' | 'hostOffsetMs'>) {
    this.#clock = clock
  }

  /**
   * Call it each time before the connection is used, outside a transaction. If the host's clock is wrong, `'now'` is the time
   * of this call.
   * @returns whether all statements must pass `rewrite` again before they run
   */
  set(db: Database.Database): boolean {
    this.setForStatements(db)
    if (!this.#versions.has(db)) return false
    const version = schemaVersionOf(db)
    if (this.#versions.get(db) === version) return false
    this.#versions.set(db, version)
    if (db.readonly) shadowViews(db)
    else loadRewrittenSchema(db)
    return true
  }

  /** Works like `set`, but leaves the schema alone, because migrations read and change it. */
  setForStatements(db: Database.Database): void {
    if (!this.#versions.has(db)) {
      if (Math.abs(this.#clock.hostOffsetMs()) <= CLOCK_TOLERANCE_MS) return
      this.#defineFunctions(db)
      this.#versions.set(db, null)
    }
    this.#now = new Date(this.#clock.ms()).toISOString().replace('T', ' ')
  }

  /** The text to prepare in place of `sql`. */
  rewrite(db: Database.Database, sql: string): string {
    if (!this.#versions.has(db)) return sql
    const needsStored = hasKeyword(sql, NEEDS_STORED_SCHEMA)
    if (needsStored) loadStoredSchema(db, sql)
    if (needsStored || hasKeyword(sql, MAY_CHANGE_SCHEMA)) this.#versions.set(db, null)
    return rewriteStatements(db, sql)
  }

  #defineFunctions(db: Database.Database): void {
    db.function(TIME_FUNCTION, OPTIONS, (time: unknown) =>
      typeof time === 'string' && /^now$/i.test(time) ? this.#now : time,
    )
    db.function('current_date', () => this.#now.slice(0, 10))
    db.function('current_time', () => this.#now.slice(11, 19))
    db.function('current_timestamp', () => this.#now.slice(0, 19))
  }
}

function hasKeyword(sql: string, keywords: RegExp): boolean {
  return keywords.test(sql) && (tokenize(sql) ?? []).some(token => keywords.test(keywordOf(token)))
}

function loadStoredSchema(db: Database.Database, sql: string): void {
  try {
    db.exec('PRAGMA writable_schema = RESET')
  } catch (error) {
    // The driver refuses it during an iteration, which must not fail a statement that only reads.
    if (hasKeyword(sql, /\balter\b/i)) throw error
  }
}

/** Lets SQLite parse the rewritten schema in a transaction that is rolled back. The connection keeps what it has parsed. */
function loadRewrittenSchema(db: Database.Database): void {
  const changed = schemaOf(db).flatMap((entry): SchemaEntry[] => {
    const sql = rewriteDefinition(db, entry)
    return sql === entry.sql ? [] : [{ ...entry, sql }]
  })
  if (changed.length === 0) return
  db.unsafeMode(true)
  try {
    db.exec('BEGIN; PRAGMA writable_schema = ON')
    const update = db.prepare(
      'UPDATE sqlite_schema SET sql = :sql WHERE type = :type AND name = :name',
    )
    for (const entry of changed) update.run(entry)
    db.exec('PRAGMA writable_schema = RESET; SELECT 1 FROM sqlite_schema')
  } finally {
    if (db.inTransaction) db.exec('ROLLBACK')
    db.exec('PRAGMA writable_schema = OFF').unsafeMode(false)
  }
}

/** A read-only connection runs no default or trigger. Temporary views hide all its stored views, since one may use another. */
function shadowViews(db: Database.Database): void {
  const former = db.prepare<[], string>('SELECT name FROM sqlite_temp_schema').pluck().all()
  for (const name of former) db.exec(`DROP VIEW temp.${quoteName(name)}`)
  const views = schemaOf(db).filter(({ type }) => type === 'view')
  const rewritten = views.map(view => rewriteDefinition(db, view))
  if (views.every(({ sql }, at) => sql === rewritten[at])) return
  for (const sql of rewritten) db.prepare(sql.replace(/^CREATE/i, 'CREATE TEMP')).run()
}

/** All connections of a machine's process share this clock. */
export const sqlClock: SqlClock = new SqlClock(agentClock)
