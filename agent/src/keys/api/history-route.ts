/**
 * Serves `GET /v1/history/<key>`: a key's current value and its latest changes, for the web page.
 * The changes come from the change feed, which this node keeps in memory for watches, so they reach
 * back only as far as that feed. Lasting versions of keys are in `versions/`.
 */

import { bufferOf } from '../../lib/os/buffers.ts'
import { finishInTurns } from '../../lib/os/turns.ts'
import { rowCost, type Work } from '../../lib/pure/work.ts'
import type { Handler } from '../../platform/http/exchange.ts'
import { index, inPath, jsonContent, MIN_INDEX, query } from '../../platform/http/operation.ts'
import { checkRead } from '../../platform/http/permissions.ts'
import { consistencyProblem, readStateMachine } from '../../platform/http/read-write.ts'
import { contentReply, noStore, problemReply, refuse } from '../../platform/http/reply.ts'
import { FOR_KEYS, type RouteOf, route } from '../../platform/http/route.ts'
import { parseWholeNumber } from '../../server/http/values.ts'
import type { Change } from '../../store/api/kv/change.ts'
import type { Lifetime } from '../../store/api/kv/command.ts'
import type { KvRow, StoredRow } from '../../store/api/kv/row.ts'
import type { ChangeFeed } from '../../store/engines/kv/change-feed.ts'
import { type CurrentVersion, type KeyHistory, type KeyVersion, keyHistory } from './api-types.ts'

const VERSIONS_MAX = 20
const ENTRIES_PER_STEP = 128

const getHistory: Handler = async (api, exchange) => {
  const { key, query } = exchange.target
  if (key.length === 0) return refuse(400, 'BAD_KEY', 'the path must end with a key')
  const since = parseWholeNumber(query.get('since') ?? '0')
  if (since === null) return refuse(400, 'BAD_INDEX', '?since must be a whole number below 2^53')

  const denied = checkRead(exchange, key)
  if (denied !== null) return denied
  // With the header X-Raft-Min-Index, the read waits until this node has applied that index.
  const { minIndex } = exchange.head
  const problem = await consistencyProblem(api, { consistent: false, minIndex, maxStaleMs: null })
  if (problem !== null) return problemReply(problem, api.node.status())

  const { row, applied } = await readStateMachine(api, { kind: 'get', key })
  const history: KeyHistory = {
    index: applied.index,
    current: row === null ? null : currentVersion(row),
    versions: await finishInTurns(findVersions(api.changeFeed, key, since, applied.index)),
  }
  const text = JSON.stringify(history)
  return noStore(contentReply({ type: 'application/json', text }, api.node.status(), applied.index))
}

export const HISTORY_ROUTE: RouteOf<unknown> = route('GET /v1/history/{key}', {
  ...FOR_KEYS,
  name: 'history',
  parameter: 'key-path',
  operatorsOnly: true,
  forPage: true,
  tag: 'keys',
  summary: 'Read a key and its last 20 changes, as far as this node still keeps them for watches.',
  parameters: [
    inPath('key', 'The key, percent-encoded.'),
    query('since', 'Only changes after this log index.', index),
    MIN_INDEX,
  ],
  responses: {
    200: { description: 'The newest change is first.', content: jsonContent(keyHistory) },
    400: { description: 'The key or the index is not valid.' },
  },
  examples: [
    { name: 'a key', target: '/v1/history/user1', status: 200 },
    { name: 'an invalid index', target: '/v1/history/user1?since=x', status: 400 },
  ],
  raw: getHistory,
})

function currentVersion(row: KvRow & Partial<StoredRow>): CurrentVersion {
  const { modifyIndex: index, contentType, session, ttlMs = 0 } = row
  const value = bufferOf(row.value).toString('base64')
  return { index, value, flags: String(row.flags), contentType, session, ttlMs }
}

/**
 * Searches the change feed for the key's changes after `since` and up to `upto`, and returns the
 * latest ones, newest first. Each `yield` reports the work done, so that `finishInTurns` can pause
 * a long search.
 */
function* findVersions(
  feed: ChangeFeed,
  key: Uint8Array,
  since: number,
  upto: number,
): Work<KeyVersion[]> {
  const found: (Change & Pick<KeyVersion, 'index' | 'ttlMs'>)[] = []
  for (let after = since; after < upto;) {
    const entries = feed.read(Math.max(after, feed.since), ENTRIES_PER_STEP) ?? []
    for (const { index, changes, lifetimes } of entries) {
      const change = changes.findLast(candidate => Buffer.compare(candidate.key, key) === 0)
      if (change !== undefined && index <= upto)
        found.push({ ...change, index, ttlMs: ttlOf(key, lifetimes) })
      yield changes.length
    }
    after = entries.at(-1)?.index ?? upto
  }

  const versions: KeyVersion[] = []
  for (const { index, value, flags, row, ttlMs } of found.slice(-VERSIONS_MAX).reverse()) {
    const text = value === null ? null : bufferOf(value).toString('base64')
    const contentType = row?.contentType ?? ''
    versions.push({ index, value: text, flags: String(flags), contentType, ttlMs })
    yield rowCost(text?.length ?? 0)
  }
  return versions
}

/** The feed's rows have no TTL, but the entry that writes a key with one begins its lifetime. */
function ttlOf(key: Uint8Array, lifetimes: readonly Lifetime[]): number {
  const own = lifetimes.findLast(each => each.kind === 'key' && Buffer.compare(each.id, key) === 0)
  return own?.lifetimeMs ?? 0
}
