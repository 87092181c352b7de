import type { Replies } from './api-types.ts'
import { decodeText } from './encoding.ts'
import type { Answer } from './transport.ts'

interface FieldError {
  /** A path in the request, such as `paths.0.to.1`. */
  readonly field: string
  readonly message: string
}

type Findings = NonNullable<Replies['POST /v1/rules']['findings']>

interface Details {
  readonly code: string
  readonly errors?: readonly FieldError[] | undefined
  readonly findings?: Findings | undefined
  readonly data?: unknown
  readonly status?: number
  readonly inDoubt?: boolean
}

/**
 * A request was refused, or got no final response.
 * @example
 * await store.put('theme', 'dark', { ttl: 'soon' }).catch(error => {
 *   if (!(error instanceof ClientError) || error.inDoubt) throw error
 *   console.log('not written:', error.status) // not written: 400
 * })
 */
export class ClientError extends Error {
  override readonly name = 'ClientError'
  /**
   * The API's error code; empty on Consul's routes, which have none. The client's own codes are `UNAVAILABLE` (no final response in
   * time), `BAD_ANSWER`, `LOCK_LOST` and `STILL_BUSY`.
   */
  readonly code: string
  /** HTTP status; null without a final response */
  readonly status: number | null
  /** An attempt was left unanswered or got a 500 or `RESULT_DROPPED`, so a write may have taken effect, or still may. False: it has not, and never will. */
  readonly inDoubt: boolean
  /** The mistakes by field, if the response names them. */
  readonly errors?: readonly FieldError[]
  /** What the guards have found, if they have refused the change. */
  readonly findings?: Findings
  /** What a state machine has passed to `reject` as `data`. */
  declare readonly data?: unknown

  constructor(message: string, { code, status, inDoubt = false, errors, findings, data }: Details) {
    super(message)
    if (errors) this.errors = errors
    if (findings) this.findings = findings
    if (data !== undefined) this.data = data
    this.code = code
    this.status = status ?? null
    this.inDoubt = inDoubt
  }
}

/** A gateway says this of a route that it does not serve: with 403 below `/v1/cluster`, else with 400. */
export function withPortHint(error: ClientError): ClientError {
  const { message, code, status } = error
  if (message !== 'refused by the gateway' || (status !== 400 && status !== 403)) return error
  const hint = "; sites, rules, deployments and the cluster need an agent's own port, such as 8185"
  return new ClientError(message + hint, { code, status })
}

/** The error for a response, whose body is JSON (`{"code","detail"}`) or, on Consul's routes, plain text. */
export function refusalOf({ status, headers, body, inDoubt }: Answer): ClientError {
  const type = headers['content-type'] ?? ''
  const text = type.includes('html') ? '' : decodeText(body).trim()
  const { detail, ...problem } = type.includes('json')
    ? parseProblem(text)
    : { code: '', detail: text }
  return new ClientError(detail || `HTTP ${status}`, {
    ...problem,
    status,
    inDoubt: inDoubt || status === 500 || problem.code === 'RESULT_DROPPED',
  })
}

/** A machine has rejected the request, and a repetition with the same key would get the same response. */
export function isRejection({ headers, body }: Answer): boolean {
  return (
    headers['content-type'] === 'application/problem+json' &&
    decodeText(body).includes('"retryable":false')
  )
}

function parseProblem(text: string): Details & { detail: string } {
  try {
    const { code, detail, errors, findings, data } = JSON.parse(text) as Partial<Details> & {
      detail?: unknown
    }
    return { code: String(code ?? ''), detail: String(detail ?? ''), errors, findings, data }
  } catch {
    return { code: '', detail: text }
  }
}

/** @throws ClientError unless the status is 2xx */
export function expectSuccess(answer: Answer): Answer {
  if (answer.status < 200 || answer.status > 299) throw refusalOf(answer)
  return answer
}

export function foreignAnswer(status: number): ClientError {
  const message = `unexpected answer with status ${status}; is the endpoint an agent or a gateway?`
  return new ClientError(message, { code: 'BAD_ANSWER', status })
}
