import { argumentsJson } from './arguments.ts'
import { exactText, type Query, toBytes, type Value, withQuery } from './encoding.ts'
import { type CallOptions, isMachineRead, type Sender, type SentRequest } from './sender.ts'
import type { Answer, HeaderMap, Method } from './transport.ts'

export interface WriteOptions extends CallOptions {
  /** Default: a random one. Give your own to repeat a write after an error `inDoubt`, or from another process. */
  readonly idempotencyKey?: string | undefined
}

export interface RequestOptions extends WriteOptions, Pick<SentRequest, 'waitMs'> {
  readonly query?: Query | undefined
  readonly headers?: HeaderMap | undefined
  readonly body?: Value | undefined
  /** sent as JSON, in place of `body` */
  readonly json?: unknown
  /**
   * Whether it may be sent again after its response was lost. Default: reads, and writes that take an `Idempotency-Key`. A
   * read of your own state machine is then sent again only once, because it may be what has stopped the agent.
   */
  readonly repeatable?: boolean | undefined
}

/** The routes of data: they heed `Idempotency-Key` and `X-Raft-Min-Index`. */
const DATA_PATH = /^\/(?:key|fsm|v1\/(?:kv|txn|session|versions))(?:[/?]|$)/

/** Adds the headers by which a write takes effect once, and a read shows everything that this client has seen. */
export class Requests {
  readonly sender: Sender
  /** the newest log entry that a response has shown */
  index = 0

  constructor(sender: Sender) {
    this.sender = sender
  }

  /** @param isLinearizable the request is a read that shows all earlier writes anyway */
  async send(
    method: Method,
    path: string,
    options: RequestOptions,
    isLinearizable = false,
  ): Promise<Answer> {
    const isData = DATA_PATH.test(path)
    const isRead = method === 'GET' || method === 'HEAD'
    const { json, repeatable = isRead || isData } = options
    const body = json === undefined ? options.body : argumentsJson(json)
    const before = this.index
    const answer = await this.sender.send({
      ...options,
      method,
      path: withQuery(path, options.query),
      headers: {
        // Even 0 makes Consul's routes answer 503 or 504 in place of 500.
        'x-raft-min-index': String(isData && !isLinearizable ? before : 0),
        ...(isData && !isRead && { 'idempotency-key': randomKey() }),
        ...headersOf(options),
      },
      body: body === undefined ? body : toBytes(body),
      repeatable,
      mayStopAgent: isMachineRead({ method, path }) && options.repeatable === undefined,
    })
    const shown = indexOf(answer)
    // Only a cluster that was restored from a backup goes back. Stale reads would wait in vain for the old index.
    const wentBack = isLinearizable && answer.status === 200 && shown > 0 && shown < before
    this.index = wentBack ? shown : Math.max(this.index, shown)
    return answer
  }
}

export function headersOf({ json, idempotencyKey, headers = {} }: RequestOptions): HeaderMap {
  return {
    ...(json !== undefined && { 'content-type': 'application/json' }),
    ...(idempotencyKey !== undefined && { 'idempotency-key': idempotencyKey }),
    ...Object.fromEntries(
      Object.entries(headers).map(([name, value]) => [name.toLowerCase(), value]),
    ),
  }
}

/** Browsers offer `crypto.randomUUID` over HTTPS only. */
function randomKey(): string {
  return crypto.getRandomValues(new Uint32Array(4)).join('-')
}

/** The log entry that a response shows; 0 if it names none. */
export function indexOf({ headers }: Answer): number {
  return Number(headers['x-raft-index']) || 0
}

/** The body of a response: parsed if it is JSON, otherwise text. @throws TypeError for other bytes */
export function bodyOf<T>({ headers, body }: Answer): T {
  const text = exactText(body)
  if (text === null)
    throw new TypeError(
      'the request has succeeded, but its response is not UTF-8 text; read bytes with fetch, or respond with base64',
    )
  return (text !== '' && headers['content-type']?.includes('json') ? JSON.parse(text) : text) as T
}
