/** Decides whether a response becomes a watched query. */

import { latin1 } from '../../../lib/os/buffers.ts'
import type { Problem } from '../../../platform/http/reply.ts'
import type { PassedRequest, ResponseHeaders } from '../../shared/protocol.ts'
import { WATCHED_BYTES_MAX, type Watched } from './watched-queries.ts'

/** A watcher keeps its request in memory. */
const WATCHED_ARGUMENTS_BYTES_MAX = 16 * 1024

export const TOO_LARGE_TO_WATCH: Problem = {
  status: 406,
  code: 'TOO_LARGE_TO_WATCH',
  detail: `a watched query can have arguments and headers of ${WATCHED_ARGUMENTS_BYTES_MAX / 1024} KiB and a result of ${WATCHED_BYTES_MAX / 2 ** 20} MiB; watch a smaller one`,
  retryable: false,
}

/** Whether the response is the query's result, unchanged, and one line of JSON as `defineMachine` makes it. */
export function isShownBy(query: Watched, headers: ResponseHeaders, body: string | null): boolean {
  if (headers['content-type'] !== 'application/json') return false
  return body === latin1(query.value) && /^.+\n$/.test(body)
}

export function isTooLargeToWatch(
  { bytes, value }: Watched,
  { search, headers, body }: PassedRequest,
): boolean {
  const requestBytes = Math.max(bytes.length, search.length + body.length) + headers.join().length
  return requestBytes > WATCHED_ARGUMENTS_BYTES_MAX || value.length > WATCHED_BYTES_MAX
}
