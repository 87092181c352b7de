/**
 * Interprets the error responses of ACME CAs (RFC 8555, 6.7), so that callers can decide whether to
 * retry a request, wait or give up. Boulder is the CA software of Let's Encrypt.
 */

const RETRY_AFTER_MS_MAX = 8 * 86_400_000

export interface AcmeResponse<Body = unknown> {
  readonly status: number
  readonly headers: Partial<
    Record<'location' | 'link' | 'date' | 'retry-after' | 'replay-nonce', string>
  >
  /** The parsed body if it is JSON, else its text. */
  readonly data: Body
}

/** An error response from the CA. */
export class AcmeProblem extends Error {
  override readonly name = 'AcmeProblem'
  readonly status: number
  /** The ACME error type without its prefix, such as `rateLimited`. */
  readonly type: string
  readonly retryAfterMs: number | null

  constructor(response: AcmeResponse) {
    super(`the CA answered: ${problemDetailText(response.data) ?? `HTTP ${response.status}`}`)
    this.status = response.status
    this.type = String(Object(response.data).type ?? '').replace('urn:ietf:params:acme:error:', '')
    this.retryAfterMs = retryAfterMs(response)
  }

  get isRateLimit(): boolean {
    const isBusy = this.status === 503 && this.retryAfterMs !== null
    return isBusy || this.status === 429 || this.type === 'rateLimited'
  }

  /**
   * Whether the rate limit is for the whole account rather than for a name. The two kinds differ
   * only in the text of the message, so the pattern matches Boulder's wording.
   */
  get isAccountLimit(): boolean {
    return this.isRateLimit && /too many (new )?orders(?! (\(\d+\) )?for)/i.test(this.message)
  }

  /** Whether the same request would fail again. */
  get isFinal(): boolean {
    const isRefused = this.status < 500 || this.status === 501
    return isRefused && this.status !== 408 && !this.isRateLimit && this.type !== 'badNonce'
  }

  /**
   * Whether the error may be due to lag inside the CA. Boulder reads from replicas, and caches the
   * keys of accounts: so for some seconds Boulder may not find an account or an order that it has
   * just created.
   */
  get mayBeLag(): boolean {
    const isUnknown = this.status === 404 || this.type === 'accountDoesNotExist'
    return isUnknown || this.message.endsWith('JWS verification error')
  }
}

/** For `.catch`: returns null if the CA has refused for good, and throws any other error again. */
export function nullIfPermanentRefusal(error: unknown): null {
  if (error instanceof AcmeProblem && error.isFinal) return null
  throw error
}

/**
 * Returns a problem's detail, with the details for single names and the URL that the operator is
 * asked to visit.
 */
export function problemDetailText(problem: unknown): string | null {
  const { detail, subproblems, instance } = Object(problem)
  const subdetails = Array.isArray(subproblems)
    ? subproblems.map(subproblem => Object(subproblem).detail)
    : []
  return (
    [detail, instance, ...subdetails].filter(text => typeof text === 'string').join('; ') || null
  )
}

/** Returns `Retry-After` in ms. A date is compared with the CA's own clock. */
export function retryAfterMs({ headers }: AcmeResponse): number | null {
  const text = headers['retry-after'] ?? ''
  const now = Date.parse(headers.date ?? '') || Date.now()
  const ms = /^\d+$/.test(text) ? Number(text) * 1000 : Date.parse(text) - now
  return Number.isNaN(ms) ? null : Math.min(Math.max(ms, 0), RETRY_AFTER_MS_MAX)
}
