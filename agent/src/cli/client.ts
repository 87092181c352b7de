import { setTimeout as sleep } from 'node:timers/promises'
import { messageOf } from '../lib/error-message.ts'
import { CommandError, EXIT } from './command-error.ts'
import {
  type Answer,
  AnswerLost,
  type Endpoint,
  fetchAnswer,
  parseEndpoint,
  type Request,
} from './endpoint.ts'

export interface ClientOptions {
  /** tried one after the other */
  readonly endpoints: readonly Endpoint[]
  /** for a whole request, with all its attempts, ms */
  readonly timeoutMs: number
}

export interface ClientRequest extends Request {
  /**
   * Whether the request may be sent again after its answer was lost, because a second time changes nothing more: a read,
   * a write with an `Idempotency-Key`, or a change such as "remove node3".
   */
  readonly repeatable: boolean
}

/** An attempt that gave no final answer. */
interface Unsettled {
  readonly endpoint: string
  readonly reason: string
  /** The request may have taken effect. */
  readonly unknown: boolean
  /** No connection was possible, so that an immediate retry is useless. */
  readonly unreachable: boolean
}

const RETRY_PAUSE_MS = 200
/** No new attempt begins with less time left than this, since it could not finish. */
const ATTEMPT_MS_MIN = 300
const REDIRECTS_MAX = 3

/**
 * Sends requests to the first endpoint that can answer them. It follows redirects, looks up the leader if a follower
 * refuses a write, and tries again while there is no leader.
 */
export class Client {
  readonly endpoints: readonly Endpoint[]
  /** sent with every request; null: none */
  readonly token: string | null
  readonly timeoutMs: number

  constructor({ endpoints, timeoutMs }: ClientOptions) {
    this.endpoints = endpoints
    this.token = endpoints[0]?.token ?? null
    this.timeoutMs = timeoutMs
  }

  /**
   * Returns a final answer, which may also be an error such as 404. The statuses 421, 502, 503 and 504 are not final.
   * @throws CommandError with exit status 3 if there is no final answer in time
   */
  async send(request: ClientRequest): Promise<Answer> {
    const deadline = performance.now() + this.timeoutMs
    for (;;) {
      const attempts: Unsettled[] = []
      for (const endpoint of this.endpoints) {
        const result = await this.#sendTo(endpoint, request, deadline)
        if ('status' in result) return result
        attempts.push(result)
        if (result.unknown && !request.repeatable) throw unsettledError(attempts)
      }
      const isLast = performance.now() + RETRY_PAUSE_MS + ATTEMPT_MS_MIN > deadline
      if (isLast || request.signal?.aborted || attempts.every(({ unreachable }) => unreachable)) {
        throw unsettledError(attempts)
      }
      await sleep(RETRY_PAUSE_MS)
    }
  }

  /** Like `send`, but throws a CommandError with the answer's own message unless the status is 2xx. */
  async expect(request: ClientRequest): Promise<Answer> {
    const answer = await this.send(request)
    if (answer.status >= 200 && answer.status < 300) return answer
    throw answerError(answer)
  }

  /** Sends a request to one endpoint, and from there to the leader if necessary. */
  async #sendTo(
    first: Endpoint,
    request: ClientRequest,
    deadline: number,
  ): Promise<Answer | Unsettled> {
    let endpoint = first
    let path = request.path
    for (let redirects = 0; ; redirects++) {
      const left = deadline - performance.now()
      const result = await attempt(endpoint, { ...request, path }, left)
      if (!('status' in result)) return result
      if (result.status !== 421 && result.status !== 307) return settle(endpoint, result)
      const next =
        result.status === 307
          ? redirectOf(result, endpoint)
          : await findLeader(endpoint, path, left).catch(() => null)
      if (next === null || redirects === REDIRECTS_MAX) {
        const reason = 'another node leads, and its address could not be found'
        return { endpoint: endpoint.name, reason, unknown: false, unreachable: false }
      }
      endpoint = next.endpoint
      path = next.path
    }
  }
}

/** The JSON body of an answer. */
export function parseBody<T>({ body }: Answer): T {
  return JSON.parse(body.toString('utf8')) as T
}

/** A request with a JSON body. */
export function jsonRequest<Method extends Request['method']>(
  method: Method,
  path: string,
  value: object,
) {
  const headers = { 'Content-Type': 'application/json' }
  return { method, path, headers, body: Buffer.from(JSON.stringify(value)) }
}

/** An error with exit status 1 and the message of a refused request. */
export function answerError(answer: Answer): CommandError {
  const { status } = answer
  const { code, detail } = problemOf(answer)
  return new CommandError(EXIT.failed, detail === '' ? `HTTP ${status}` : detail, { status, code })
}

interface Redirect {
  readonly endpoint: Endpoint
  readonly path: string
}

async function attempt(
  endpoint: Endpoint,
  request: Request,
  timeoutMs: number,
): Promise<Answer | Unsettled> {
  try {
    return await fetchAnswer(endpoint, request, timeoutMs)
  } catch (error) {
    const reason = messageOf(error)
    const sent = error instanceof AnswerLost
    return { endpoint: endpoint.name, reason, unknown: sent, unreachable: !sent }
  }
}

function settle(endpoint: Endpoint, answer: Answer): Answer | Unsettled {
  const { status } = answer
  if (status !== 502 && status !== 503 && status !== 504) return answer
  const { code, detail } = problemOf(answer)
  const reason = detail === '' ? `HTTP ${status}` : detail
  // An agent answers 503 only if nothing was changed. After 502 or 504, often sent by a gateway, anything is possible.
  const unknown = status !== 503 && code !== 'MIN_INDEX_NOT_REACHED'
  return { endpoint: endpoint.name, reason, unknown, unreachable: false }
}

/** Code and message of an error, which is JSON (`{"code","detail"}`) or, on Consul's routes, plain text. */
function problemOf({ headers, body }: Answer): { code: string; detail: string } {
  const type = headers['content-type'] ?? ''
  const text = body.toString('utf8').trim()
  if (!type.includes('json')) return { code: '', detail: type.includes('html') ? '' : text }
  try {
    const { code, detail } = JSON.parse(text) as { code?: unknown; detail?: unknown }
    return { code: String(code ?? ''), detail: String(detail ?? '') }
  } catch {
    return { code: '', detail: text }
  }
}

function redirectOf({ headers }: Answer, { token }: Endpoint): Redirect | null {
  const { location } = headers
  if (location === undefined || !URL.canParse(location)) return null
  const { origin, pathname, search } = new URL(location)
  return { endpoint: parseEndpoint(origin, token), path: pathname + search }
}

/** Null if the endpoint knows no leader. @throws NotConnected | AnswerLost */
async function findLeader(
  endpoint: Endpoint,
  path: string,
  timeoutMs: number,
): Promise<Redirect | null> {
  const answer = await fetchAnswer(endpoint, { method: 'GET', path: '/status?brief=1' }, timeoutMs)
  const { leader } = parseBody<{ leader: { http: string } | null }>(answer)
  return leader === null || leader.http === ''
    ? null
    : { endpoint: parseEndpoint(leader.http, endpoint.token), path }
}

function unsettledError(attempts: readonly Unsettled[]): CommandError {
  const lines = attempts.map(({ endpoint, reason }) => `${endpoint}: ${reason}`)
  if (attempts.some(({ unknown }) => unknown)) {
    lines.push('It is unknown whether the request has taken effect, or still will.')
  }
  return new CommandError(EXIT.unsettled, lines.join('\n'), null)
}
