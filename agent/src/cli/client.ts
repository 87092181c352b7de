import { bufferOf } from '../lib/os/buffers.ts'
import { assert } from '../lib/pure/assert.ts'
import { keyPath } from '../sdk/client/encoding.ts'
import { ClientError, refusalOf, withPortHint } from '../sdk/client/errors.ts'
import { Keys } from '../sdk/client/keys.ts'
import { Requests } from '../sdk/client/requests.ts'
import { Sender, type SentRequest } from '../sdk/client/sender.ts'
import { DOT_SEGMENT, type HeaderMap } from '../sdk/client/transport.ts'
import { isStatusWithheld, TOKEN_NEEDED_TEXT } from '../types/token-advice.ts'
import { CommandError, EXIT } from './command-error.ts'
import {
  type Answer,
  type Endpoint,
  type Request,
  reachableFirst,
  transportTo,
} from './endpoint.ts'

export interface ClientOptions {
  /** tried one after the other */
  readonly endpoints: readonly Endpoint[]
  /** for a whole request, with all its attempts, ms */
  readonly timeoutMs: number
  /** false: sending a write is a bug, and throws. Default: true */
  readonly mayWrite?: boolean
  /** false: a follower forwards a write, instead of naming the leader. Default: true */
  readonly followLeader?: boolean
  /** sent with every write */
  readonly writeHeaders?: Readonly<Record<string, string>>
  readonly aroundWrite?: AroundWrite
}

/** Sends each request of `Client.send` that is no GET. It may change the request, and hold back the response. */
export type AroundWrite = (
  client: Client,
  request: ClientRequest,
  send: (request: ClientRequest) => Promise<Answer>,
) => Promise<Answer>

export interface ClientRequest extends Request {
  /**
   * Whether the request may be sent again after its response was lost, because a second time changes nothing more: a read,
   * a write with an `Idempotency-Key`, or a change such as "remove node3".
   */
  readonly repeatable: boolean
}

class CommandSender extends Sender {
  readonly #options: ClientOptions

  constructor(options: ClientOptions) {
    const { endpoints, timeoutMs, followLeader = true } = options
    super({
      endpoints: endpoints.map(({ name }) => name),
      transport: transportTo(endpoints),
      timeoutMs,
      attemptMs: timeoutMs,
      // Over TLS a follower forwards writes. It answers 421 only while the leader changes.
      followLeader: followLeader && endpoints.every(({ tls }) => tls === undefined),
      interactive: true,
    })
    this.#options = options
  }

  override get endpoints(): readonly string[] {
    return reachableFirst(this.#options.endpoints).map(({ name }) => name)
  }

  override async send(request: SentRequest): ReturnType<Sender['send']> {
    const { mayWrite = true, writeHeaders } = this.#options
    if (request.method === 'GET') return super.send(request)
    assert(mayWrite, 'a preview or a read-only command must not send a write')
    return super.send({ ...request, headers: { ...writeHeaders, ...request.headers } })
  }
}

/** `raft-nginx/client` for commands: with unix sockets, and with errors that have an exit status. */
export class Client {
  readonly endpoints: readonly Endpoint[]
  /** sent with every request; null: none */
  readonly token: string | null
  readonly timeoutMs: number
  readonly sender: Sender
  readonly #options: ClientOptions

  constructor(options: ClientOptions) {
    const { endpoints, timeoutMs } = options
    this.#options = options
    this.endpoints = endpoints
    this.token = endpoints[0]?.token ?? null
    this.timeoutMs = timeoutMs
    this.sender = new CommandSender(options)
  }

  /** For a command that sends its write by another way. */
  get writeHeaders(): Readonly<Record<string, string>> {
    return this.#options.writeHeaders ?? {}
  }

  /** A client like this one, with some other options. */
  with(options: Partial<ClientOptions>): Client {
    return new Client({ ...this.#options, ...options })
  }

  /** The JSON at this path. @throws CommandError */
  async get<T>(path: string, signal?: AbortSignal): Promise<T> {
    const request = { method: 'GET', path, repeatable: true, ...(signal && { signal }) } as const
    return parseBody<T>(await this.expect(request))
  }

  /**
   * Returns a final response, which may also be an error such as 404. The statuses 421, 502, 503 and 504 are not final.
   * @throws CommandError with exit status 3 if there is no final response in time
   */
  send(request: ClientRequest): Promise<Answer> {
    const { aroundWrite } = this.#options
    if (aroundWrite === undefined || request.method === 'GET') return this.#send(request)
    return aroundWrite(this, request, changed => this.#send(changed))
  }

  async #send(request: ClientRequest): Promise<Answer> {
    try {
      const { status, headers, body } = await this.sender.send(request)
      return { status, headers, body: bufferOf(body) }
    } catch (error) {
      if (!request.signal?.aborted) throw commandErrorOf(error)
      throw new CommandError(EXIT.unsettled, 'the request was cancelled before its response came')
    }
  }

  /** Like `send`, but throws a CommandError with the response's own message unless the status is 2xx. */
  async expect(request: ClientRequest): Promise<Answer> {
    const answer = await this.send(request)
    if (answer.status === 200 && isStatusWithheld(request.path, answer.headers))
      throw new CommandError(EXIT.failed, TOKEN_NEEDED_TEXT, { status: 401, code: 'TOKEN_NEEDED' })
    if (answer.status >= 200 && answer.status < 300) return answer
    throw answerError(answer)
  }

  /** Reads or writes a key, or those with this prefix. @throws CommandError */
  async withKeys<Result>(key: string, use: (keys: Keys) => Promise<Result>): Promise<Result> {
    // An agent would say the same, but nginx may pass such a request to another location.
    if (DOT_SEGMENT.test(keyPath(key))) {
      const message = 'the path contains the segment "." or ".."'
      throw new CommandError(EXIT.failed, message, { status: 400, code: '' })
    }
    return use(new Keys(new Requests(this.sender))).catch(error =>
      Promise.reject(commandErrorOf(error)),
    )
  }
}

/** The JSON body of a response. */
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
  const { message, code } = withPortHint(
    refusalOf({ ...answer, headers: answer.headers as HeaderMap, inDoubt: false }),
  )
  return new CommandError(EXIT.failed, message, { status: answer.status, code })
}

/** Gives an error of the client its exit status. Other errors stay as they are. */
export function commandErrorOf(error: unknown): unknown {
  if (!(error instanceof ClientError)) return error
  const { message, status, code } = error
  if (status === null) return new CommandError(EXIT.unsettled, message, null)
  return new CommandError(EXIT.failed, message, { status, code })
}
