/**
 * A process that runs the queries of one database file, started by `QueryProcess`. SQLite cannot be
 * interrupted here, and a thread that is inside SQLite cannot be ended. A process can.
 */

import type Database from 'better-sqlite3'
import { connectToAgent } from '../../../lib/children/parent.ts'
import { openSqlite } from '../../../lib/os/sqlite-driver.ts'
import { type QueryCalls, runQuery } from './query.ts'

const RESULT_BYTES_MAX = 4 * 1024 * 1024

let db: Database.Database | undefined

connectToAgent<object, QueryCalls>({
  offers: {
    query(file, request) {
      db ??= open(file)
      return runQuery(db, request, { resultBytesMax: RESULT_BYTES_MAX })
    },
  },
  onError: () => process.exit(1),
})

function open(file: string): Database.Database {
  const opened = openSqlite(file, { readonly: true, fileMustExist: true, timeout: 1000 })
  opened.pragma('query_only = ON')
  opened.pragma('temp_store = MEMORY')
  return opened
}
