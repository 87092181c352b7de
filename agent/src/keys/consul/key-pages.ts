/**
 * Splits a list of key names into pages, for `GET /v1/kv/<prefix>?keys&limit=100` in `kv-read.ts`.
 * The cursor of the next page is the last name sent, in base64url. The caller's token may lack the
 * right to read some keys. This file calls them hidden keys, and skips them while a page is filled.
 * The `check…` functions return null if the caller has the right.
 */

import { setImmediate as nextTurn } from 'node:timers/promises'
import { bufferOf } from '../../lib/os/buffers.ts'
import type { Api, Exchange } from '../../platform/http/exchange.ts'
import { checkRead, checkReadAll, checkReadAny } from '../../platform/http/permissions.ts'
import { readStateMachine } from '../../platform/http/read-write.ts'
import { type Refusal, refuse } from '../../platform/http/reply.ts'
import { parseWholeNumber } from '../../server/http/values.ts'
import type { AnswerTo, KeyPage, KvQuery } from '../../store/api/kv/query.ts'

type KeysQuery = Extract<KvQuery, { kind: 'keys' }>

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
export function splitPage(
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
export async function readFilteredPage(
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
