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
