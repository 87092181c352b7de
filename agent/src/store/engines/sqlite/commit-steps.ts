/** Writes and commits transactions in a worker thread, on a connection of its own. `CommitThread` sends them. */

import { closeSync, fdatasyncSync, openSync } from 'node:fs'
import type { MessagePort } from 'node:worker_threads'
import type Database from 'better-sqlite3'
import { openSqlite } from '../../../lib/os/sqlite-driver.ts'
import type { LogPosition } from '../../../raft/types.ts'
import { walOf } from './checksums/wal-reader.ts'
import { configureWriter } from './database.ts'
import { type ProgressRow, ProgressTable } from './progress-table.ts'

/**
 * Small, so that SQLite moves changed pages to the WAL early. An engine writes its rows in the order of their keys, and
 * needs no page twice.
 */
const CACHE_KIB = 2 * 1024
/** The WAL goes to the disk in pieces of about this size. `WalSyncer` says why. */
const UNSYNCED_BYTES_MAX = 4 * 1024 * 1024

export interface CommitWorkerData {
  readonly file: string
  readonly port: MessagePort
  readonly owes: Int32Array
}

export interface CommitRequest<Changes> {
  /** the position of the last COMMIT */
  readonly after: LogPosition
  readonly progress: ProgressRow
  readonly changes: Changes
}

/** Null: committed. */
export type CommitAnswer = { readonly code: string; readonly message: string } | null

/** Writes what `Deferral.handOver` has returned. It yields an estimate of the bytes that each step adds to the WAL. */
export type WriteChanges<Changes> = (changes: Changes) => Iterable<number>

/** Answers requests until the thread is ended. */
export function serveCommits<Changes>(
  { file, port, owes }: CommitWorkerData,
  prepare: (db: Database.Database) => WriteChanges<Changes>,
): void {
  let commit: ((request: CommitRequest<Changes>) => void) | null = null
  port.on('message', (request: CommitRequest<Changes>) => {
    let answer: CommitAnswer = null
    try {
      commit ??= open(file, prepare)
      commit(request)
    } catch (error) {
      const { code, message } = error as NodeJS.ErrnoException
      answer = { code: String(code), message }
    }
    port.postMessage(answer)
    Atomics.store(owes, 0, 0)
    Atomics.notify(owes, 0)
  })
}

function open<Changes>(
  file: string,
  prepare: (db: Database.Database) => WriteChanges<Changes>,
): (request: CommitRequest<Changes>) => void {
  const db = openSqlite(file, { fileMustExist: true })
  configureWriter(db, CACHE_KIB)
  const progressTable = new ProgressTable(db)
  const write = prepare(db)
  return db.transaction(({ after, progress, changes }: CommitRequest<Changes>) => {
    progressTable.requireAt(after)
    let unsyncedBytes = 0
    for (const bytes of write(changes)) {
      unsyncedBytes += bytes
      if (unsyncedBytes < UNSYNCED_BYTES_MAX) continue
      syncWal(file)
      unsyncedBytes = 0
    }
    progressTable.write(progress)
  }).immediate
}

/** SQLite holds no locks on a WAL that closing it would release. */
function syncWal(file: string): void {
  const descriptor = openSync(walOf(file), 'r')
  try {
    fdatasyncSync(descriptor)
  } finally {
    closeSync(descriptor)
  }
}
