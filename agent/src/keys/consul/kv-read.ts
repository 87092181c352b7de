/**
 * Implements `GET /v1/kv/<key>` of Consul's API: one key, all keys with a prefix (`?recurse`), or
 * only their names (`?keys`). With `?index=` it is a blocking query, which waits for a change. Keys
 * that the caller's token may not read are left out. A row is a key with its value and indexes.
 *
 * The state machine has two queries for this: `rows` returns keys with their values, and `keys`
 * returns only names. Either list is null if it would be too large.
 */

import { setImmediate as nextTurn } from 'node:timers/promises'
import { bufferOf } from '../../lib/os/buffers.ts'
import { blockingRead } from '../../platform/http/blocking-query.ts'
import {
  arrayJson,
  jsonReply,
  keyJson,
  rowJson,
  TOO_MANY_WAITING,
  textReply,
  withIndexHeaders,
} from '../../platform/http/consul-reply.ts'
import type { Api, Exchange, Handler } from '../../platform/http/exchange.ts'
import {
  checkRead,
  checkReadAll,
  checkReadAny,
  readableKeyFilter,
} from '../../platform/http/permissions.ts'
import { consistencyProblem, noteRead, readStateMachine } from '../../platform/http/read-write.ts'
import { isRefusal, type Refusal, type Reply, refuse } from '../../platform/http/reply.ts'
import { conditionalStatus } from '../../server/http/preconditions.ts'
import { parseWholeNumber } from '../../server/http/values.ts'
import type { AnswerTo, KeyPage, KvQuery } from '../../store/api/kv/query.ts'
import { ANSWER_ROWS_BYTES_MAX, KEY_LIST_BYTES_MAX, type KeyedRow } from '../../store/api/kv/row.ts'
import { parseReadOptions } from './read-options.ts'

type KeysQuery = Extract<KvQuery, { kind: 'keys' }>

/** Checks the request, waits for consistency and perhaps for a change, and builds the response. */
export const getKv: Handler = async (api, exchange) => {
  const { incoming } = exchange
  const options = parseReadOptions(exchange)
  if (isRefusal(options)) return options
  const query = parseQuery(exchange)
  if (isRefusal(query)) return query

  const denied = checkReadable(exchange, query)
  if (denied !== null) return denied
  const problem = await consistencyProblem(api, options)
  if (problem !== null) return textReply(problem, api.node.status())

  const target =
    query.kind === 'rows' ? query.scope : { kind: 'prefix' as const, bytes: query.prefix }
  const answer = await blockingRead(api, { target, block: options.block, incoming }, () =>
    readVisible(api, exchange, query),
  )
  if (answer === null) return textReply(TOO_MANY_WAITING, api.node.status())

  // The wait may have taken minutes, and the token may have been revoked since.
  const deniedSince = checkReadable(exchange, query)
  if (deniedSince !== null) return deniedSince

  const reply =
    answer.kind === 'keys'
      ? await keysReply(api, query as KeysQuery, answer)
      : await rowsReply(api, exchange, answer.rows)
  const indexes = { index: answer.index, applied: answer.applied.index }
  return withIndexHeaders(reply, api.node.status(), indexes)
}

type ReadQuery = Extract<KvQuery, { kind: 'rows' | 'keys' }>

/**
 * Checks the right to read. For a prefix, the right to some of its keys is enough, because
 * `readVisible` leaves out the others.
 */
function checkReadable(exchange: Exchange, query: ReadQuery): Refusal | null {
  if (query.kind === 'keys') return checkReadAny(exchange, query.prefix)
  const { kind, bytes } = query.scope
  return kind === 'key' ? checkRead(exchange, bytes) : checkReadAny(exchange, bytes)
}

/** Reads this node's state machine, without the keys that the caller must not see. */
async function readVisible(
  api: Api,
  exchange: Exchange,
  query: ReadQuery,
): Promise<AnswerTo<ReadQuery>> {
  const readable = readableKeyFilter(exchange)
  if (query.kind === 'rows' && query.scope.kind === 'key') {
    const answer = await readStateMachine(api, query)
    // After a `?stale` read, `noteRead` lets the key be copied into nginx's shared memory, so that nginx can answer
    // later reads of it without the agent.
    noteRead(api, exchange, answer.rows?.[0] ?? null)
    return readable?.(query.scope.bytes) === false ? { ...answer, rows: [] } : answer
  }

  if (readable === null) return readStateMachine(api, query)
  if (query.kind === 'keys') {
    if (query.page !== undefined) return readFilteredPage(api, exchange, query, query.page)
    // The keys are filtered first, and cut at the separator afterwards. Otherwise the list could
    // show a folder such as `secret/`, although the caller may read none of its keys.
    const whole = await readStateMachine(api, { ...query, separator: new Uint8Array(0) })
    const keys = whole.keys === null ? null : readableNames(whole.keys, readable, query)
    return { ...whole, keys }
  }

  const answer = await readStateMachine(api, query)
  const rows = answer.rows === null ? null : answer.rows.filter(({ key }) => readable(key))
  return { ...answer, rows }
}

/**
 * Returns the readable keys, cut after the first `separator` that follows `prefix`, with each name
 * once. The state machine does the same for callers that may read everything.
 * @param keys whole keys in byte order
 */
function readableNames(
  keys: readonly Uint8Array[],
  readable: (key: Uint8Array) => boolean,
  { prefix, separator }: { readonly prefix: Uint8Array; readonly separator: Uint8Array },
): readonly Uint8Array[] {
  const names: Uint8Array[] = []
  for (const key of keys) {
    if (!readable(key)) continue
    const name = cutAfter(key, prefix.length, separator)
    const last = names.at(-1)
    if (last === undefined || Buffer.compare(last, name) !== 0) names.push(name)
  }
  return names
}

function cutAfter(key: Uint8Array, from: number, separator: Uint8Array): Uint8Array {
  if (separator.length === 0) return key
  const offset = bufferOf(key).indexOf(separator, from)
  return offset === -1 ? key : key.subarray(0, offset + separator.length)
}

function parseQuery({ target }: Exchange): ReadQuery | Refusal {
  const { query, key } = target
  if (query.has('keys')) {
    // Old Consul clients send the misspelt name `seperator`.
    const separator = query.get('separator') || query.get('seperator') || ''
    const paging = parsePage(query)
    if (isRefusal(paging)) return paging
    return { kind: 'keys', prefix: key, separator: Buffer.from(separator), ...paging }
  }
  if (query.has('recurse')) return { kind: 'rows', scope: { kind: 'prefix', bytes: key } }
  if (key.length === 0) return refuse(400, 'MISSING_KEY', 'Missing key name')
  return { kind: 'rows', scope: { kind: 'key', bytes: key } }
}

/**
 * Responds with a list of names. As in Consul, an empty store is `[]`, but a prefix without keys is
 * 404.
 */
async function keysReply(
  api: Api,
  { prefix, page }: KeysQuery,
  { keys }: AnswerTo<KeysQuery>,
): Promise<Reply> {
  if (keys === null) return textReply(KEYS_TOO_LARGE, api.node.status())
  if (keys.length === 0 && prefix.length > 0) return notFoundReply(api)
  const { names, next } = splitPage(keys, page)
  const text = await arrayJson(names, keyJson)
  const reply = jsonReply(api.node.status(), { text })
  if (next !== null) reply.headers['X-Raft-Next'] = next
  return reply
}

const ROWS_TOO_LARGE = {
  status: 413,
  detail: `the keys with this prefix have more than ${ANSWER_ROWS_BYTES_MAX} bytes; request ?keys only, or longer prefixes`,
}

const KEYS_TOO_LARGE = {
  status: 413,
  detail: `the names of the keys with this prefix have more than ${KEY_LIST_BYTES_MAX} bytes; add a ?separator, or request longer prefixes, or pages with ?limit`,
}

/** Responds with keys and their values. A single key has an ETag, and may get 304 or 412. */
async function rowsReply(
  api: Api,
  { target, head }: Exchange,
  rows: readonly KeyedRow[] | null,
): Promise<Reply> {
  if (rows === null) return textReply(ROWS_TOO_LARGE, api.node.status())
  const [first] = rows
  if (first === undefined) return notFoundReply(api)
  if (target.query.has('recurse')) {
    const text = await arrayJson(rows, rowJson)
    return jsonReply(api.node.status(), { text })
  }

  const node = api.node.status()
  // The status is 304 or 412 if a conditional header demands it, and null otherwise.
  const status = conditionalStatus(head, first.modifyIndex)
  if (status === 412) return textReply(NOT_MATCHED, node)
  const reply = target.query.has('raw')
    ? rawReply(api, first)
    : jsonReply(node, { text: `[${rowJson(first)}]` })
  Object.assign(reply.headers, { ETag: `"${first.modifyIndex}"` })

  if (status === null) return reply
  // This is a 304. Content-Length is left out, because it would have to be that of the whole value
  // (RFC 9110, 8.6).
  const { 'Content-Length': _, ...headers } = reply.headers
  return { status, headers, body: '' }
}

const NOT_MATCHED = { status: 412, detail: "the key's ETag is not among those in If-Match" }

/**
 * Responds with the value's exact bytes, for `?raw`. `nosniff` and `sandbox` keep a browser from
 * running a stored script or page.
 */
function rawReply(api: Api, row: KeyedRow): Reply {
  const { headers } = jsonReply(api.node.status(), { text: '' })
  headers['Content-Type'] = row.contentType === '' ? 'application/octet-stream' : row.contentType
  headers['Content-Length'] = String(row.value.length)
  headers['X-Content-Type-Options'] = 'nosniff'
  headers['Content-Security-Policy'] = 'sandbox'
  return { status: 200, headers, body: row.value }
}

function notFoundReply(api: Api): Reply {
  return jsonReply(api.node.status(), { status: 404, text: '' })
}

// Splits a list of key names into pages, for `GET /v1/kv/<prefix>?keys&limit=100` in `kv-read.ts`.
// The cursor of the next page is the last name sent, in base64url. The caller's token may lack the
// right to read some keys. This file calls them hidden keys, and skips them while a page is filled.
// The `check…` functions return null if the caller has the right.

export const PAGE_NAMES_MAX = 10_000
const CURSOR = /^[A-Za-z0-9_-]*$/
const NOTHING = new Uint8Array(0)
/**
 * The number of keys that are read at a time for a caller who may not see all keys. Even with names
 * of the maximum length, one read stays within the size limit of the state machine's results.
 */
const SCAN_BATCH_KEYS = 250

/**
 * Parses `limit` and `cursor`; without either there is no page. The returned page's limit is one
 * higher than the client's. If that extra name exists, another page follows.
 */
export function parsePage(
  query: ReadonlyMap<string, string>,
): { readonly page?: KeyPage } | Refusal {
  const text = query.get('limit')
  const cursor = query.get('cursor')
  if (text === undefined && cursor === undefined) return {}
  const limit = parseWholeNumber(text ?? String(PAGE_NAMES_MAX))
  if (limit === null || limit < 1 || limit > PAGE_NAMES_MAX) {
    return refuse(
      400,
      'BAD_QUERY',
      `Invalid limit: must be a whole number from 1 to ${PAGE_NAMES_MAX}`,
    )
  }
  if (!CURSOR.test(cursor ?? '')) {
    return refuse(
      400,
      'BAD_QUERY',
      "Invalid cursor: must be the value of the previous page's X-Raft-Next header",
    )
  }
  return { page: { after: Buffer.from(cursor ?? '', 'base64url'), limit: limit + 1 } }
}

/** Returns the names to send, and the cursor of the next page, which is null on the last page. */
function splitPage(
  keys: readonly Uint8Array[],
  page: KeyPage | undefined,
): { names: readonly Uint8Array[]; next: string | null } {
  if (page === undefined || keys.length < page.limit) return { names: keys, next: null }
  const names = keys.slice(0, page.limit - 1)
  return { names, next: bufferOf(names.at(-1) ?? NOTHING).toString('base64url') }
}

/**
 * Reads names until the page is full of names that the caller may see. If a page were read first and filtered
 * afterwards, its cursor could reveal the name of a hidden key.
 */
async function readFilteredPage(
  api: Api,
  exchange: Exchange,
  query: KeysQuery,
  page: KeyPage,
): Promise<AnswerTo<KeysQuery>> {
  const keys: Uint8Array[] = []

  // This first read only provides the log position for the response.
  const { applied } = await readStateMachine(api, { ...query, page: { ...page, limit: 1 } })
  const { prefix, separator } = query
  for await (const name of scanKeyNames(api, exchange, query, page.after)) {
    // A name that was cut at the separator is a folder, such as `app/`. A folder is visible if the caller may read at
    // least one key in it.
    const isFolder =
      separator.length > 0 && bufferOf(name).includes(bufferOf(separator), prefix.length)
    const isVisible = isFolder
      ? await hasReadableKey(api, exchange, name)
      : checkRead(exchange, name) === null
    if (isVisible) keys.push(name)
    if (keys.length === page.limit) break
  }
  return { kind: 'keys', applied, index: applied.index, keys }
}

/** Tells whether a key exists below this prefix that the caller may read. */
async function hasReadableKey(api: Api, exchange: Exchange, prefix: Uint8Array): Promise<boolean> {
  if (checkReadAll(exchange, prefix) === null) return true
  if (checkReadAny(exchange, prefix) !== null) return false
  for await (const key of scanKeyNames(
    api,
    exchange,
    { kind: 'keys', prefix, separator: NOTHING },
    NOTHING,
  )) {
    if (checkRead(exchange, key) === null) return true
  }
  return false
}

/**
 * Yields the names after `start`. It ends early if the client has disconnected, because there may be millions of hidden
 * keys.
 */
async function* scanKeyNames(
  api: Api,
  { incoming }: Exchange,
  query: KeysQuery,
  start: Uint8Array,
): AsyncGenerator<Uint8Array> {
  for (let after: Uint8Array | undefined = start; after !== undefined;) {
    await nextTurn()
    if (incoming.socket.destroyed) return
    const page: KeyPage = { after, limit: SCAN_BATCH_KEYS }
    const { keys } = await readStateMachine(api, { ...query, page })
    yield* keys ?? []
    after = keys?.[SCAN_BATCH_KEYS - 1]
  }
}
