/** Reads the schema of a state machine's database. */
import type Driver from 'better-sqlite3'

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
