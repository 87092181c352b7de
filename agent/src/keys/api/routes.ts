/**
 * Defines the routes `POST /key`, `GET /key/<key>` and `DELETE /key/<key>`, the store's simple JSON
 * interface. The routes below `/v1/kv/` do the same in Consul's format.
 */

import { isUtf8 } from 'node:buffer'
import { z } from 'zod'
import { bufferOf } from '../../lib/os/buffers.ts'
import { assert } from '../../lib/pure/assert.ts'
import {
  bufferedBodyText,
  checkBodyHeaders,
  isBuffered,
  readBodyText,
} from '../../platform/http/body.ts'
import { type Api, bodyLimits, type Exchange, type Handler } from '../../platform/http/exchange.ts'
import { HTTP_LIMITS } from '../../platform/http/limits.ts'
import {
  IDEMPOTENCY,
  inPath,
  JSON_TYPE,
  jsonContent,
  MAX_STALE,
  MIN_INDEX,
  NO_BODY,
  PREFER,
  query,
  WRITE_PROBLEMS,
} from '../../platform/http/operation.ts'
import { checkRead, checkWrite } from '../../platform/http/permissions.ts'
import { awaitConsistency, maxStaleOf, noteRead } from '../../platform/http/read-write.ts'
import {
  contentReply,
  isRefusal,
  noStore,
  outcomeReply,
  type Reply,
  refuse,
} from '../../platform/http/reply.ts'
import { checkReservedKeys } from '../../platform/http/reserved-keys.ts'
import { FOR_KEYS, type RouteOf, route } from '../../platform/http/route.ts'
import { READ_KEY, WRITE, WRITE_JSON } from '../../server/http/fast/pipelining.ts'
import { proposeKeyWrite } from '../../server/http/key-writes.ts'
import type { KvCommand } from '../../store/api/kv/command.ts'
import type { KeyScope } from '../../store/api/kv/query.ts'
import type { KvRow } from '../../store/api/kv/row.ts'
import { pairsBodySchema, parsePairs } from './pairs.ts'

const NOT_TEXT = refuse(
  406,
  'NOT_TEXT',
  'the value is not UTF-8 text; GET /v1/kv/<key>?raw gives its bytes',
)

/** `POST /key {"k":"v",…}` sets all pairs in one log entry, so the write is atomic. */
const postPairs: Handler = async (api, exchange) => {
  const { incoming, head } = exchange
  const refusal = checkBodyHeaders(head)
  if (refusal !== null) return refusal

  const limits = bodyLimits(api)
  // The fast HTTP server has already read the whole body of a buffered request.
  const body = isBuffered(incoming)
    ? bufferedBodyText(incoming, limits)
    : await readBodyText(incoming, limits)
  if (isRefusal(body)) return body
  const pairs = parsePairs(body.text, api.limits)
  if (isRefusal(pairs)) return pairs

  const keys = pairs.map(({ key }) => key)
  const refused =
    checkReservedKeys(api, exchange, scopesOf(api, keys)) ?? checkWrite(exchange, keys)
  return refused ?? write(api, exchange, { kind: 'set', pairs })
}

/**
 * Converts keys into the argument of `checkReservedKeys`, which protects the reserved keys: those
 * in which config sync stores nginx's files. Returns an empty list if config sync is off.
 */
function scopesOf({ reservedPrefix }: Api, keys: readonly Uint8Array[]): readonly KeyScope[] {
  return reservedPrefix === null ? [] : keys.map(bytes => ({ kind: 'key', bytes }))
}

/** `DELETE /key/<k>` responds with 200 even if the key does not exist. */
const deleteKey: Handler = async (api, exchange) => {
  const { key } = exchange.target
  const denied = checkWrite(exchange, [key])
  return denied ?? write(api, exchange, { kind: 'delete', key })
}

/**
 * `GET /key/<k>` reads this node's own data. A missing key has the empty string as its value. With
 * `?consistent` the read is linearizable on every node: a follower asks the leader for a read index
 * (Raft thesis, §6.4). With `?max_stale=`, a node that has not heard from a leader for that long
 * responds with 503.
 */
const getKey: Handler = async (api, exchange) => {
  const { target, head } = exchange
  const denied = checkRead(exchange, target.key)
  if (denied !== null) return denied

  const consistent = target.query.has('consistent')
  const maxStaleMs = maxStaleOf(target.query)

  // `maxStaleOf` returns a number, null without the parameter, or a refusal (an object) for an
  // invalid duration.
  if (maxStaleMs !== null && typeof maxStaleMs === 'object') return maxStaleMs
  if (consistent || head.minIndex !== null || maxStaleMs !== null) {
    const problem = await awaitConsistency(api, {
      consistent,
      minIndex: head.minIndex,
      maxStaleMs,
    })
    const refused = problem ?? checkRead(exchange, target.key)
    if (refused !== null) return refused
  }

  // The node is queried directly, because `readStateMachine` would add a promise to each read.
  const answer = await api.node.query({ kind: 'get', key: target.key })
  assert(answer.kind === 'get', 'the response to a query has the kind of the query')
  // `answer.row` is the key's stored value, or null. After a read with `?stale`, `noteRead` lets
  // the gateway serve later reads of the key from its own memory.
  noteRead(api, exchange, answer.row)
  const text = pairText(target.key, answer.row)
  if (text === null) return NOT_TEXT
  const reply = contentReply(
    { type: 'application/json', text },
    api.node.status(),
    answer.applied.index,
  )
  return consistent ? noStore(reply) : reply
}

function write(api: Api, exchange: Exchange, command: KvCommand): Promise<Reply> {
  return proposeKeyWrite(api, exchange, command).then(outcome =>
    outcomeReply(outcome, api.node.status()),
  )
}

const KEY = inPath('key', 'The key, percent-encoded; a slash is written %2F.')

export const KEY_ROUTES: readonly RouteOf<unknown>[] = [
  route('POST /key', {
    ...FOR_KEYS,
    name: 'keys',
    tag: 'keys',
    summary: 'Set one or more keys in one atomic write.',
    parameters: [IDEMPOTENCY, PREFER],
    body: { type: JSON_TYPE, schema: pairsBodySchema(HTTP_LIMITS) },
    responses: {
      200: {
        description: 'A majority of nodes has all pairs on disk, and this node has applied them.',
        content: NO_BODY,
      },
      400: {
        description: 'The body is not an object of strings, or has a repeated or invalid key.',
      },
      413: { description: 'The body or a value is too large.' },
      415: { description: 'The body is not declared as JSON in UTF-8.' },
      ...WRITE_PROBLEMS,
    },
    examples: [
      { name: 'two pairs', body: { user1: 'batman', user2: 'robin' }, status: 200 },
      {
        name: 'takes effect once, however often it is sent',
        headers: { 'Idempotency-Key': '5f1c7a52' },
        body: { user3: 'joker' },
        status: 200,
      },
      {
        name: 'the same Idempotency-Key for a different request',
        headers: { 'Idempotency-Key': '5f1c7a52' },
        body: { user3: 'penguin' },
        status: 422,
      },
      { name: 'a value that is not a string', body: { user1: 7 }, status: 400 },
    ],
    fast: WRITE_JSON,
    raw: postPairs,
  }),
  route('GET /key/{key}', {
    ...FOR_KEYS,
    name: 'key',
    parameter: 'key-segment',
    tag: 'keys',
    summary: 'Read a key.',
    parameters: [
      KEY,
      query('consistent', 'A linearizable read, on any node. Has no value.'),
      query('stale', 'A gateway may answer from its own memory. Has no value.'),
      MAX_STALE,
      MIN_INDEX,
    ],
    responses: {
      200: {
        description: 'The key and its value. A missing key has the empty string as its value.',
        content: jsonContent(z.record(z.string(), z.string())),
      },
      400: { description: 'The key is not valid.' },
      406: { description: 'The value is not UTF-8 text. `GET /v1/kv/{key}?raw` gives its bytes.' },
      503: {
        description: 'No leader confirmed the read in time, or the data is older than max_stale.',
      },
      504: { description: 'This node did not apply X-Raft-Min-Index in time.' },
    },
    examples: [
      { name: 'an existing key', target: '/key/user1', status: 200 },
      { name: 'linearizable', target: '/key/user1?consistent', status: 200 },
      { name: 'a missing key', target: '/key/nobody', status: 200 },
      { name: 'a malformed escape', target: '/key/%zz', status: 400 },
    ],
    fast: READ_KEY,
    raw: getKey,
  }),
  route('DELETE /key/{key}', {
    ...FOR_KEYS,
    name: 'key',
    parameter: 'key-segment',
    tag: 'keys',
    summary: 'Delete a key.',
    parameters: [KEY, IDEMPOTENCY, PREFER],
    responses: {
      200: { description: 'The key does not exist any more, or never did.', content: NO_BODY },
      400: { description: 'The key is not valid.' },
      ...WRITE_PROBLEMS,
    },
    examples: [
      { name: 'a key', target: '/key/user2', status: 200 },
      { name: 'a missing key', target: '/key/user2', status: 200 },
    ],
    fast: WRITE,
    raw: deleteKey,
  }),
]

// Builds the response body of `GET /key/<key>`, such as `{"user1":"batman"}`. That is a very
// frequent request, so short bodies are cached.

/**
 * Only texts up to this length are cached, so that a cached text needs less memory than the stored
 * value (`KvRow`) to which it belongs.
 */
const CACHED_LENGTH_MAX = 512
/**
 * Caches the response text for each row (a key's stored value). That is safe, because a row never
 * changes and belongs to one key. The text is freed when the state machine drops the row from its
 * own cache.
 */
const texts = new WeakMap<KvRow, string>()

/** Returns `{"<key>":"<value>"}`, or null if the value is not UTF-8. */
function pairText(key: Uint8Array, row: KvRow | null): string | null {
  if (row === null) return `{${quoted(key)}:""}`
  const cached = texts.get(row)
  if (cached !== undefined) return cached
  if (!isUtf8(row.value)) return null
  // The JSON is built as text, because in an object literal, the key `__proto__` would set the
  // prototype.
  const text = `{${quoted(key)}:${quoted(row.value)}}`
  if (text.length <= CACHED_LENGTH_MAX) texts.set(row, text)
  return text
}

function quoted(bytes: Uint8Array): string {
  return JSON.stringify(bufferOf(bytes).toString('utf8'))
}
