/** One HTTP request with a time limit and a size limit. Redirects are not followed, and nothing is sent twice. */

import {
  type ClientRequest,
  type IncomingHttpHeaders,
  type IncomingMessage,
  request,
} from 'node:http'
import { type RequestOptions, request as requestOverTls } from 'node:https'
import type { Socket } from 'node:net'
import { finished } from 'node:stream'
import { urlToHttpOptions } from 'node:url'
import { messageOf } from '../pure/error-message.ts'
import { makePortable } from '../pure/portable-errors.ts'
import { codeOf } from './files.ts'
import { trustedRoots } from './trusted-roots.ts'

export const NO_RESPONSE_IN_TIME = 'no response in time'

type Passed = 'host' | 'port' | 'socketPath' | 'method' | 'path' | 'auth' | 'maxHeaderSize'
type Trust = 'servername' | 'rejectUnauthorized' | 'ca'

/** Without an `agent`, the request has a connection of its own. */
export interface HttpRequest extends Pick<RequestOptions, Passed | Trust | 'agent'> {
  readonly tls?: boolean
  readonly headers?: Readonly<Record<string, string | number>>
  readonly body?: string | Uint8Array
  /** Sends the body only after the server has responded with `100 Continue`. Until then, `wasConnected` is false. */
  readonly expectsContinue?: boolean
  /** For the whole exchange, from connecting to the end of the body. Null: only `signal` ends it. */
  readonly timeoutMs: number | null
  readonly signal?: AbortSignal | undefined
  /** In place of `host` and `port`: opens the connection, and calls `onOpen` when the request may be sent. */
  readonly connect?: (onOpen: (socket: Socket) => void) => Socket
  /** Called with the connection, also if that is a keepalive connection of `agent`. */
  readonly onSocket?: (socket: Socket) => void
  /** Called when the connection has taken the whole body. */
  readonly onSent?: (() => void) | undefined
}

export interface HttpResponse {
  readonly status: number
  /** names in lower case */
  readonly headers: IncomingHttpHeaders
  readonly body: Buffer
}

/** No complete response has arrived. */
export class RequestFailed extends Error {
  override readonly name = 'RequestFailed'
  /** such as `ECONNREFUSED` */
  readonly code: string | undefined
  /** If true, the request may have taken effect. */
  readonly wasConnected: boolean
  /** The time limit has passed, or the signal was aborted. */
  readonly isLate: boolean

  constructor(reason: unknown, { wasConnected = true, isLate = false } = {}) {
    // The error for a name with several addresses has a code, but no message.
    super(messageOf(reason) || codeOf(reason))
    this.code = codeOf(reason)
    this.wasConnected = wasConnected
    this.isLate = isLate
  }
}
makePortable('RequestFailed', RequestFailed)

/** Sends the request and reads the whole response, whatever its status. @throws RequestFailed */
export async function sendRequest(
  options: HttpRequest & { readonly bytesMax: number },
): Promise<HttpResponse> {
  return readResponse(await openRequest(options), options.bytesMax)
}

/** @throws RequestFailed if the body is incomplete, or larger than `bytesMax` */
export function readResponse(incoming: IncomingMessage, bytesMax: number): Promise<HttpResponse> {
  const { statusCode: status = 0, headers } = incoming
  const chunks: Buffer[] = []
  let bytes = 0
  return new Promise((resolve, reject) => {
    incoming.on('data', (chunk: Buffer) => {
      bytes += chunk.length
      if (bytes <= bytesMax) chunks.push(chunk)
      else incoming.destroy(new RequestFailed(`the response is larger than ${bytesMax} bytes`))
    })
    finished(incoming, error => {
      if (!error) resolve({ status, headers, body: Buffer.concat(chunks) })
      else reject(error instanceof RequestFailed ? error : new RequestFailed(error))
    })
  })
}

/**
 * Resolves when the headers of the response have arrived. The caller reads or destroys the body; the time limit and the
 * signal still end it.
 * @throws RequestFailed
 */
export function openRequest(options: HttpRequest): Promise<IncomingMessage> {
  const { timeoutMs, signal, onSocket, expectsContinue } = options
  return new Promise((resolve, reject) => {
    const { outgoing, destroy } = createRequest(options)
    let incoming: IncomingMessage | null = null
    let wasConnected = false
    const giveUp = (reason: string): void => {
      const failure = new RequestFailed(reason, { wasConnected, isLate: true })
      end(failure)
      incoming?.destroy(failure)
      destroy()
    }
    const onAbort = (): void => giveUp(NO_RESPONSE_IN_TIME)
    const onTimeout = (ms: number): void => giveUp(`no response in ${ms / 1000} s`)
    const timer = timeoutMs === null ? undefined : setTimeout(onTimeout, timeoutMs, timeoutMs)
    const end = (failure: RequestFailed | null): void => {
      clearTimeout(timer)
      signal?.removeEventListener('abort', onAbort)
      if (failure !== null) reject(failure)
    }
    const onConnect = (): void => {
      wasConnected ||= !expectsContinue
    }
    outgoing.once('continue', () => {
      wasConnected = true
      if (expectsContinue) outgoing.end(options.body)
    })
    outgoing.on('socket', socket => {
      if (outgoing.reusedSocket || options.connect || socket.readyState === 'open') onConnect()
      else socket.once('connect', onConnect)
      onSocket?.(socket)
    })
    if (options.onSent) outgoing.once('finish', options.onSent)
    outgoing.on('response', response => {
      incoming = response
      resolve(response)
    })
    outgoing.on('error', error => end(new RequestFailed(error, { wasConnected })))
    outgoing.on('close', () =>
      end(incoming ? null : new RequestFailed('the connection was closed without a response')),
    )
    if (signal?.aborted) return onAbort()
    signal?.addEventListener('abort', onAbort)
    if (!expectsContinue) outgoing.end(options.body)
  })
}

/** `destroy` also ends a connection that `connect` has not opened yet. */
function createRequest(options: HttpRequest): { outgoing: ClientRequest; destroy(): void } {
  const { tls, headers, body, connect, signal: _signal, ...passed } = options
  let connection: Socket | null = null
  const createConnection: RequestOptions['createConnection'] = (_, created) => {
    const socket = connect?.(open => created(null, open)) ?? null
    connection = socket?.once('error', error => created(error, socket)) ?? null
    return undefined
  }
  const verifiesServer = tls && !connect && options.rejectUnauthorized !== false
  const outgoing = (tls ? requestOverTls : request)({
    ...(connect ? { createConnection } : { agent: false }),
    ...(verifiesServer && options.ca === undefined && { secureContext: trustedRoots() }),
    ...passed,
    headers: {
      ...headers,
      ...(options.expectsContinue && { Expect: '100-continue' }),
      ...(body !== undefined && { 'Content-Length': Buffer.byteLength(body) }),
    },
  })
  const destroy = (): void => {
    outgoing.destroy()
    connection?.destroy()
  }
  return { outgoing, destroy }
}

/** The part of a request that a URL gives. */
export function targetOf(url: URL): Pick<HttpRequest, 'tls' | 'host' | 'port' | 'path' | 'auth'> {
  const { hostname: host, port, path, auth } = urlToHttpOptions(url)
  return { tls: url.protocol === 'https:', host, port, path, auth }
}
