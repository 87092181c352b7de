import { decodeText } from './encoding.ts'
import { ClientError, isRejection, refusalOf } from './errors.ts'
import { Deadline, pause } from './timers.ts'
import {
  type Answer,
  type HttpRequest,
  isHttps,
  NotConnected,
  readWhole,
  type Transport,
} from './transport.ts'

export interface SenderOptions {
  readonly endpoints: readonly string[]
  readonly transport: Transport
  /** for a whole request, with all its attempts */
  readonly timeoutMs: number
  /** The next endpoint is tried after so long. Doubles with each attempt that runs out of it. */
  readonly attemptMs: number
  /** whether a write that an agent refuses with 421 is sent to the leader's own port */
  readonly followLeader: boolean
  /**
   * For a person at a terminal: each request begins at the first endpoint, and ends at once after a 429 or if no endpoint accepts a
   * connection.
   */
  readonly interactive: boolean
}

export interface CallOptions {
  /** Rejects the call with the signal's reason. A write may take effect all the same. */
  readonly signal?: AbortSignal | undefined
  /** for this call, with all its attempts */
  readonly timeoutMs?: number | undefined
}

export interface SentRequest extends HttpRequest, CallOptions {
  /** whether it may be sent again after its response was lost */
  readonly repeatable: boolean
  /**
   * It runs a user's code, which may end or block an agent. So it stays at an endpoint as long as that is alive, and is given
   * up after its second lost response.
   */
  readonly mayStopAgent?: boolean | undefined
  /** how long the agent may hold a blocking query; added to the time limits */
  readonly waitMs?: number | undefined
}

/** An attempt that gave no final response. `lost` and `late` ones may have taken effect. */
interface Failure {
  readonly kind: 'unreachable' | 'refused' | 'lost' | 'late'
  readonly endpoint: string
  readonly reason: string
  /** The response was a state machine's own, and its route has called no command. */
  readonly isUnwritten?: boolean
}

interface Attempts {
  readonly deadline: number
  /** the latest one of each endpoint */
  readonly failures: Map<string, Failure>
  limitMs: number
  /** number of attempts that may have taken effect */
  unanswered: number
  /** whether a machine's route may have run a command in one of them */
  mayHaveWritten: boolean
}

const RETRY_PAUSE_MS = 200
/** No new round begins with less time left than this, since it could not finish. */
const ROUND_MS_MIN = 300
const REDIRECTS_MAX = 3
/** nginx refuses this itself, without its agent. */
const PROBE: HttpRequest = { method: 'GET', path: '/key' }
/** The routes of a user's machine. */
const ENGINE_PATH = /^\/fsm\/(?!sql\/|level-kv\/)/
/** Gateways treat a POST to such a path as a read. */
const QUERY_PATH = /^[^?]+\/query(?:\?|$)/

/**
 * Sends requests to the first endpoint that can answer them. It follows redirects, looks up the leader if a follower refuses a
 * write, and tries again while there is no leader.
 */
export class Sender {
  readonly options: SenderOptions
  /** the endpoint that has answered last */
  #preferred = ''
  /** where a write last had to be sent instead */
  #leader: string | null = null

  constructor(options: SenderOptions) {
    this.options = options
  }

  /** The endpoints in the order in which they should be tried. */
  get endpoints(): readonly string[] {
    const { endpoints, interactive } = this.options
    const first = interactive ? 0 : Math.max(0, endpoints.indexOf(this.#preferred))
    return [...endpoints.slice(first), ...endpoints.slice(0, first)]
  }

  /**
   * Returns a final response, which may also be an error such as 404.
   * @throws ClientError `UNAVAILABLE` if there is none in time
   */
  async send(request: SentRequest): Promise<Answer> {
    const { interactive, attemptMs } = this.options
    const { signal, repeatable, waitMs = 0, timeoutMs = this.options.timeoutMs } = request
    const attempts: Attempts = {
      deadline: performance.now() + checkTime('timeoutMs', timeoutMs) + waitMs,
      failures: new Map(),
      limitMs: (repeatable ? attemptMs : timeoutMs) + waitMs,
      unanswered: 0,
      mayHaveWritten: false,
    }
    for (;;) {
      const answer = await this.#round(request, attempts)
      if (answer !== null) return answer
      const isLast = performance.now() + RETRY_PAUSE_MS + ROUND_MS_MIN > attempts.deadline
      const isAllDown = [...attempts.failures.values()].every(({ kind }) => kind === 'unreachable')
      if (isLast || (interactive && isAllDown)) throw unavailable(attempts, request)
      await pause(RETRY_PAUSE_MS, signal)
    }
  }

  /** Tries each endpoint once. */
  async #round(request: SentRequest, attempts: Attempts): Promise<Answer | null> {
    const { endpoints } = this
    for (const [at, endpoint] of endpoints.entries()) {
      const leftMs = attempts.deadline - performance.now()
      if (leftMs <= 0 && at > 0) break
      request.signal?.throwIfAborted()
      const limit = new Deadline(request.signal).set(leftMs)
      if (request.mayStopAgent) void this.#endIfSilent(endpoint, limit, attempts.limitMs)
      else limit.set(Math.min(leftMs, attempts.limitMs))
      const sent = attempts.mayHaveWritten ? asRepetition(request) : request
      const result = await this.#follow(endpoint, sent, limit.signal).finally(() => limit.end())
      if ('status' in result) {
        this.#preferred = endpoint
        return { ...result, inDoubt: attempts.unanswered > 0 }
      }
      request.signal?.throwIfAborted()
      this.#preferred = endpoints[(at + 1) % endpoints.length] as string
      this.#leader = null
      record(attempts, endpoint, result)
      if (attempts.unanswered > repeatsMax(request)) throw unavailable(attempts, request)
    }
    return null
  }

  /** Ends an attempt after `ms`, unless the endpoint shows that it is alive. A gateway does so while its agent hangs. */
  async #endIfSilent(endpoint: string, limit: Deadline, ms: number): Promise<void> {
    await pause(ms / 2, limit.signal)
    if (limit.signal.aborted) return
    const probe = new Deadline(limit.signal).set(ms / 2)
    const result = await this.attempt(endpoint, PROBE, probe.signal).catch(() => null)
    probe.end()
    if (result !== null && 'kind' in result && result.kind === 'late') limit.end()
  }

  /** Sends a request to one endpoint, and from there to the leader if necessary. */
  async #follow(
    first: string,
    request: HttpRequest,
    signal: AbortSignal,
  ): Promise<Answer | Failure> {
    const isForLeader =
      !this.options.interactive && request.headers?.['idempotency-key'] !== undefined
    let target: Target = { endpoint: (isForLeader && this.#leader) || first, path: request.path }
    for (let redirects = 0; ; redirects++) {
      const { endpoint, path } = target
      const result = await this.attempt(endpoint, { ...request, path }, signal)
      if (!('status' in result)) return result
      if (result.status !== 421 && result.status !== 307) return this.#settle(endpoint, result)
      const next = await this.#nextTarget(target, result, signal).catch(() => null)
      if (next === null || redirects === REDIRECTS_MAX) {
        return {
          kind: 'refused',
          endpoint,
          reason: "this node is not the leader, and the leader's address could not be found",
        }
      }
      target = next
    }
  }

  /** One exchange, without retries. */
  async attempt(
    endpoint: string,
    request: HttpRequest,
    signal: AbortSignal,
  ): Promise<Answer | Failure> {
    try {
      return await readWhole(await this.options.transport(endpoint, request, signal))
    } catch (error) {
      if (error instanceof TypeError) throw error
      const reason = signal.aborted ? 'no response in time' : (error as Error).message
      if (error instanceof NotConnected) return { kind: 'unreachable', endpoint, reason }
      return { kind: signal.aborted ? 'late' : 'lost', endpoint, reason }
    }
  }

  #settle(endpoint: string, answer: Answer): Answer | Failure {
    const { status } = answer
    const isBusy = status === 503 || (status === 429 && !this.options.interactive)
    if (!isBusy && status !== 502 && status !== 504) return answer
    if (status === 429 && isRejection(answer)) return answer
    const { code, message: reason } = refusalOf(answer)
    // An agent answers 503 only if nothing was changed, and marks the 429 or 503 of a route that has written. After 502 or 504,
    // often sent by a gateway, anything is possible.
    const verdict = answer.headers['x-raft-verdict']
    const isRefused = isBusy && verdict !== 'written'
    return {
      kind: isRefused || code === 'MIN_INDEX_NOT_REACHED' ? 'refused' : 'lost',
      endpoint,
      reason,
      isUnwritten: verdict === 'answered',
    }
  }

  /** Where a 307 leads, or the leader after a 421. Null or a rejection if the endpoint does not say. */
  async #nextTarget(
    { endpoint, path }: Target,
    { status, headers }: Answer,
    signal: AbortSignal,
  ): Promise<Target | null> {
    if (status === 307) {
      const { location = '' } = headers
      const { origin, pathname, search } = new URL(location)
      // Token and value never leave HTTPS unasked.
      const mayFollow = this.options.followLeader || isHttps(origin) || !isHttps(endpoint)
      return mayFollow ? { endpoint: origin, path: pathname + search } : null
    }
    if (!this.options.followLeader) return null
    const answer = await this.attempt(endpoint, { method: 'GET', path: '/status?brief=1' }, signal)
    if (!('status' in answer)) return null
    const { leader } = JSON.parse(decodeText(answer.body)) as { leader: { http: string } | null }
    this.#leader = leader?.http || null
    return this.#leader === null ? null : { endpoint: this.#leader, path }
  }
}

interface Target {
  readonly endpoint: string
  readonly path: string
}

export function isMachineRead({ method, path }: Pick<HttpRequest, 'method' | 'path'>): boolean {
  return ENGINE_PATH.test(path) && (method === 'GET' || method === 'HEAD' || QUERY_PATH.test(path))
}

/** A machine's route may have run a command in an earlier attempt. With this header, it runs none unless the request has a key. */
function asRepetition(request: SentRequest): SentRequest {
  if (!isMachineRead(request)) return request
  return { ...request, headers: { ...request.headers, 'x-raft-repeated': '1' } }
}

/** How often the request may be sent again after a lost response. */
function repeatsMax({ repeatable, mayStopAgent }: SentRequest): number {
  if (!repeatable) return 0
  return mayStopAgent ? 1 : Number.POSITIVE_INFINITY
}

function record(attempts: Attempts, endpoint: string, failure: Failure): void {
  // An agent without a leader holds each attempt for a while, so the deadline usually cuts the last one short.
  const before = attempts.failures.get(endpoint)
  const hidesCause = failure.kind === 'late' && before?.kind === 'refused'
  const reason = failure.reason + (hidesCause ? `; the attempt before: ${before.reason}` : '')
  attempts.failures.set(endpoint, { ...failure, reason })
  if (failure.kind === 'lost' || failure.kind === 'late') {
    attempts.unanswered++
    attempts.mayHaveWritten ||= !failure.isUnwritten
  }
  if (failure.kind === 'late') attempts.limitMs *= 2
}

function unavailable({ failures, unanswered }: Attempts, { method }: SentRequest): ClientError {
  const inDoubt = unanswered > 0
  const lines = [...failures.values()].map(({ endpoint, reason }) => `${endpoint}: ${reason}`)
  if (inDoubt && method !== 'GET')
    lines.push('It is unknown whether the request has taken effect, or still will.')
  return new ClientError(lines.join('\n'), { code: 'UNAVAILABLE', inDoubt })
}

export function checkTime(name: string, ms: number): number {
  if (typeof ms === 'number' && ms > 0) return ms
  throw new TypeError(`${name} must be a positive number of milliseconds, not ${ms}`)
}
