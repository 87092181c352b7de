/** Limits the memory of long responses whose clients have not read them yet. */
import type { IncomingRequest } from '../../platform/http/body.ts'
import type { Api } from '../../platform/http/exchange.ts'
import { type Refusal, refuse } from '../../platform/http/reply.ts'

/** Shorter replies are not counted: there are many of them, and connections limit their memory. */
export const LONG_REPLY_BYTES = 64 * 1024

const FULL = 'response buffers are full because of slow clients'
const NO_MEMORY = refuse(503, 'OVERLOADED', `${FULL}. Try again`)
const RESULT_DROPPED = refuse(
  504,
  'COMMIT_UNKNOWN',
  `the command has run, but ${FULL}. A request with an Idempotency-Key can be repeated to get the result`,
)

/** Reserves memory until the response has ended. @returns what to answer instead if there is none */
export function reserveReply(
  { replyBudget }: Pick<Api, 'replyBudget'>,
  incoming: IncomingRequest,
  bytes: number,
  hasWritten: boolean,
): Refusal | null {
  // The memory of a client that has left would never be released.
  const isCounted =
    bytes >= LONG_REPLY_BYTES && incoming.method !== 'HEAD' && !incoming.socket.destroyed
  if (!isCounted || replyBudget.reserve(incoming, bytes)) return null
  return noMemoryForReply(hasWritten)
}

export function noMemoryForReply(hasWritten: boolean): Refusal {
  return hasWritten ? RESULT_DROPPED : NO_MEMORY
}
