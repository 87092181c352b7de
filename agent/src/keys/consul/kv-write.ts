/**
 * Implements `PUT` and `DELETE /v1/kv/<key>` of Consul's API. Each request becomes one operation of a transaction: a
 * set or delete, a compare-and-set (`?cas=`, `If-Match`, `If-None-Match`), or a lock or unlock by a session. This file
 * also exports `proposeCommand` for `txn.ts` and `sessions.ts`.
 */

import { finishInTurns } from '../../lib/os/turns.ts'
import { parseDuration } from '../../lib/pure/duration.ts'
import { bufferedBody, isBuffered, readBody } from '../../platform/http/body.ts'
import { valueTooLarge } from '../../platform/http/consul-errors.ts'
import { failedWriteReply, jsonReply, textReply } from '../../platform/http/consul-reply.ts'
import { type Api, bodyLimits, type Exchange, type Handler } from '../../platform/http/exchange.ts'
import type { Head } from '../../platform/http/head.ts'
import { checkOperations } from '../../platform/http/permissions.ts'
import {
  consistencyProblem,
  LINEARIZABLE,
  readStateMachine,
} from '../../platform/http/read-write.ts'
import { isRefusal, quote, type Refusal, type Reply, refuse } from '../../platform/http/reply.ts'
import { proposeKeyWrite } from '../../server/http/key-writes.ts'
import { type Precondition, preconditionOf } from '../../server/http/preconditions.ts'
import { parseUint64, parseWholeNumber } from '../../server/http/values.ts'
import type { KvCommand } from '../../store/api/kv/command.ts'
import { DELETE_TREE_KEYS_MAX } from '../../store/api/kv/row.ts'
import {
  decodeOutcomeInSteps,
  type KvOutcome,
  type Operation,
  operation,
  type Verb,
} from '../../store/api/kv/transaction.ts'

/** The state machine's result (`answered`), or the error reply for a write that was not applied. */
export type WriteResult =
  | { readonly kind: 'answered'; readonly answer: KvOutcome; readonly index: number }
  | { readonly kind: 'failed'; readonly reply: Reply }

const NO_ROWS: KvOutcome = { kind: 'rows', rows: [] }

/**
 * Sends a command through the Raft log, and waits until this node has its result.
 * @param requested the encoded command without the defaults that this node has added, if there are
 * any. A repeated request with the same Idempotency-Key is compared with these bytes.
 */
export async function proposeCommand(
  api: Api,
  exchange: Pick<Exchange, 'head' | 'caller' | 'incoming'>,
  command: KvCommand,
  requested?: Uint8Array,
): Promise<WriteResult> {
  const outcome = await proposeKeyWrite(api, exchange, command, requested)
  if (outcome.kind === 'applied' && outcome.result.kind === 'done') {
    const { value } = outcome.result
    const answer = value === null ? NO_ROWS : await finishInTurns(decodeOutcomeInSteps(value))
    return { kind: 'answered', answer, index: outcome.position.index }
  }
  return { kind: 'failed', reply: failedWriteReply(outcome, api.node.status()) }
}

/** The lifetime that `?ttl=` may set for a key: 1 second to 30 days. */
const TTL_MS = { min: 1_000, max: 30 * 24 * 3_600_000 }
const CONTENT_TYPE_MAX = 255
/** curl sends this type with every body, so it says nothing about the value. */
const CURL_DEFAULT_TYPE = 'application/x-www-form-urlencoded'

/**
 * Returns the operation that a `PUT` requests by its query and headers, still without the value.
 */
function parsePut(exchange: Exchange): Operation | Refusal {
  const { target, head } = exchange
  const flags = parseUint64(target.query.get('flags') ?? '0')
  if (flags === null) {
    return refuse(400, 'BAD_FLAGS', 'Invalid flags: must be a whole number below 2^64')
  }

  const mode = parseWriteMode(exchange)
  if (isRefusal(mode)) return mode
  const ttlMs = parseTtl(target.query.get('ttl'))
  if (typeof ttlMs === 'object') return ttlMs
  if (ttlMs > 0 && mode.session !== '') {
    return conflictingOptions('a key that is locked or unlocked cannot have a ttl')
  }

  const contentType = contentTypeOf(head)
  if (typeof contentType === 'object') return contentType
  const { verb, index, session } = mode
  return operation(verb, target.key, { flags, index, session, ttlMs, contentType })
}

const SESSION_ID = /^[!-~]{1,255}$/

/**
 * Refuses an unknown session. Consul's clients look for the words "invalid session", and then
 * create a new session.
 */
function invalidSession(id: string): Refusal {
  return refuse(500, 'BAD_SESSION', `invalid session ${quote(id)}`)
}

interface WriteMode {
  readonly verb: Verb
  /** The expected modify index, for `cas`. */
  readonly index: number
  /** The session for `lock` and `unlock`. It is empty for other verbs. */
  readonly session: string
}

/** `?acquire=` locks, `?release=` unlocks, `?cas=` compares and sets; otherwise the key is simply set. */
function parseWriteMode(exchange: Exchange): WriteMode | Refusal {
  const { query } = exchange.target
  const index = expectedIndex(exchange)
  if (index !== null && typeof index === 'object') return index

  const acquire = query.get('acquire')
  const release = query.get('release')
  const condition = index ?? exchange.head.ifMatch ?? exchange.head.ifNoneMatch ?? undefined
  const given = [condition, acquire, release].filter(option => option !== undefined)
  if (given.length > 1) return conflictingOptions('send only one of cas, acquire and release')

  const session = acquire ?? release
  if (session === undefined)
    return { verb: index === null ? 'set' : 'cas', index: index ?? 0, session: '' }
  if (session === '') return refuse(500, 'BAD_SESSION', 'missing session')
  if (!SESSION_ID.test(session)) return invalidSession(session)
  return { verb: acquire === undefined ? 'unlock' : 'lock', index: 0, session }
}

/**
 * The modify index that the key must have, from `?cas=`, `If-Match` or `If-None-Match`. 0 means
 * that the key must not exist. Null means that the write has no condition, or a condition that
 * several indexes can meet, such as `If-Match: *`.
 */
function expectedIndex({ target, head }: Exchange): number | null | Refusal {
  const { ifMatch, ifNoneMatch } = head
  const cas = target.query.get('cas') ?? null
  const conditions = [cas, ifMatch, ifNoneMatch].filter(condition => condition !== null)
  if (conditions.length > 1) {
    return conflictingOptions('send only one of cas, If-Match and If-None-Match')
  }
  if (cas !== null) {
    const detail = 'Invalid cas index: must be a whole number below 2^53'
    return parseWholeNumber(cas) ?? refuse(400, 'BAD_INDEX', detail)
  }
  const precondition = preconditionOf(head)
  // If `precondition` is a string, it names the malformed header. `onlyIndex` is null unless
  // exactly one index meets the condition.
  if (typeof precondition === 'string') {
    const detail = `${precondition} must be * or ETags that reads have returned, such as "42" with its quotes`
    return refuse(400, 'BAD_PRECONDITION', detail)
  }
  return precondition?.onlyIndex ?? null
}

function parseTtl(text: string | undefined): number | Refusal {
  if (text === undefined) return 0
  const ms = parseDuration(text)
  if (ms !== null && ms >= TTL_MS.min && ms <= TTL_MS.max) return Math.round(ms)
  return refuse(400, 'BAD_TTL', 'Invalid ttl: must be a duration from 1s to 720h')
}

function contentTypeOf({ contentType }: Head): string | Refusal {
  if (contentType === null || contentType.toLowerCase() === CURL_DEFAULT_TYPE) return ''
  if (contentType.length <= CONTENT_TYPE_MAX) return contentType
  return refuse(
    400,
    'BAD_CONTENT_TYPE',
    `the Content-Type of a value has at most ${CONTENT_TYPE_MAX} characters`,
  )
}

function conflictingOptions(detail: string): Refusal {
  return refuse(400, 'CONFLICTING', `Conflicting flags: ${detail}`)
}

/** `PUT /v1/kv/<key>`: the body is the value, byte for byte. */
export const putKv: Handler = async (api, exchange) => {
  const { incoming, head, target } = exchange
  if (target.key.length === 0) return refuse(400, 'MISSING_KEY', 'Missing key name')
  const encoding = head.contentEncoding
  if (encoding !== null && encoding.toLowerCase() !== 'identity') {
    return refuse(415, 'CONTENT_ENCODING', 'send the value without Content-Encoding')
  }

  const put = parsePut(exchange)
  if (isRefusal(put)) return put

  const limits = bodyLimits(api)
  const body = isBuffered(incoming)
    ? bufferedBody(incoming, limits)
    : await readBody(incoming, limits)
  if (isRefusal(body)) return body
  if (body.length > api.limits.valueBytesMax) return valueTooLarge(api.limits.valueBytesMax)
  return proposeOperation(api, exchange, { ...put, value: body })
}

/** `DELETE /v1/kv/<key>`: one key, or with `?recurse` all keys with this prefix. */
export const deleteKv: Handler = async (api, exchange) => {
  const { target, head } = exchange
  const recurse = target.query.has('recurse')
  if (target.key.length === 0 && !recurse) return refuse(400, 'MISSING_KEY', 'Missing key name')

  const index = expectedIndex(exchange)
  if (index !== null && typeof index === 'object') return index
  if (recurse && (index !== null || head.ifMatch !== null)) {
    return conflictingOptions('recurse cannot have a condition such as cas')
  }
  if (head.ifNoneMatch !== null) return conflictingOptions('DELETE takes no If-None-Match')
  const verbForOneKey = index === null ? 'delete' : 'delete-cas'
  const verb = recurse ? 'delete-tree' : verbForOneKey
  return proposeOperation(api, exchange, operation(verb, target.key, { index: index ?? 0 }))
}

/**
 * The maximum number of attempts of `readThenCompareAndSet`. It tries again whenever another client
 * has changed the key between its read and its write.
 */
const CONDITIONAL_ATTEMPTS_MAX = 8

interface ConditionalOperation {
  readonly operation: Operation
  readonly precondition: Precondition
}

/**
 * Writes under a condition that several indexes can meet, such as `If-Match: "3", "7"`. It reads
 * the key's index, tests the condition, and writes with compare-and-set on that index. If the key
 * has changed meanwhile, it starts again.
 */
async function readThenCompareAndSet(
  api: Api,
  exchange: Exchange,
  { operation, precondition }: ConditionalOperation,
): Promise<Reply | Refusal> {
  if (exchange.head.idempotencyKey !== null) {
    const detail = 'with an Idempotency-Key, If-Match takes one ETag and If-None-Match only *'
    return refuse(400, 'BAD_PRECONDITION', detail)
  }
  const verb = operation.verb === 'set' ? 'cas' : 'delete-cas'
  for (let attempt = 0; attempt < CONDITIONAL_ATTEMPTS_MAX; attempt++) {
    const problem = await consistencyProblem(api, LINEARIZABLE)
    if (problem !== null) return textReply(problem, api.node.status())
    const { row } = await readStateMachine(api, { kind: 'get', key: operation.key })
    const index = row?.modifyIndex ?? 0
    if (!precondition.isTrue(index)) break

    const exactCondition =
      index === 0
        ? { ifMatch: null, ifNoneMatch: '*' }
        : { ifMatch: `"${index}"`, ifNoneMatch: null }
    const head = { ...exchange.head, ...exactCondition }
    const reply = await proposeOperation(api, { ...exchange, head }, { ...operation, verb, index })
    if (reply.status !== CONDITION_FAILED.status) return reply
  }
  return textReply(CONDITION_FAILED, api.node.status())
}

const TOO_MANY_KEYS = {
  status: 413,
  detail: `more than ${DELETE_TREE_KEYS_MAX} keys have this prefix; delete them in parts, using longer prefixes`,
}
const CONDITION_FAILED = {
  status: 412,
  detail:
    "the key's modify index differs from the one in If-Match or If-None-Match; nothing was written",
}

/**
 * Writes one operation. The response is `true` or `false` as in Consul. A condition that was sent as a header
 * (`If-Match`) is answered with 412 if it fails, as HTTP demands.
 */
async function proposeOperation(
  api: Api,
  exchange: Exchange,
  operation: Operation,
): Promise<Reply | Refusal> {
  const { head } = exchange
  const precondition = preconditionOf(head)
  // A condition that several indexes can meet needs a read first.
  if (precondition !== null && typeof precondition === 'object' && precondition.onlyIndex === null)
    return readThenCompareAndSet(api, exchange, { operation, precondition })

  const denied = checkOperations(exchange, [operation])
  if (denied !== null) return denied
  const command = { kind: 'transaction', operations: [operation] } as const
  const written = await proposeCommand(api, exchange, command)
  if (written.kind === 'failed') return written.reply

  const node = api.node.status()
  const { answer, index: raftIndex } = written
  // An answer of the kind `rows` means success, and contains the written key. Any other answer lists the failures.
  if (answer.kind === 'rows') {
    const reply = jsonReply(node, { text: 'true', raftIndex })
    const [row] = answer.rows
    if (row !== undefined) Object.assign(reply.headers, { ETag: `"${row.modifyIndex}"` })
    return reply
  }

  const reason = answer.failures[0]?.reason
  if (reason === 'no-session') return invalidSession(operation.session)
  if (reason === 'too-many') return textReply(TOO_MANY_KEYS, node)
  if (head.ifMatch !== null || head.ifNoneMatch !== null) return textReply(CONDITION_FAILED, node)
  return jsonReply(node, { text: 'false', raftIndex })
}
