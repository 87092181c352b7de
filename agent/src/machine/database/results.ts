/** The results of commands by `Idempotency-Key`, as rows of the module's database. */
import {
  IDEMPOTENCY_KEY_LIFETIME_MS,
  IDEMPOTENCY_KEYS_MAX,
  KEY_REUSED,
} from '../../store/engines/idempotency.ts'
import type { Idempotency, Result } from '../../store/engines/state-machine.ts'
import { type CommandKey, REQUEST_HASH_BYTES } from '../contract/command-keys.ts'
import { Rejection } from '../contract/rejection.ts'
import type { Session } from './session.ts'

/** A longer result takes several slots, so one range of slots bounds both the number and the size of the results. */
const SLOT_BYTES = 512
/** Old rows are deleted once in so many slots. */
const SWEEP_SLOTS = 32

/** `code` is that of a rejection, whose details are then in `value`. */
function sqlOf(table: string) {
  return {
    create: `CREATE TABLE IF NOT EXISTS ${table} (
  slot INTEGER PRIMARY KEY, key TEXT NOT NULL UNIQUE, request BLOB NOT NULL, time INTEGER NOT NULL, code TEXT, value BLOB NOT NULL)`,
    find: `SELECT request, code, value FROM ${table} WHERE key = ? AND time > ?`,
    findHash: `SELECT request FROM ${table} WHERE key = ? AND time > ?`,
    findBetween: `SELECT 1 FROM ${table} WHERE key BETWEEN ? AND ?`,
    add: `REPLACE INTO ${table} VALUES (coalesce((SELECT max(slot) FROM ${table}), 0) + ?, ?, ?, ?, ?, ?)`,
    deleteSurplus: `DELETE FROM ${table} WHERE slot <= ?`,
    deleteExpired: `DELETE FROM ${table} WHERE slot < (SELECT min(slot) FROM ${table}) + ? AND time <= ?`,
  }
}

/** Visitors have their own table, so that their keys push out no others. */
const OF_VISITORS = sqlOf('_raft_visitor_results')
const OF_OTHERS = sqlOf('_raft_results')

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
    key => session.sql<Buffer>(findHash).pluck().get(key, expiredUpToMs) ?? null,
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
  return code === null ? { kind: 'done', value } : new Rejection(code, JSON.parse(value.toString()))
}

export function addResult(
  session: Session,
  { key, requestHash, isVisitor }: ResultKey,
  timeMs: number,
  result: Uint8Array | Rejection,
): void {
  const sql = isVisitor ? OF_VISITORS : OF_OTHERS
  const code = result instanceof Rejection ? result.code : null
  const value = result instanceof Rejection ? detailsOf(result) : result
  const slots = Math.ceil(value.length / SLOT_BYTES)
  const request = requestHash.subarray(0, REQUEST_HASH_BYTES)
  const slot = Number(
    session.sql(sql.add).run(slots, key, request, timeMs, code, value).lastInsertRowid,
  )
  if (slot % SWEEP_SLOTS >= slots) return
  session.sql(sql.deleteSurplus).run(slot - IDEMPOTENCY_KEYS_MAX)
  session
    .sql(sql.deleteExpired)
    .run(2 * (SWEEP_SLOTS + slots), timeMs - IDEMPOTENCY_KEY_LIFETIME_MS)
}

function detailsOf({ status, message, data }: Rejection): Uint8Array {
  return Buffer.from(JSON.stringify({ status, message, data }))
}
