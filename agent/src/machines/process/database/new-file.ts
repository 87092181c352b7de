/** Files that are not this node's copy: the first file of a database, and the copy for an export or a dry run. */

import { constants, copyFile, mkdir, stat } from 'node:fs/promises'
import { join } from 'node:path'
import type Database from 'better-sqlite3'
import { requireRoom } from '../../../lib/os/disk-space.ts'
import { codeOf } from '../../../lib/os/files.ts'
import { openSqlite } from '../../../lib/os/sqlite-driver.ts'
import { replaceSqliteFile } from '../../../lib/os/sqlite-files.ts'
import { assert } from '../../../lib/pure/assert.ts'
import { quoteName } from '../../../sdk/machine/database/sql-rules.ts'
import { DATA_FILE, PAGE_BYTES } from '../../shared/database-formats.ts'
import { WritingConnection } from './connections.ts'
import { canBeReplicated } from './header.ts'
import { LocalCopy } from './local-copy.ts'
import { PageFile } from './page-file.ts'
import { POSITION_FILE } from './position.ts'
import type { RecordsLink } from './recovery.ts'

/** Takes the uploaded file in this directory, or an empty one. @throws Error for the operator */
export function createFile(directory: string, migrate: (db: Database.Database) => void): PageFile {
  const file = PageFile.open(directory)
  assert(file !== null, 'no other process knows a new database')
  if (file.bytes === 0)
    file.change(() =>
      openSqlite(file.path)
        .exec(`PRAGMA synchronous = OFF; PRAGMA page_size = ${PAGE_BYTES}; VACUUM`)
        .close(),
    )
  for (let part = 0; part < file.parts; part++) file.scanPart(part)
  if (!canBeReplicated(file.read(0), file.bytes))
    throw new Error(
      `the upload is no whole SQLite file with pages of ${PAGE_BYTES} bytes and without auto_vacuum`,
    )
  const writer = new WritingConnection(file)
  const verdict = writer.db.pragma('quick_check(1)', { simple: true })
  if (verdict !== 'ok') throw new Error(`the uploaded database is damaged: ${verdict}`)
  migrate(writer.db)
  writer.checkpoint(writer.batch())
  writer.close()
  return file
}

/**
 * Makes an ordinary SQLite file at the view's place, as of the head. The owner of the original writes on meanwhile, and the
 * batches since its position complete the copy (rule G4).
 */
export async function copyDatabase(agent: RecordsLink, from: string): Promise<void> {
  const { database } = agent.view
  if (database !== undefined) {
    await mkdir(database.directory, { recursive: true, mode: 0o700 })
    await requireRoom(database.directory, await sizeOf(from))
    try {
      for (const name of [POSITION_FILE, DATA_FILE])
        await copyFile(join(from, name), join(database.directory, name), constants.COPYFILE_FICLONE)
    } catch (error) {
      // The records have all that is needed.
      if (codeOf(error) !== 'ENOENT') throw error
    }
  }
  const copy = new LocalCopy(agent)
  await copy.reachHead()
  copy.close()
}

async function sizeOf(directory: string): Promise<number> {
  return (await stat(join(directory, DATA_FILE)).catch(() => null))?.size ?? 0
}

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
    const table = quoteName(name)
    if (name === 'sqlite_stat4') db.exec(`DELETE FROM ${table}`)
    else if (/^CREATE VIRTUAL TABLE\b.*\bUSING\W+fts[345]\b/is.test(sql))
      db.exec(`INSERT INTO ${table} (${table}) VALUES ('optimize')`)
  }
}
