/** The `reject` that handlers get. */
import { isPlainObject, quote } from '../bad-value.ts'
import type { RejectionDetails } from '../contract/caller.ts'
import { checkRejectionCode } from '../contract/commands.ts'
import { Rejection } from '../contract/rejection.ts'
import { jsonText } from '../result.ts'

const FIELDS = ['status', 'message', 'data', 'retryAfter']
const REJECTION_BYTES_MAX = 64 * 1024
const RETRY_SECONDS_MAX = 1e9

/** Unlike a violated constraint or an exceeded limit, an author's rejection is no failure. So it ends a timer, which is not retried. */
export class AuthorsRejection extends Rejection {}

export function reject(code: string, details: RejectionDetails = {}): never {
  checkRejectionCode(code)
  const mistake = (text: string): Error => new TypeError(`reject(${quote(code)}): ${text}`)
  const hasKnownFields =
    isPlainObject(details) && Object.keys(details).every(name => FIELDS.includes(name))
  if (!hasKnownFields)
    throw mistake('the second argument must be { status, message, data, retryAfter }')
  const { status = 422, message = '', retryAfter = 0 }: RejectionDetails = details
  // A gateway sends a request that gets 421 to another node.
  if (!Number.isInteger(status) || status < 400 || status > 499 || status === 421)
    throw mistake('the status must be from 400 to 499, and not 421')
  if (typeof message !== 'string') throw mistake('the message must be a string')
  // The limit catches a point in time that was given in place of a duration.
  if (typeof retryAfter !== 'number' || !(retryAfter >= 0 && retryAfter <= RETRY_SECONDS_MAX))
    throw mistake(`retryAfter must be a number of seconds, from 0 to ${RETRY_SECONDS_MAX}`)
  const json = jsonText(details, 'details')
  if (Buffer.byteLength(json) > REJECTION_BYTES_MAX)
    throw mistake(`message and data exceed the limit of ${REJECTION_BYTES_MAX / 1024} KiB`)
  throw new AuthorsRejection(code, JSON.parse(json))
}
