/**
 * Turns the outcome of a transaction into the response of `PUT /v1/txn`, in Consul's JSON format,
 * for `txn.ts`. The outcome is either one flat list of rows (keys with their values and indexes)
 * for all operations, or the failed operations.
 */

import { unreachable } from '../../lib/pure/assert.ts'
import { arrayJson, keyJson, rowJson } from '../../platform/http/consul-reply.ts'
import type { Exchange } from '../../platform/http/exchange.ts'
import { readableKeyFilter } from '../../platform/http/permissions.ts'
import { ANSWER_ROWS_BYTES_MAX, DELETE_TREE_KEYS_MAX } from '../../store/api/kv/row.ts'
import {
  isWrite,
  type KvOutcome,
  type Operation,
  type OperationFailure,
  type ResultRow,
} from '../../store/api/kv/transaction.ts'

/**
 * Returns the rows that the caller may read, or the position and reason of each failed operation.
 */
export async function resultJson(
  exchange: Exchange,
  operations: readonly Operation[],
  outcome: KvOutcome,
): Promise<{ status: number; text: string | Buffer }> {
  if (outcome.kind === 'failures') {
    const errors = outcome.failures.map(failure => failureJson(operations, failure)).join(',')
    return { status: 409, text: `{"Results":null,"Errors":[${errors}]}` }
  }
  const readable = readableKeyFilter(exchange)
  const rows = withMissingKeys(operations, outcome.rows)
  const visible = rows.filter(({ key }) => readable === null || readable(key))
  const text = await arrayJson(visible, row => `{"KV":${rowJson(row)}}`, {
    before: '{"Results":',
    after: ',"Errors":null}',
  })
  return { status: 200, text }
}

/**
 * Adds an empty row for each `get-or-empty` of a missing key, since Consul's clients count the
 * results. The state machine cannot add that row itself, because a stored command must replay to
 * its old result. So this function first works out which rows belong to which operation.
 */
export function withMissingKeys(
  operations: readonly Operation[],
  rows: readonly ResultRow[],
): readonly ResultRow[] {
  if (!operations.some(({ verb }) => verb === 'get-or-empty')) return rows
  const completed: ResultRow[] = []
  let start = 0
  for (const operation of operations) {
    const end = start + rowCount(operation, rows, start)
    for (const row of rows.slice(start, end)) completed.push(row)
    if (operation.verb === 'get-or-empty' && end === start)
      completed.push(missingRow(operation.key))
    start = end
  }
  return completed
}

/** Returns how many rows an operation has added to the outcome, if its rows begin at `start`. */
function rowCount({ verb, key }: Operation, rows: readonly ResultRow[], start: number): number {
  switch (verb) {
    case 'delete':
    case 'delete-cas':
    case 'delete-tree':
    case 'check-not-exists':
      return 0
    case 'get-or-empty': {
      const row = rows[start]
      const isOwn = row !== undefined && row.value !== null && isSame(row.key, key)
      return isOwn ? 1 : 0
    }
    case 'get-tree':
      return treeRowCount(key, rows.slice(start))
    default:
      return 1
  }
}

/**
 * Counts the rows at the start of `rows` that a `get-tree` has returned. Those rows have the
 * prefix, have a value, and are in ascending order.
 *
 * A row of a later operation is never counted by mistake. Such a row would need a key that has the prefix and sorts
 * after all keys that `get-tree` returned. That key did not exist when `get-tree` ran, so a later write in the
 * transaction must have created it. But that write adds a row without a value first, and the count stops at that row.
 */
function treeRowCount(prefix: Uint8Array, rows: readonly ResultRow[]): number {
  const end = rows.findIndex(({ key, value }, position) => {
    const before = rows[position - 1]
    const ascends = before === undefined || Buffer.compare(before.key, key) < 0
    return value === null || !ascends || !isSame(key.subarray(0, prefix.length), prefix)
  })
  return end === -1 ? rows.length : end
}

function isSame(a: Uint8Array, b: Uint8Array): boolean {
  return Buffer.compare(a, b) === 0
}

function missingRow(key: Uint8Array): ResultRow {
  const indexes = { lockIndex: 0, createIndex: 0, modifyIndex: 0 }
  return { key, value: null, flags: 0n, session: '', ...indexes }
}

function failureJson(
  operations: readonly Operation[],
  { operationIndex, reason }: OperationFailure,
): string {
  const operation = operations[operationIndex]
  const text = operation === undefined ? reason : failureText(operation, reason)
  return JSON.stringify({ OpIndex: operationIndex, What: text })
}

/**
 * Returns Consul's message for a failure. Clients look for words such as "index is stale", "already
 * held" and "invalid session".
 */
function failureText(operation: Operation, reason: OperationFailure['reason']): string {
  const key = keyJson(operation.key)
  switch (reason) {
    case 'stale-index': {
      if (!isWrite(operation))
        return `failed index check for key ${key}: it has another modify index`
      const action = operation.verb === 'delete-cas' ? 'delete' : 'set'
      return `failed to ${action} key ${key}, index is stale`
    }
    case 'locked':
      return `failed to lock key ${key}, lock is already held`
    case 'lock-delay':
      return `failed to lock key ${key} due to lock delay`
    case 'not-locked':
      return `failed to unlock key ${key}, lock isn't held, or is held by another session`
    case 'no-key':
      return `key ${key} doesn't exist`
    case 'key-exists':
      return `key ${key} exists`
    case 'other-session':
      return `failed session check for key ${key}: it is not locked by ${JSON.stringify(operation.session)}`
    case 'no-session':
      if (operation.session === '') return 'missing session'
      return `invalid session ${JSON.stringify(operation.session)}`
    case 'too-many':
      return `more than ${DELETE_TREE_KEYS_MAX} keys have this prefix; delete them in parts, using longer prefixes`
    case 'too-large':
      return `the response would exceed ${ANSWER_ROWS_BYTES_MAX} bytes; read the keys in parts, using longer prefixes`
    default:
      return unreachable(reason)
  }
}
