/**
 * Which pipelined requests of one connection may run at the same time. Their effects must be as if each had waited for the
 * response to the one before (RFC 9112, 9.3.2). A request runs beside others of its own class only:
 *
 * - `write`: handlers pass writes to the node before they first wait, so the log has them in the order of the requests.
 *   Their conditions (`cas`, sessions, `Idempotency-Key`) are checked in that order, when they are applied.
 * - `read`: each reads this node's data at the moment at which its handler starts.
 * - `linearizable`: all wait for the leader's confirmation in the same way, so none overtakes another.
 * - `alone`: waits for all earlier responses, and later requests wait for its own.
 *
 * The route table gives one of the rules below to each endpoint that the fast path serves.
 */

import { checkBodyHeaders } from '../../../platform/http/body.ts'
import type { FastRule, Pipelining } from '../../../platform/http/exchange.ts'
import type { Head } from '../../../platform/http/head.ts'
import { needsPresentIndex } from '../preconditions.ts'

const no = (): boolean => false

/** For endpoints that are seldom requested, or whose handlers wait before they reach the node. */
export const ALONE: FastRule = { pipelining: () => 'alone', mayWaitForBody: no }

const writeUnlessChecked = (head: Head): Pipelining => (needsPresentIndex(head) ? 'alone' : 'write')

export const WRITE: FastRule = { pipelining: writeUnlessChecked, mayWaitForBody: no }

/** `POST /key`. */
export const WRITE_JSON: FastRule = {
  pipelining: () => 'write',
  mayWaitForBody: head => checkBodyHeaders(head) === null,
}

/** `PUT /v1/kv/{key}`. With a query the handler may refuse the request before the body has arrived. */
export const WRITE_VALUE: FastRule = {
  pipelining: writeUnlessChecked,
  mayWaitForBody: (_head, { key, search }) => key.length > 0 && search === '',
}

/** `GET /key/{key}`. */
export const READ_KEY: FastRule = {
  pipelining({ minIndex }, { query }) {
    if (minIndex !== null || query.has('max_stale')) return 'alone'
    return query.has('consistent') ? 'linearizable' : 'read'
  },
  mayWaitForBody: no,
}

/** With only these parameters a read below `/v1/kv/` is linearizable, and returns a single key at once. */
const SINGLE_KEY_PARAMETERS: ReadonlySet<string> = new Set(['raw', 'consistent', 'dc', 'pretty'])

/** `GET /v1/kv/{key}`. */
export const READ_KV: FastRule = {
  pipelining({ minIndex }, { query, key }) {
    if (minIndex !== null || key.length === 0) return 'alone'
    for (const name of query.keys()) if (!SINGLE_KEY_PARAMETERS.has(name)) return 'alone'
    return 'linearizable'
  },
  mayWaitForBody: no,
}

/** Whether the request may run twice, so that its response can be dropped and produced again later. */
export function isRepeatable(pipelining: Pipelining): boolean {
  return pipelining === 'read' || pipelining === 'linearizable'
}
