/**
 * The thread that runs the checkpoints of one database, on a connection of its own: the writer's
 * event loop never waits for their fsync. `Checkpointer` starts it and sends one request at a time.
 */

import { closeSync, fdatasyncSync, openSync } from 'node:fs'
import { parentPort, workerData } from 'node:worker_threads'
import Database from 'better-sqlite3'

export interface CheckpointWorkerData {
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
 * - `pin`: limits the next `copy` to what is committed now.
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

const { file, busyMs, walKeptBytes } = workerData as CheckpointWorkerData
const NOTHING_MOVED: CheckpointResult = { complete: false, frames: 0 }

interface Connections {
  readonly db: Database.Database
  /**
   * SQLite's checkpoints stop at the oldest snapshot that is being read: an open transaction here
   * limits them.
   */
  readonly pin: Database.Database
}

/** Null until the first request, and after one that could not open the file. */
let connections: Connections | null = null
/** For syncing the database file. Closed last: closing any descriptor of a file releases SQLite's locks on it. */
let descriptor: number | null = null

function opened(): Connections {
  connections ??= open()
  return connections
}

function open(): Connections {
  const db = new Database(file, { fileMustExist: true, timeout: busyMs })
  try {
    db.pragma('synchronous = NORMAL')
    db.pragma('wal_autocheckpoint = 0')
    db.pragma(`journal_size_limit = ${walKeptBytes}`)
    return { db, pin: new Database(file, { readonly: true, fileMustExist: true }) }
  } catch (error) {
    db.close()
    throw error
  }
}

const actions: Readonly<Record<CheckpointRequest, () => CheckpointResult>> = {
  pin() {
    unpin()
    const { pin } = opened()
    pin.exec('BEGIN')
    pin.prepare('SELECT 1 FROM _raft').get()
    return NOTHING_MOVED
  },
  copy() {
    const { frames } = checkpoint('PASSIVE')
    unpin()
    // SQLite syncs the database only when the whole WAL is moved, which is while writes wait.
    descriptor ??= openSync(file, 'r')
    fdatasyncSync(descriptor)
    return { complete: false, frames }
  },
  restart() {
    unpin()
    const result = checkpoint('RESTART')
    // The first commit after a restart writes a new WAL header and fsyncs it. So this thread commits
    // first, and the writer's event loop need not wait. It changes `user_version`, which nothing reads.
    if (result.complete) {
      const { db } = opened()
      const count = Number(db.pragma('user_version', { simple: true }))
      db.pragma(`user_version = ${(count + 1) % 0x7fffffff}`)
    }
    return result
  },
  close() {
    connections?.pin.close()
    connections?.db.close()
    if (descriptor !== null) closeSync(descriptor)
    return NOTHING_MOVED
  },
}

parentPort?.on('message', (request: CheckpointRequest) => {
  parentPort?.postMessage(answerTo(request))
})

function answerTo(request: CheckpointRequest): CheckpointAnswer {
  try {
    return { kind: 'done', ...actions[request]() }
  } catch (error) {
    const { code } = error as { readonly code?: unknown }
    return { kind: 'failed', code: String(code), message: String(error) }
  }
}

function unpin(): void {
  const { pin } = opened()
  if (pin.inTransaction) pin.exec('COMMIT')
}

function checkpoint(mode: 'PASSIVE' | 'RESTART'): CheckpointResult {
  const [row] = opened().db.pragma(`wal_checkpoint(${mode})`) as [
    { readonly busy: number; readonly log: number; readonly checkpointed: number },
  ]
  // `busy` alone does not tell whether the whole WAL was moved.
  return { complete: row.busy === 0 && row.log === row.checkpointed, frames: row.log }
}
