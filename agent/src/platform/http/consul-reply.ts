/**
 * Consul's HTTP API (`/v1/kv`, `/v1/txn`, `/v1/session`, `/v1/status`, `/v1/agent/self`), so that existing
 * Consul clients work unchanged. All routes use the same keys and the same Raft log as `/key`.
 *
 *     kv-read.ts  kv-write.ts  txn.ts  sessions.ts  agent-routes.ts     one file per resource
 *          │           │          │         │
 *     read-options.ts  │          │         │        ?stale, ?consistent, ?max_stale, ?index, ?wait
 *     blocking-query.ts│          │         │        waits until the requested keys change
 *          └───────────┴──────────┴─────────┴─ consul-reply.ts   JSON, `true`/`false`, X-Consul-Index
 *
 * A write (`PUT /v1/kv/a?cas=7`): `putKv` turns the request into an `Operation`, `proposeCommand` sends it through
 * the Raft log, and the engine's result becomes `true` or `false`.
 *
 * A read (`GET /v1/kv/a?index=7`): wait until this node is as fresh as requested, read, and if nothing is newer than
 * index 7, wait for a change and read again.
 *
 * Errors are one line of plain text, as Consul's clients expect, never the JSON problems of the other routes.
 */

import { bufferOf } from '../../lib/os/buffers.ts'
import { finishInTurns } from '../../lib/os/turns.ts'
import { assert } from '../../lib/pure/assert.ts'
import { rowCost, type Work } from '../../lib/pure/work.ts'
import type { KeyedRow } from '../../store/api/kv/row.ts'
import type { ResultRow } from '../../store/api/kv/transaction.ts'
import type { NodeStatus, WriteOutcome } from '../../store/api/node-api.ts'
import {
  headersOf,
  NO_LEADER_DETAILS,
  noLeaderDetail,
  noStore,
  outcomeProblem,
  type Problem,
  type Reply,
  raftHeaders,
  statusAfter,
  withContent,
} from './reply.ts'

/** The agent already serves as many watches and blocking queries as `watchersMax` allows. */
export const TOO_MANY_WAITING = {
  status: 429,
  detail: 'this agent already serves its maximum of watches and blocking queries; try again later',
}

/**
 * A key and its value as Consul's JSON. Built by hand because flags have 64 bits, more than a JavaScript number can
 * hold without rounding.
 */
export function rowJson(row: KeyedRow | ResultRow): string {
  const { key, value, flags, lockIndex, createIndex, modifyIndex, session } = row
  const holder = session === '' ? '' : `,"Session":${JSON.stringify(session)}`
  // Consul shows an empty value as null.
  const text =
    value === null || value.length === 0 ? 'null' : `"${bufferOf(value).toString('base64')}"`
  return `{"LockIndex":${lockIndex},"Key":${keyJson(key)},"Flags":${flags},"Value":${text}${holder},"CreateIndex":${createIndex},"ModifyIndex":${modifyIndex}}`
}

/** A key as a JSON string. Bytes that are not UTF-8 become U+FFFD, as in Consul. */
export function keyJson(key: Uint8Array): string {
  return JSON.stringify(bufferOf(key).toString('utf8'))
}

/** Long texts are encoded in pieces of this size: all at once would block the event loop. */
const PIECE_CHARS = 64 * 1024

/**
 * The items as a JSON array, between `before` and `after`. Long ones are written in many turns of the event loop, and
 * are returned as bytes.
 */
export function arrayJson<Item>(
  items: readonly Item[],
  toJson: (item: Item) => string,
  { before = '', after = '' } = {},
): Promise<string | Buffer> {
  return finishInTurns(writeItems(items, toJson, { before: `${before}[`, after: `]${after}` }))
}

function* writeItems<Item>(
  items: readonly Item[],
  toJson: (item: Item) => string,
  { before, after }: { readonly before: string; readonly after: string },
): Work<string | Buffer> {
  const pieces: Buffer[] = []
  let text = before
  for (const [at, item] of items.entries()) {
    const json = toJson(item)
    text += at === 0 ? json : `,${json}`
    if (text.length >= PIECE_CHARS) {
      pieces.push(Buffer.from(text))
      text = ''
    }
    yield rowCost(json.length)
  }
  text += after
  return pieces.length === 0 ? text : Buffer.concat([...pieces, Buffer.from(text)])
}

interface Json {
  readonly status?: number
  readonly text: string | Buffer
  /** log index of the newest entry that the response reflects, for `X-Raft-Index` */
  readonly raftIndex?: number
}

export function jsonReply(node: NodeStatus, { status = 200, text, raftIndex }: Json): Reply {
  const headers = raftHeaders(node, raftIndex)
  headers['Content-Type'] = 'application/json'
  headers['Content-Length'] = String(Buffer.byteLength(text))
  headers['Cache-Control'] = 'no-store'
  return { status, headers, body: text }
}

/** An error as one line of text. @param node null while the node has no status, as before it has started */
export function textReply(
  { status, detail: given }: Pick<Problem, 'status' | 'detail'>,
  node: NodeStatus | null,
): Reply {
  const detail = NO_LEADER_DETAILS.includes(given) ? noLeaderDetail(given, node) : given
  const content = { type: 'text/plain; charset=utf-8', text: detail } as const
  const reply = noStore(withContent(status, headersOf(node), content))
  if (status === 503 || status === 429) reply.headers['Retry-After'] = '1'
  return reply
}

/** The error for a write that was not applied, or whose outcome is unknown. */
export function failedWriteReply(outcome: WriteOutcome, node: NodeStatus): Reply {
  const problem = outcomeProblem(outcome)
  assert(problem !== null, 'only a write that was not applied has a problem to report')
  return textReply(problem, statusAfter(outcome, node))
}

interface ReadIndexes {
  /** modify index of the keys that were read: a client sends it as `?index=` to wait for the next change */
  readonly index: number
  /** last log entry that this node had applied */
  readonly applied: number
}

/** Adds the headers that Consul's clients read from every response to a GET. */
export function withIndexHeaders(
  reply: Reply,
  node: NodeStatus,
  { index, applied }: ReadIndexes,
): Reply {
  const { headers } = reply
  headers['X-Raft-Index'] = String(applied)
  // Never 0: a client that sends `?index=0` is answered at once, so it would poll without a pause.
  headers['X-Consul-Index'] = String(Math.max(1, index))
  headers['X-Consul-KnownLeader'] = String(node.leader !== null)
  headers['X-Consul-LastContact'] = String(
    node.role === 'leader' ? 0 : Math.ceil(node.stalenessMs ?? node.uptimeMs),
  )
  return reply
}
