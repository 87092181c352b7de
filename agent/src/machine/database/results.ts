/**
 * The results of commands by `Idempotency-Key`, as rows of the module's database. Each key takes the next slot, and the newest
 * slots are kept. A long result also enters a queue of limited size. When it leaves that, its row keeps only the outcome.
 *
 * Below feature level 9 there are no queues, and a long result takes several slots.
 */
import {
  IDEMPOTENCY_KEY_LIFETIME_MS,
  IDEMPOTENCY_KEYS_MAX,
  KEY_REUSED,
  SHORT_RESULT_BYTES,
} from '../../store/engines/idempotency.ts'
import type { Idempotency, Result } from '../../store/engines/state-machine.ts'
import { type CommandKey, REQUEST_HASH_BYTES } from '../contract/command-keys.ts'
import { RESULT_DROPPED, Rejection } from '../contract/rejection.ts'
import type { ResultSpace } from './result-space.ts'
import type { Session } from './session.ts'

/** Longer results have a queue of their own, so that a few of them do not push out thousands of others. */
const MEDIUM_RESULT_BYTES = 16 * 1024
/** A queue holds no less than the slots of 1.6.0 did, so no result is dropped earlier than it was there. */
const QUEUE_BYTES = 49 * 1024 * 1024
/** Old rows are deleted once in so many slots. */
const SWEEP_SLOTS = 32

/** A position is the number of bytes that have entered the queue so far. */
const ENQUEUE = `INSERT INTO _raft_long_results VALUES (
  :queue, coalesce((SELECT max(position) FROM _raft_long_results WHERE queue = :queue), 0) + :bytes, :slot) RETURNING position`
const DEQUEUE = 'DELETE FROM _raft_long_results WHERE queue = ? AND position <= ? RETURNING slot'
/** The details of an author's rejection always have a message, so they differ from these. */
const DROPPED_DETAILS = Buffer.from('{"status":410}')

/** `code` is that of a rejection, whose details are then in `value`. */
function sqlOf(table: string, queues: { readonly medium: number; readonly large: number }) {
  return {
    queues,
    create: `CREATE TABLE IF NOT EXISTS ${table} (
  slot INTEGER PRIMARY KEY, key TEXT NOT NULL UNIQUE, request BLOB NOT NULL, time INTEGER NOT NULL, code TEXT, value BLOB NOT NULL)`,
    find: `SELECT request, code, value FROM ${table} WHERE key = ? AND time > ?`,
    findHash: `SELECT request, code FROM ${table} WHERE key = ? AND time > ?`,
    findBetween: `SELECT 1 FROM ${table} WHERE key BETWEEN ? AND ?`,
    add: `REPLACE INTO ${table} VALUES (coalesce((SELECT max(slot) FROM ${table}), 0) + ?, ?, ?, ?, ?, ?)`,
    take: `DELETE FROM ${table} WHERE slot = ? RETURNING *`,
    putBack: `INSERT INTO ${table} VALUES (:slot, :key, :request, :time, :code, :value)`,
    deleteSurplus: `DELETE FROM ${table} WHERE slot <= ?`,
    deleteExpired: `DELETE FROM ${table} WHERE slot < (SELECT min(slot) FROM ${table}) + ? AND time <= ?`,
  }
}

type TableSql = ReturnType<typeof sqlOf>

/** Visitors have their own table, so that their keys push out no others. */
const OF_VISITORS = sqlOf('_raft_visitor_results', { medium: 2, large: 3 })
const OF_OTHERS = sqlOf('_raft_results', { medium: 0, large: 1 })

export const RESULTS_SCHEMA: string = `${OF_OTHERS.create};${OF_VISITORS.create}`

interface ResultKey extends Idempotency {
  readonly isVisitor: boolean
}

interface Row {
  readonly request: Buffer
  readonly code: string | null
  readonly value: Buffer
}

/** Returns the key under which a command's result is stored, or will be. */
export function resultKeyOf(
  session: Session,
  commandKey: CommandKey,
  isVisitor: boolean,
  timeMs: number,
): ResultKey {
  const { findHash, findBetween } = isVisitor ? OF_VISITORS : OF_OTHERS
  const expiredUpToMs = timeMs - IDEMPOTENCY_KEY_LIFETIME_MS
  commandKey.locate?.(
    key => {
      const row = session.sql<Omit<Row, 'value'>>(findHash).get(key, expiredUpToMs)
      if (row === undefined) return null
      return {
        requestHash: row.request,
        hasRun: row.code === null || row.code === RESULT_DROPPED.code,
      }
    },
    prefix => session.sql(findBetween).get(prefix, `${prefix}\u{10ffff}`) !== undefined,
  )
  return { key: commandKey.key, requestHash: commandKey.requestHash, isVisitor }
}

export function findResult(
  session: Session,
  { key, requestHash, isVisitor }: ResultKey,
  timeMs: number,
): Result | null {
  const sql = isVisitor ? OF_VISITORS : OF_OTHERS
  const row = session.sql<Row>(sql.find).get(key, timeMs - IDEMPOTENCY_KEY_LIFETIME_MS)
  if (row === undefined) return null
  const { request, code, value } = row
  if (!request.equals(requestHash.subarray(0, REQUEST_HASH_BYTES))) return KEY_REUSED
  if (code === RESULT_DROPPED.code && value.equals(DROPPED_DETAILS)) return RESULT_DROPPED
  return code === null ? { kind: 'done', value } : new Rejection(code, JSON.parse(value.toString()))
}

export function addResult(
  session: Session,
  space: ResultSpace,
  { key, requestHash, isVisitor }: ResultKey,
  { timeMs, result }: { readonly timeMs: number; readonly result: Uint8Array | Rejection },
): void {
  const sql = isVisitor ? OF_VISITORS : OF_OTHERS
  const code = result instanceof Rejection ? result.code : null
  const value = result instanceof Rejection ? detailsOf(result) : result
  const request = requestHash.subarray(0, REQUEST_HASH_BYTES)
  const insert = (slots: number): number => {
    const added = session.sql(sql.add).run(slots, key, request, timeMs, code, value)
    const slot = Number(added.lastInsertRowid)
    if (slot % SWEEP_SLOTS >= slots) return slot
    session.sql(sql.deleteSurplus).run(slot - IDEMPOTENCY_KEYS_MAX)
    session
      .sql(sql.deleteExpired)
      .run(2 * (SWEEP_SLOTS + slots), timeMs - IDEMPOTENCY_KEY_LIFETIME_MS)
    return slot
  }
  if (space.isActive) space.track(() => enqueueIfLong(session, sql, insert(1), value.length))
  else insert(Math.ceil(value.length / SHORT_RESULT_BYTES))
}

/** Stores the failures that `resultKeyOf` has found for a command. Call it in the transaction that stores or finds its result. */
export function addFailures(
  session: Session,
  space: ResultSpace,
  { failures = [] }: CommandKey,
  { isVisitor, timeMs }: { readonly isVisitor: boolean; readonly timeMs: number },
): void {
  for (const { key, requestHash, code } of failures) {
    const result = new Rejection(code, { message: '' })
    addResult(session, space, { key, requestHash, isVisitor }, { timeMs, result })
  }
}

/** Drops the results that this one pushes out of its queue. */
function enqueueIfLong(session: Session, sql: TableSql, slot: number, bytes: number): void {
  if (bytes <= SHORT_RESULT_BYTES) return
  const queue = bytes <= MEDIUM_RESULT_BYTES ? sql.queues.medium : sql.queues.large
  const position = session.sql<number>(ENQUEUE).pluck().get({ queue, bytes, slot }) as number
  const dequeue = session.sql<number>(DEQUEUE).pluck()
  for (const old of dequeue.all(queue, position - QUEUE_BYTES)) dropResult(session, sql, old)
}

/** It deletes the row and inserts it again, because SQLite merges no pages after an UPDATE. */
function dropResult(session: Session, sql: TableSql, slot: number): void {
  const row = session.sql<Row>(sql.take).get(slot)
  if (row === undefined) return
  const remains =
    row.code === null
      ? { code: RESULT_DROPPED.code, value: DROPPED_DETAILS }
      : { value: shortDetailsOf(row.code, row.value) }
  session.sql(sql.putBack).run({ ...row, ...remains })
}

function shortDetailsOf(code: string, details: Buffer): Uint8Array {
  const { status } = JSON.parse(details.toString()) as Rejection
  const message = 'this command was rejected earlier; the details are no longer stored'
  return detailsOf(new Rejection(code, { status, message }))
}

function detailsOf({ status, message, data }: Rejection): Uint8Array {
  return Buffer.from(JSON.stringify({ status, message, data }))
}
