/**
 * Parses the query parameters that all reads of Consul's API share: how fresh the data must be, and
 * whether the read is a blocking query, which waits until the data changes after `?index=`.
 */

import { parseDuration } from '../../lib/pure/duration.ts'
import type { Block } from '../../platform/http/blocking-query.ts'
import type { Exchange } from '../../platform/http/exchange.ts'
import { maxStaleOf, type ReadConsistency } from '../../platform/http/read-write.ts'
import { quote, type Refusal, refuse } from '../../platform/http/reply.ts'
import { parseWholeNumber } from '../../server/http/values.ts'

/** The query parameters of a read. */
export interface ReadOptions extends ReadConsistency {
  /** The index and the time to wait for; null unless the read is a blocking query. */
  readonly block: Block | null
}

/** How long a blocking query waits: by default, and at most. Both as in Consul. */
const WAIT_MS = 5 * 60_000
const WAIT_MS_MAX = 10 * 60_000

/**
 * Parses `stale`, `consistent`, `max_stale`, `index` and `wait`.
 *
 * Without `stale` or `max_stale` a read is linearizable. Consul's default mode is almost
 * linearizable, and its clients rely on that. A client that writes through one gateway and reads
 * through another must see its own write. With `stale` or `max_stale` this node answers from its
 * own data, even without a leader.
 */
export function parseReadOptions({ target, head }: Exchange): ReadOptions | Refusal {
  const { query } = target
  const maxStaleMs = maxStaleOf(query)

  if (maxStaleMs !== null && typeof maxStaleMs === 'object') return maxStaleMs
  const stale = query.has('stale') || maxStaleMs !== null
  if (stale && query.has('consistent')) {
    return refuse(
      400,
      'BAD_QUERY',
      'Cannot specify ?stale with ?consistent, conflicting semantics.',
    )
  }

  // An empty parameter counts as absent, as in Consul.
  const index = parseWholeNumber(query.get('index') || '0')
  if (index === null) {
    return refuse(400, 'BAD_INDEX', 'Invalid index: must be a whole number below 2^53')
  }

  const wait = query.get('wait') ?? ''
  const waitMs = wait === '' ? WAIT_MS : parseDuration(wait)
  if (waitMs === null) {
    const detail = `Invalid wait: ${quote(wait)} is not a duration like 500ms or 5s`
    return refuse(400, 'BAD_DURATION', detail)
  }
  // As in Consul, a time of zero or less means the default.
  const blockMs = Math.min(waitMs > 0 ? waitMs : WAIT_MS, WAIT_MS_MAX)
  const block = index === 0 ? null : { index, waitMs: blockMs }
  return { consistent: !stale, minIndex: head.minIndex, maxStaleMs, block }
}
