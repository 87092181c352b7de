/** Decides whether a response becomes a watched query, and for how long. */

import { randomInt } from 'node:crypto'
import { latin1 } from '../../../lib/os/buffers.ts'
import type { Problem } from '../../../platform/http/reply.ts'
import { ownProblem } from '../../shared/client-problems.ts'
import type { PassedRequest, ResponseHeaders } from '../../shared/protocol.ts'
import { realTime } from '../real-clocks.ts'
import { WATCHED_BYTES_MAX, type Watched } from './watched-queries.ts'

/** A watcher keeps its request in memory. */
const WATCHED_ARGUMENTS_BYTES_MAX = 16 * 1024

export const TOO_LARGE_TO_WATCH: Problem = ownProblem(
  406,
  'TOO_LARGE_TO_WATCH',
  `a watched query can have arguments and headers of ${WATCHED_ARGUMENTS_BYTES_MAX / 1024} KiB and a result of ${WATCHED_BYTES_MAX / 2 ** 20} MiB; watch a smaller one`,
)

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

const WATCH_LIFETIME_MS_MAX = 600_000
/** `authenticate` may tolerate a token that has just expired. */
const WATCH_LIFETIME_MS_MIN = 1_000

/**
 * Credentials are checked when a client connects. So a watch that has any must end, and its client connects again.
 * @param auth the result of `authenticate`. If it has the `exp` of a JWT, the watch ends by then.
 */
export function lifetimeOf(auth: unknown): number {
  // Clients that have come together must not all come again together.
  const usualMs = randomInt(WATCH_LIFETIME_MS_MAX / 2, WATCH_LIFETIME_MS_MAX)
  const exp = (auth as { exp?: unknown } | null)?.exp
  if (typeof exp !== 'number') return usualMs
  const leftMs = exp * 1000 - realTime()
  // A number that lies far in the past means something else.
  return Math.abs(leftMs) < usualMs ? Math.max(leftMs, WATCH_LIFETIME_MS_MIN) : usualMs
}
