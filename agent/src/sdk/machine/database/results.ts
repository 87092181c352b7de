/**
 * The results of commands by `Idempotency-Key`, as rows of the state machine's database. Each key takes the next slot, and the newest
 * slots are kept. A long result also enters a queue of limited size. When it leaves that, its row keeps only the outcome.
 *
 * A request may take many slots. So `_raft_request_counts` says, for each slot with a sweep, how many requests had begun up to it.
 *
 * A long result that was stored before its database had `_raft_long_results` is in no queue, and takes several slots.
 */
import {
  FURTHER_MARK_AT,
  IDEMPOTENCY_KEY_LIFETIME_MS,
  IDEMPOTENCY_KEYS_MAX,
  KEY_REUSED,
  RESULTS_MAX,
  resultsMaxFor,
  SHORT_RESULT_BYTES,
  YOUNG_KEY_MS,
} from '../../engine/idempotency.ts'
import type { Idempotency, Result } from '../../engine/state-machine.ts'
import { type CommandKey, REQUEST_HASH_BYTES } from '../contract/command-keys.ts'
import { RESULT_DROPPED, Rejection } from '../contract/rejection.ts'
import type { ResultSpace } from './result-space.ts'
import type { Session } from './session.ts'

/** Longer results have a queue of their own, so that a few of them do not push out thousands of others. */
const MEDIUM_RESULT_BYTES = 16 * 1024
/** A queue holds no less than all slots do with results of `SHORT_RESULT_BYTES`. */
const QUEUE_BYTES = 49 * 1024 * 1024
/** Old rows are deleted once in so many slots. */
const SWEEP_SLOTS = 32
/** A sweep looks at so many of the oldest slots. So the table shrinks, and no command takes long. */
const SWEPT_SLOTS = 2 * (SWEEP_SLOTS + 1)

/** A position is the number of bytes that have entered the queue so far. */
const ENQUEUE = `INSERT INTO _raft_long_results VALUES (
  :queue, coalesce((SELECT max(position) FROM _raft_long_results WHERE queue = :queue), 0) + :bytes, :slot) RETURNING position`
const DEQUEUE = 'DELETE FROM _raft_long_results WHERE queue = ? AND position <= ? RETURNING slot'
/** The details of an author's rejection always have a message, so they differ from these. */
const DROPPED_DETAILS = Buffer.from('{"status":410}')

/** `code` is that of a rejection, whose details are then in `value`. */
function sqlOf(table: string, queues: { readonly medium: number; readonly large: number }) {
  const counts = `_raft_request_counts WHERE results = '${table}'`
  return {
    queues,
    create: `CREATE TABLE IF NOT EXISTS ${table} (
  slot INTEGER PRIMARY KEY, key TEXT NOT NULL UNIQUE, request BLOB NOT NULL, time INTEGER NOT NULL, code TEXT, value BLOB NOT NULL)`,
    find: `SELECT request, code, value FROM ${table} WHERE key = ? AND time > ?`,
    findHash: `SELECT request, code FROM ${table} WHERE key = ? AND time > ?`,
    findBetween: `SELECT 1 FROM ${table} WHERE key BETWEEN ? AND ?`,
    add: `REPLACE INTO ${table} VALUES (coalesce((SELECT max(slot) FROM ${table}), 0) + 1, ?, ?, ?, ?, ?)`,
    take: `DELETE FROM ${table} WHERE slot = ? RETURNING *`,
    putBack: `INSERT INTO ${table} VALUES (:slot, :key, :request, :time, :code, :value)`,
    deleteExpired: `DELETE FROM ${table} WHERE slot < (SELECT min(slot) FROM ${table}) + ? AND time <= ?`,
    deleteOld: `DELETE FROM ${table} WHERE slot <= min(?, (SELECT min(slot) FROM ${table}) + ?) AND time <= ?`,
    timeBehind: `SELECT time FROM ${table} WHERE slot <= (SELECT max(slot) FROM ${table}) - ? ORDER BY slot DESC LIMIT 1`,
    requestsAfter: `SELECT count(*) FROM ${table} WHERE slot > ? AND substr(key, ${FURTHER_MARK_AT + 1}, 1) <> '#'`,
    findCount: `SELECT requests, slot FROM ${counts} AND requests <= ? ORDER BY requests DESC LIMIT 1`,
    addCount: `REPLACE INTO _raft_request_counts VALUES ('${table}', ?, ?)`,
    deleteCounts: `DELETE FROM ${counts} AND requests < ?`,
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

interface Moment {
  readonly timeMs: number
  /** As in `Idempotency`. */
  readonly keepsYoung?: boolean
}

interface Count {
  readonly requests: number
  readonly slot: number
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

/** Ask this before a command with `keepsYoung` whose key has no result. */
export function hasRoomFor(
  session: Session,
  { key, isVisitor }: ResultKey,
  timeMs: number,
): boolean {
  const { timeBehind } = isVisitor ? OF_VISITORS : OF_OTHERS
  const oldestMs = session
    .sql<number>(timeBehind)
    .pluck()
    .get(resultsMaxFor(key) - 1)
  return oldestMs === undefined || oldestMs <= timeMs - YOUNG_KEY_MS
}

export function addResult(
  session: Session,
  space: ResultSpace,
  { key, requestHash, isVisitor }: ResultKey,
  { timeMs, keepsYoung, result }: Moment & { readonly result: Uint8Array | Rejection },
): void {
  const sql = isVisitor ? OF_VISITORS : OF_OTHERS
  const code = result instanceof Rejection ? result.code : null
  const value = result instanceof Rejection ? detailsOf(result) : result
  const request = requestHash.subarray(0, REQUEST_HASH_BYTES)
  space.track(() => {
    const added = session.sql(sql.add).run(key, request, timeMs, code, value)
    const slot = Number(added.lastInsertRowid)
    if (slot % SWEEP_SLOTS === 0) {
      const last = keepsYoung ? lastSurplusSlot(session, sql, slot) : slot - IDEMPOTENCY_KEYS_MAX
      const oldUpToMs = keepsYoung ? timeMs - YOUNG_KEY_MS : Number.MAX_SAFE_INTEGER
      session.sql(sql.deleteOld).run(last, SWEPT_SLOTS, oldUpToMs)
      session.sql(sql.deleteExpired).run(SWEPT_SLOTS, timeMs - IDEMPOTENCY_KEY_LIFETIME_MS)
    }
    enqueueIfLong(session, sql, slot, value.length)
  })
}

/** Stores the failures that `resultKeyOf` has found for a command. Call it in the transaction that stores or finds its result. */
export function addFailures(
  session: Session,
  space: ResultSpace,
  { failures = [] }: CommandKey,
  { isVisitor, ...moment }: Moment & { readonly isVisitor: boolean },
): void {
  for (const { key, requestHash, code } of failures) {
    const result = new Rejection(code, { message: '' })
    addResult(session, space, { key, requestHash, isVisitor }, { ...moment, result })
  }
}

/** Counts the requests up to the newest slot. @returns the last slot that the limits on the number of keys give up */
function lastSurplusSlot(session: Session, sql: TableSql, newest: number): number {
  const findCount = session.sql<Count>(sql.findCount)
  const last = findCount.get(Number.MAX_SAFE_INTEGER) ?? { requests: 0, slot: 0 }
  const requests =
    last.requests + (session.sql<number>(sql.requestsAfter).pluck().get(last.slot) ?? 0)
  session.sql(sql.addCount).run(requests, newest)
  const surplus = findCount.get(requests - IDEMPOTENCY_KEYS_MAX)
  if (surplus !== undefined) session.sql(sql.deleteCounts).run(surplus.requests)
  return Math.max(surplus?.slot ?? 0, newest - RESULTS_MAX.OTHERS)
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

function detailsOf({ status, message, data, retryAfter }: Rejection): Uint8Array {
  return Buffer.from(JSON.stringify({ status, message, data, retryAfter }))
}
