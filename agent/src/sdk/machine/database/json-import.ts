/** JSON that is given to `--from` reaches the migrations as a database with one table and one row. */
import type Driver from 'better-sqlite3'

export const JSON_TABLE = 'imported'
export const JSON_SCHEMA: string = `CREATE TABLE ${JSON_TABLE} (json TEXT)`
export const JSON_UNREAD: string = `the file of --from is JSON, but no migration of the state machine reads the table "${JSON_TABLE}"`

export function isJsonImport(connection: Driver.Database): boolean {
  const schema = connection.prepare('SELECT sql FROM sqlite_schema LIMIT 2').pluck().all()
  return schema.length === 1 && schema[0] === JSON_SCHEMA
}
