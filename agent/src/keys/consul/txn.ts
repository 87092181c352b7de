/**
 * Implements `PUT /v1/txn` of Consul's API: it parses a JSON array of operations on keys, and runs
 * all of them or none.
 */

import { z } from 'zod'
import { unreachable } from '../../lib/pure/assert.ts'
import { jsonLoss, lossText } from '../../lib/pure/json-loss.ts'
import { parsedOrNull } from '../../lib/pure/parsed-or-null.ts'
import { checkBodyEncoding, readBodyText } from '../../platform/http/body.ts'
import {
  arrayJson,
  jsonReply,
  keyJson,
  rowJson,
  textReply,
  withIndexHeaders,
} from '../../platform/http/consul-reply.ts'
import { type Api, bodyLimits, type Exchange, type Handler } from '../../platform/http/exchange.ts'
import { checkKey } from '../../platform/http/key-names.ts'
import { checkOperations, readableKeyFilter } from '../../platform/http/permissions.ts'
import { consistencyProblem, readStateMachine } from '../../platform/http/read-write.ts'
import { isRefusal, type Refusal, type Reply, refuse } from '../../platform/http/reply.ts'
import { checkReservedKeys } from '../../platform/http/reserved-keys.ts'
import {
  fieldsByLowerCaseName,
  isWellFormed,
  misspeltField,
  parseUint64,
  pickFields,
} from '../../server/http/values.ts'
import type { KeyScope } from '../../store/api/kv/query.ts'
import { ANSWER_ROWS_BYTES_MAX, DELETE_TREE_KEYS_MAX } from '../../store/api/kv/row.ts'
import {
  isWrite,
  type KvOutcome,
  type Operation,
  type OperationFailure,
  operation,
  type ResultRow,
  VERBS,
  type Verb,
} from '../../store/api/kv/transaction.ts'
import { proposeCommand } from './kv-write.ts'
import { parseReadOptions } from './read-options.ts'

/** The maximum number of operations in one transaction, as in Consul. */
export const OPERATIONS_MAX = 128

interface Limits {
  readonly keyBytesMax: number
  readonly valueBytesMax: number
}

/** Verbs whose `Key` is a prefix, which may be empty. */
const PREFIX_VERBS: ReadonlySet<string> = new Set<Verb>(['get-tree', 'delete-tree'])
const INDEX_VERBS: ReadonlySet<string> = new Set<Verb>(['cas', 'check-index', 'delete-cas'])
const SESSION_VERBS: ReadonlySet<string> = new Set<Verb>(['lock', 'unlock', 'check-session'])
export const BASE64_PATTERN = /^(?:[A-Za-z0-9+/]{4})*(?:[A-Za-z0-9+/]{2}==|[A-Za-z0-9+/]{3}=)?$/
const SESSION_PATTERN = /^[!-~]{0,255}$/
/**
 * Matches `"Flags":` with a number so long that JSON.parse may round it. It cannot match inside a
 * JSON string, where the quotes around Flags would be escaped.
 */
const LONG_FLAGS = /("Flags"\s*:\s*)([0-9]{16,20})(?=\s*[,}])/gi

/** An unsigned 64-bit number. `parseJson` turns long ones into strings of digits, so that none is rounded. */
export const flagsSchema = z
  .unknown()
  .refine(value => parseFlags(value) !== null)
  .meta({ type: 'integer', minimum: 0, maximum: 2 ** 64 - 2048 })

const KV = z.looseObject({
  Verb: z.enum(VERBS),
  Key: z
    .string()
    .refine(isWellFormed)
    .nullish()
    .describe('For get-tree and delete-tree: a prefix, which may be empty.'),
  Value: z.string().regex(BASE64_PATTERN).nullish().describe('base64'),
  Flags: flagsSchema.nullish(),
  Index: z.int().min(0).nullish(),
  Session: z.string().regex(SESSION_PATTERN).nullish(),
})
const ITEM = z.looseObject({ KV })
const FIELDS = Object.keys(KV.shape)

/** The body of `PUT /v1/txn`, with the field names of Consul's documentation. */
export const transactionBody = z.array(ITEM).max(OPERATIONS_MAX)

/** The error for each field that does not match `KV`. */
const FIELD_ERRORS: Readonly<Record<string, string>> = {
  Verb: `Verb must be one of ${VERBS.join(', ')}`,
  Key: 'Key must be a string',
  Value: 'Value must be base64',
  Flags: 'Flags must be a whole number below 2^64',
  Index: 'Index must be a whole number below 2^53',
  Session: 'Session must be the id of a session',
}

/**
 * Parses `[{"KV":{"Verb":"set","Key":"a","Value":"MQ=="}}]`. The case of field names does not matter, as in Consul.
 */
export function parseTransaction(text: string, limits: Limits): readonly Operation[] | Refusal {
  const items = parseJson(text)
  if (!Array.isArray(items)) return badBody('must be a JSON array of operations')
  if (items.length > OPERATIONS_MAX) {
    const detail = `Transaction contains too many operations (${items.length} > ${OPERATIONS_MAX})`
    return refuse(413, 'TXN_TOO_LARGE', detail)
  }
  const loss = jsonLoss(text.toLowerCase())
  if (loss !== null) return badBody(lossText(loss))
  const operations: Operation[] = []
  for (const [position, item] of items.entries()) {
    const parsed = parseItem(item, limits)
    if (isRefusal(parsed)) return { ...parsed, detail: `operation ${position}: ${parsed.detail}` }
    operations.push(parsed)
  }
  return operations
}

/** Parses JSON, with long `Flags` as strings. Returns null for invalid JSON. */
function parseJson(text: string): unknown {
  return parsedOrNull(() => JSON.parse(text.replace(LONG_FLAGS, '$1"$2"')))
}

function parseItem(item: unknown, limits: Limits): Operation | Refusal {
  // An item must have exactly one field that is not null. The field's name, such as `KV`, is the
  // kind of operation.
  const [field, ...more] = [...fieldsByLowerCaseName(item)].filter(([, value]) => value !== null)
  if (field === undefined || more.length > 0) {
    return badBody('an operation must be an object with one field, KV')
  }
  const [kind, content] = field
  if (['node', 'service', 'check'].includes(kind)) {
    const detail = `${kind} operations are not supported: this cluster has no catalog. Use KV operations only`
    return refuse(501, 'NOT_IMPLEMENTED', detail)
  }
  if (kind !== 'kv') {
    return badBody(`unknown kind of operation ${JSON.stringify(kind)}; only KV is supported`)
  }

  const misspelt = misspeltField(content, FIELDS)
  if (misspelt !== null) return badBody(misspelt)
  const { success, data, error } = ITEM.safeParse({ KV: pickFields(content, FIELDS) })
  if (!success) {
    return badBody(FIELD_ERRORS[String(error.issues[0]?.path[1])] ?? 'KV is not an operation')
  }
  return toOperation(data.KV, limits)
}

function toOperation(fields: z.infer<typeof KV>, limits: Limits): Operation | Refusal {
  const verb = fields.Verb
  const key = Buffer.from(fields.Key ?? '')
  const isWholeStore = key.length === 0 && PREFIX_VERBS.has(verb)
  const refusal = isWholeStore ? null : checkKey(key, limits.keyBytesMax)
  if (refusal !== null) return refusal
  const value = Buffer.from(fields.Value ?? '', 'base64')
  if (value.length > limits.valueBytesMax) {
    // The wording matters: Terraform splits its state when it reads "too large".
    const detail = `Value for key ${keyJson(key)} is too large (${value.length} > ${limits.valueBytesMax} bytes)`
    return refuse(413, 'VALUE_TOO_LARGE', detail)
  }
  return operation(verb, key, {
    value,
    flags: parseFlags(fields.Flags ?? 0) ?? 0n,
    index: INDEX_VERBS.has(verb) ? (fields.Index ?? 0) : 0,
    session: SESSION_VERBS.has(verb) ? (fields.Session ?? '') : '',
  })
}

function parseFlags(value: unknown): bigint | null {
  if (typeof value === 'number')
    return Number.isSafeInteger(value) && value >= 0 ? BigInt(value) : null
  // `parseJson` turns only numbers of 16 digits or more into strings. So a shorter string was sent
  // as a string by the client, which is invalid.
  return typeof value === 'string' && value.length >= 16 ? parseUint64(value) : null
}

function badBody(detail: string): Refusal {
  return refuse(400, 'BAD_BODY', `Failed to parse body: ${detail}`)
}

/**
 * `PUT /v1/txn`: all operations take effect in one log entry, or none does. A transaction that only reads is answered
 * without a log entry.
 */
export const putTxn: Handler = async (api, exchange) => {
  const { incoming, head } = exchange
  const refusal = checkBodyEncoding(head)
  if (refusal !== null) return refusal
  const body = await readBodyText(incoming, bodyLimits(api))
  if (isRefusal(body)) return body
  const operations = parseTransaction(body.text, api.limits)
  if (isRefusal(operations)) return operations

  const reserved = checkReservedKeys(api, exchange, operations.map(keyScopeOf))
  if (reserved !== null) return reserved
  const denied = checkOperations(exchange, operations)
  if (denied !== null) return denied

  if (!operations.some(isWrite)) return readTransaction(api, exchange, operations)
  const written = await proposeCommand(api, exchange, { kind: 'transaction', operations })
  if (written.kind === 'failed') return written.reply
  const result = await resultJson(exchange, operations, written.answer)
  return jsonReply(api.node.status(), { ...result, raftIndex: written.index })
}

function keyScopeOf({ verb, key }: Operation): KeyScope {
  return { kind: verb.endsWith('-tree') ? 'prefix' : 'key', bytes: key }
}

async function readTransaction(
  api: Api,
  exchange: Exchange,
  operations: readonly Operation[],
): Promise<Reply | Refusal> {
  const options = parseReadOptions(exchange)
  if (isRefusal(options)) return options
  const problem = await consistencyProblem(api, options)
  if (problem !== null) return textReply(problem, api.node.status())

  // The rights are checked again, because the token may have been revoked during the wait.
  const denied = checkOperations(exchange, operations)
  if (denied !== null) return denied
  const { outcome, applied } = await readStateMachine(api, { kind: 'transaction', operations })
  const result = await resultJson(exchange, operations, outcome)
  const node = api.node.status()
  const { index } = applied
  return withIndexHeaders(jsonReply(node, result), node, { index, applied: index })
}

// Turns the outcome of a transaction into the response of `PUT /v1/txn`, in Consul's JSON format,
// for `txn.ts`. The outcome is either one flat list of rows (keys with their values and indexes)
// for all operations, or the failed operations.

/**
 * Returns the rows that the caller may read, or the position and reason of each failed operation.
 */
async function resultJson(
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
function withMissingKeys(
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
