/** Reads the schema of a database, and its counters of AUTOINCREMENT. */
import type Driver from 'better-sqlite3'
import { keywordOf, tokenize } from '../../../lib/pure/sql-tokenizer.ts'

export interface SchemaEntry {
  readonly type: 'table' | 'index' | 'view' | 'trigger'
  readonly name: string
  readonly sql: string
}

export function schemaOf(connection: Driver.Database): SchemaEntry[] {
  return connection
    .prepare<[], SchemaEntry>('SELECT type, name, sql FROM sqlite_schema WHERE sql IS NOT NULL')
    .all()
}

const versionStatements = new WeakMap<Driver.Database, Driver.Statement>()

/** The version changes with the schema. Reading it does not make SQLite parse the schema. */
export function schemaVersionOf(connection: Driver.Database): unknown {
  const statement = versionStatements.get(connection) ?? connection.prepare('PRAGMA schema_version')
  versionStatements.set(connection, statement)
  return statement.pluck().get()
}

export interface Definition {
  /** As the schema spells it. */
  readonly name: string
  readonly sql: string
}

export function storedTable(connection: Driver.Database, name: string): Definition | undefined {
  const sql = "SELECT name, sql FROM sqlite_schema WHERE type = 'table' AND name = ? COLLATE NOCASE"
  return connection.prepare<[string], Definition>(sql).get(name)
}

/** The last id that AUTOINCREMENT has given out in this table. Stored logs of the SQL engine depend on this function and the next. */
export function lastIdOf(connection: Driver.Database, table: string): bigint | undefined {
  if (storedTable(connection, 'sqlite_sequence') === undefined) return undefined
  const sql = 'SELECT CAST(seq AS INTEGER) FROM main.sqlite_sequence WHERE name = ?'
  return connection.prepare<[string], bigint>(sql).pluck().safeIntegers().get(table)
}

/** SQLite drops the counter of AUTOINCREMENT with its table. This gives it to the table that has taken its place. */
export function keepLastId(connection: Driver.Database, table: Definition, lastId: bigint): void {
  const hasCounter = tokenize(table.sql)?.some(token => keywordOf(token) === 'autoincrement')
  if (!hasCounter || (lastIdOf(connection, table.name) ?? 0n) >= lastId) return
  connection.prepare('DELETE FROM main.sqlite_sequence WHERE name = ?').run(table.name)
  connection.prepare('INSERT INTO main.sqlite_sequence VALUES (?, ?)').run(table.name, lastId)
}

/** Lends an empty database in memory. The driver is taken from a connection, because the command loads it only on demand. */
export function withScratchDatabase<Value>(
  connection: Driver.Database,
  act: (scratch: Driver.Database) => Value,
): Value {
  const scratch = new (connection.constructor as typeof Driver)(':memory:')
  try {
    return act(scratch)
  } finally {
    scratch.close()
  }
}
