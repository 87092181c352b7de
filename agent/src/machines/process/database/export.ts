/** Makes the file of `machine export`. */

import { stat } from 'node:fs/promises'
import { join } from 'node:path'
import type Database from 'better-sqlite3'
import { requireRoom } from '../../../lib/os/disk-space.ts'
import { openSqlite } from '../../../lib/os/sqlite-driver.ts'
import { replaceSqliteFile } from '../../../lib/os/sqlite-files.ts'
import { assert } from '../../../lib/pure/assert.ts'
import { DATA_FILE } from '../../shared/database-formats.ts'
import { copyDatabase } from './new-file.ts'
import type { RecordsLink } from './recovery.ts'

/** Copies the database to the view's place, without what is left of deleted rows. */
export async function exportDatabase(agent: RecordsLink, from: string): Promise<void> {
  await copyDatabase(agent, from)
  const { database } = agent.view
  assert(database !== undefined, 'the copy has a place')
  const file = join(database.directory, DATA_FILE)
  const clean = `${file}.clean`
  await requireRoom(database.directory, (await stat(file)).size)
  const db = openSqlite(file)
  try {
    db.exec('PRAGMA synchronous = OFF')
    dropDeletedFromIndexes(db)
    // This leaves out the free space. Unlike a plain VACUUM, it keeps all rowids.
    db.prepare('VACUUM INTO ?').run(clean)
  } finally {
    db.close()
  }
  replaceSqliteFile(file, clean)
}

/** A full-text index keeps the words of a deleted row until it is merged, and the samples of ANALYZE keep its keys. */
function dropDeletedFromIndexes(db: Database.Database): void {
  const tables = db.prepare("SELECT name, sql FROM sqlite_schema WHERE type = 'table'").all()
  for (const { name, sql } of tables as { name: string; sql: string }[]) {
    const table = `"${name.replaceAll('"', '""')}"`
    if (name === 'sqlite_stat4') db.exec(`DELETE FROM ${table}`)
    else if (/^CREATE VIRTUAL TABLE\b.*\bUSING\W+fts[345]\b/is.test(sql))
      db.exec(`INSERT INTO ${table} (${table}) VALUES ('optimize')`)
  }
}
