/**
 * Implements `PUT /v1/txn` of Consul's API: it parses a JSON array of operations on keys, and runs
 * all of them or none. `txn-results.ts` builds the response.
 */

import { z } from 'zod'
import { jsonLoss, lossText } from '../../lib/pure/json-loss.ts'
import { checkBodyEncoding, readBodyText } from '../../platform/http/body.ts'
import {
  jsonReply,
  keyJson,
  textReply,
  withIndexHeaders,
} from '../../platform/http/consul-reply.ts'
import { type Api, bodyLimits, type Exchange, type Handler } from '../../platform/http/exchange.ts'
import { checkKey } from '../../platform/http/key-names.ts'
import { checkOperations } from '../../platform/http/permissions.ts'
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
import {
  isWrite,
  type Operation,
  operation,
  VERBS,
  type Verb,
} from '../../store/api/kv/transaction.ts'
import { proposeCommand } from './kv-write.ts'
import { parseReadOptions } from './read-options.ts'
import { resultJson } from './txn-results.ts'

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
  try {
    return JSON.parse(text.replace(LONG_FLAGS, '$1"$2"'))
  } catch {
    return null
  }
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

  // The reserved keys are those in which config sync stores nginx's files. `checkOperations` then
  // checks the rights of the caller's token.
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
  // `applied` is the last log entry that this node had applied at the time of the read.
  const { outcome, applied } = await readStateMachine(api, { kind: 'transaction', operations })
  const result = await resultJson(exchange, operations, outcome)
  const node = api.node.status()
  const { index } = applied
  return withIndexHeaders(jsonReply(node, result), node, { index, applied: index })
}
