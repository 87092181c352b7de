/** A refusal by a state machine, with the status, message and data that its client gets. */
import { STATUS_CODES } from 'node:http'
import type { RejectionDetails } from './caller.ts'

/** A rejection is also a `Result`, so that the client gets it only when its batch is stored. */
export class Rejection extends Error {
  override readonly name = 'Rejection'
  readonly kind = 'rejected'
  readonly code: string
  readonly status: number
  readonly data: unknown
  readonly retryAfter: number | undefined

  constructor(code: string, { status = 422, message, data, retryAfter }: RejectionDetails = {}) {
    super(message ?? 'the state machine rejected the request')
    this.code = code
    this.status = status
    this.data = data
    this.retryAfter = retryAfter
  }

  get problem() {
    const { status, code, message: detail, data, retryAfter } = this
    return { status, code, detail, data, retryAfter, retryable: false }
  }

  /** Hono answers with this if a route does not catch the error. */
  getResponse(): Response {
    const { retryAfter, ...problem } = this.problem
    const { status } = this
    const body = { type: 'about:blank', title: STATUS_CODES[status], ...problem, leader: null }
    const headers: Record<string, string> = { 'Content-Type': 'application/problem+json' }
    if (retryAfter !== undefined) headers['Retry-After'] = String(Math.ceil(retryAfter))
    return new Response(`${JSON.stringify(body)}\n`, { status, headers })
  }
}

/** The answer to the retry of a command that has taken effect, if only its key is still stored. */
export const RESULT_DROPPED: Rejection = new Rejection('RESULT_DROPPED', {
  status: 410,
  message:
    'this command took effect earlier, and did not run again. Its result was long, and is no longer stored',
})

/** Returns the rejection for an error of `authenticate`, or null if the error is the machine's fault. */
export function rejectionOfCredentials(thrown: unknown): Rejection | null {
  if (thrown instanceof Rejection) return thrown
  // Libraries throw errors of their own for a bad token. These mean a bug, or a failed `fetch`.
  if ([TypeError, ReferenceError, RangeError].some(bug => thrown instanceof bug)) return null
  const message = 'the credentials of this request are missing or not valid'
  return new Rejection('UNAUTHENTICATED', { status: 401, message })
}

/**
 * The failure of a command, as it is stored for an `Idempotency-Key`: a rejection whose code is like `failed:500:INTERNAL`. No
 * author can reject with such a code. The message is not stored, because it may quote a secret. It needs feature level 10.
 */

export interface Failure {
  readonly status: number
  readonly code: string
}

export const STORED_FAILURE_DETAIL =
  'this command has failed in an earlier attempt with this Idempotency-Key, and the route has gone on without it. Use a new key to run it'

const STORED = /^failed:(\d{3}):(.*)$/

export function storedCodeOf({ status, code }: Failure): string {
  return `failed:${status}:${code}`
}

/** Returns null for the code of an ordinary rejection. */
export function failureIn(storedCode: string): Failure | null {
  const [, status, code] = STORED.exec(storedCode) ?? []
  return code === undefined ? null : { status: Number(status), code }
}
