/** The steps of a checkpoint, on connections of their own. They block the thread that runs them. */

import { closeSync, fdatasyncSync, openSync } from 'node:fs'
import type Database from 'better-sqlite3'
import { codeOf } from '../../../lib/os/files.ts'
import { openSqlite } from '../../../lib/os/sqlite-driver.ts'

export interface CheckpointOptions {
  readonly file: string
  /** How long `restart` waits for a reader of another process, ms. */
  readonly busyMs: number
  /**
   * When the WAL starts over, a longer file is truncated to this size. Its space is reused
   * otherwise.
   */
  readonly walKeptBytes: number
}

/**
 * - `pin`: limits `copy` to what is committed now. Until `restart` it also keeps the writer from starting the WAL over,
 *   which would cost an fsync on the event loop.
 * - `copy`: moves committed pages from the WAL into the database. The writer may go on.
 * - `restart`: moves the rest and makes the WAL start over. Nobody may write meanwhile.
 * - `close`: closes the connections.
 */
export type CheckpointRequest = 'pin' | 'copy' | 'restart' | 'close'

export interface CheckpointResult {
  /** The whole WAL is in the database, both are fsynced, and the WAL has started over. */
  readonly complete: boolean
  /** number of frames that the WAL had */
  readonly frames: number
}

export type CheckpointAnswer =
  | ({ readonly kind: 'done' } & CheckpointResult)
  | { readonly kind: 'failed'; readonly code: string; readonly message: string }

const NOTHING_MOVED: CheckpointResult = { complete: false, frames: 0 }

interface Connections {
  readonly db: Database.Database
  /**
   * SQLite's checkpoints stop at the oldest snapshot that is being read: an open transaction here
   * limits them.
   */
  readonly pin: Database.Database
}

export class CheckpointSteps {
  readonly #options: CheckpointOptions
  /** Null until the first request, and after one that could not open the file. */
  #connections: Connections | null = null
  /** For syncing the database file. Closed last: closing any descriptor of a file releases SQLite's locks on it. */
  #descriptor: number | null = null

  constructor(options: CheckpointOptions) {
    this.#options = options
  }

  answerTo(request: CheckpointRequest): CheckpointAnswer {
    try {
      return { kind: 'done', ...this.#actions[request]() }
    } catch (error) {
      const { code } = error as { readonly code?: unknown }
      return { kind: 'failed', code: String(code), message: String(error) }
    }
  }

  readonly #actions: Readonly<Record<CheckpointRequest, () => CheckpointResult>> = {
    pin: () => {
      this.#unpin()
      const { pin } = this.#opened()
      pin.exec('BEGIN')
      pin.prepare('SELECT 1 FROM _raft').get()
      return NOTHING_MOVED
    },
    copy: () => {
      const { frames } = this.#checkpoint('PASSIVE')
      // SQLite syncs the database only when the whole WAL is moved, which is while writes wait.
      this.#descriptor ??= openSync(this.#options.file, 'r')
      fdatasyncSync(this.#descriptor)
      return { complete: false, frames }
    },
    restart: () => {
      this.#unpin()
      const result = this.#checkpoint('RESTART')
      // The first commit after a restart writes a new WAL header and fsyncs it. So this connection commits
      // first, and the writer need not wait. It changes `user_version`, which nothing reads.
      if (result.complete) this.#commitFirst()
      return result
    },
    close: () => {
      this.#connections?.pin.close()
      this.#connections?.db.close()
      if (this.#descriptor !== null) closeSync(this.#descriptor)
      return NOTHING_MOVED
    },
  }

  #opened(): Connections {
    this.#connections ??= open(this.#options)
    return this.#connections
  }

  #commitFirst(): void {
    const { db } = this.#opened()
    try {
      const count = Number(db.pragma('user_version', { simple: true }))
      db.pragma(`user_version = ${(count + 1) % 0x7fffffff}`)
    } catch (error) {
      // A query has begun to flush rows, so the writer commits first.
      if (!codeOf(error)?.startsWith('SQLITE_BUSY')) throw error
    }
  }

  #unpin(): void {
    const { pin } = this.#opened()
    if (pin.inTransaction) pin.exec('COMMIT')
  }

  #checkpoint(mode: 'PASSIVE' | 'RESTART'): CheckpointResult {
    const [row] = this.#opened().db.pragma(`wal_checkpoint(${mode})`) as [
      { readonly busy: number; readonly log: number; readonly checkpointed: number },
    ]
    // `busy` alone does not tell whether the whole WAL was moved.
    return { complete: row.busy === 0 && row.log === row.checkpointed, frames: row.log }
  }
}

function open({ file, busyMs, walKeptBytes }: CheckpointOptions): Connections {
  const db = openSqlite(file, { fileMustExist: true, timeout: busyMs })
  try {
    db.pragma('synchronous = NORMAL')
    db.pragma('wal_autocheckpoint = 0')
    db.pragma(`journal_size_limit = ${walKeptBytes}`)
    return { db, pin: openSqlite(file, { readonly: true, fileMustExist: true }) }
  } catch (error) {
    db.close()
    throw error
  }
}
