import { request as httpRequest, type IncomingHttpHeaders, type IncomingMessage } from 'node:http'
import { request as httpsRequest } from 'node:https'
import { buffer } from 'node:stream/consumers'
import {
  type HeaderMap,
  type HttpRequest,
  NotConnected,
  type Transport,
} from '../client/transport.ts'
import { messageOf } from '../lib/error-message.ts'
import { usageError } from './command-error.ts'

/** An agent or a gateway to which requests are sent. */
export interface Endpoint {
  /** as the user wrote it */
  readonly name: string
  readonly secure: boolean
  /** sent with every request; null: none */
  readonly token: string | null
  /** options for `request` of `node:http` */
  readonly connectTo:
    | { readonly socketPath: string }
    | { readonly host: string; readonly port: number }
}

export interface Request {
  readonly method: 'GET' | 'PUT' | 'POST' | 'DELETE'
  /** percent-encoded, with the query */
  readonly path: string
  readonly headers?: Readonly<Record<string, string>>
  readonly body?: Uint8Array
  /** cancels the request */
  readonly signal?: AbortSignal
}

export interface Answer {
  readonly status: number
  readonly headers: IncomingHttpHeaders
  readonly body: Buffer
}

/** The request was sent, but no complete answer came. It may have taken effect. */
export class AnswerLost extends Error {
  override readonly name = 'AnswerLost'
}

/** Parses `http://host:port`, `https://…`, `host:port` or `unix:/path`. @throws CommandError for anything else */
export function parseEndpoint(name: string, token: string | null = null): Endpoint {
  if (name.startsWith('unix:')) {
    const socketPath = name.slice('unix:'.length).replace(/^\/\/(?=\/)/, '')
    if (socketPath.startsWith('/')) return { name, secure: false, token, connectTo: { socketPath } }
    throw usageError(
      `endpoint ${name}: the path of a unix socket must be absolute, as in unix:/path`,
    )
  }
  const text = name.includes('://') ? name : `http://${name}`
  const url = URL.canParse(text) ? new URL(text) : null
  const rest = url === null ? '' : url.pathname.replace(/^\/$/, '') + url.search + url.hash
  if (url === null || !['http:', 'https:'].includes(url.protocol) || rest !== '') {
    throw usageError(
      `endpoint ${name}: must be host:port, http://host:port, https://host:port or unix:/path`,
    )
  }
  const secure = url.protocol === 'https:'
  const host = url.hostname.replace(/^\[|\]$/g, '')
  const port = url.port === '' ? (secure ? 443 : 80) : Number(url.port)
  return { name, secure, token, connectTo: { host, port } }
}

/** Without a header of this API, Consul's routes answer 500 instead of 503 and 504, as Consul's clients expect. */
const PRECISE_STATUS = { 'X-Raft-Min-Index': 0 }

/**
 * Sends a request and resolves when the headers of the answer are there. The caller has to read the body.
 * @param signal cancels the request, also while the body is read
 * @throws NotConnected | AnswerLost
 */
function openRequest(
  endpoint: Endpoint,
  { method, path, headers = {}, body }: HttpRequest,
  signal: AbortSignal,
): Promise<IncomingMessage> {
  const send = endpoint.secure ? httpsRequest : httpRequest
  const length = body === undefined ? 0 : body.length
  const tokenHeader = endpoint.token === null ? {} : { 'X-Consul-Token': endpoint.token }
  const lengthHeader = method === 'GET' ? {} : { 'Content-Length': length }
  return new Promise((resolve, reject) => {
    let connected = false
    const outgoing = send({
      ...endpoint.connectTo,
      method,
      path,
      headers: { ...PRECISE_STATUS, ...tokenHeader, ...headers, ...lengthHeader },
      agent: false,
      signal,
    })
    outgoing.once('socket', socket => {
      socket.once('connect', () => {
        connected = true
      })
    })
    outgoing.once('response', resolve)
    outgoing.once('error', (error: NodeJS.ErrnoException) => {
      const reason = signal.aborted ? 'no answer in time' : reasonOf(error)
      reject(connected ? new AnswerLost(reason) : new NotConnected(reason))
    })
    outgoing.end(body)
  })
}

interface DownloadLimits {
  readonly signal: AbortSignal
  /** longest wait for the headers */
  readonly headersMs: number
  /** longest pause within the body */
  readonly stallMs: number
}

/** Like `openRequest`, for a GET whose body may take any time as long as bytes arrive. */
export async function openDownload(
  endpoint: Endpoint,
  path: string,
  { signal, headersMs, stallMs }: DownloadLimits,
): Promise<IncomingMessage> {
  const late = new AbortController()
  const timer = setTimeout(() => late.abort(), headersMs)
  try {
    const incoming = await openRequest(
      endpoint,
      { method: 'GET', path },
      AbortSignal.any([signal, late.signal]),
    )
    return incoming.setTimeout(stallMs, () => incoming.destroy())
  } finally {
    clearTimeout(timer)
  }
}

const REASONS: Readonly<Record<string, string>> = {
  ECONNREFUSED: 'connection refused; is an agent or gateway running there?',
  ENOENT: 'there is no such socket',
  EACCES: 'permission denied',
  ENOTFOUND: 'unknown host name',
  ECONNRESET: 'the connection was closed before the answer came',
}

function reasonOf({ code, message }: NodeJS.ErrnoException): string {
  return REASONS[code ?? ''] ?? code ?? message
}

/** Reads the rest of an answer. */
export async function readAnswer(incoming: IncomingMessage): Promise<Answer> {
  const { statusCode: status = 0, headers } = incoming
  return { status, headers, body: await buffer(incoming) }
}

/** Sends a request and reads its whole answer. @throws NotConnected | AnswerLost */
export async function fetchAnswer(
  endpoint: Endpoint,
  request: Request,
  timeoutMs: number,
): Promise<Answer> {
  const timeout = AbortSignal.timeout(Math.max(1, Math.ceil(timeoutMs)))
  const signal = request.signal ? AbortSignal.any([timeout, request.signal]) : timeout
  const incoming = await openRequest(endpoint, request, signal)
  try {
    return await readAnswer(incoming)
  } catch {
    throw new AnswerLost(signal.aborted ? 'no answer in time' : 'the answer is incomplete')
  }
}

/** For the client's `Sender`. The token of the first endpoint also goes to a leader that is not among them. */
export function transportTo(endpoints: readonly Endpoint[]): Transport {
  return async (name, request, signal) => {
    try {
      const endpoint =
        endpoints.find(known => known.name === name) ?? parseEndpoint(name, endpoints[0]?.token)
      const incoming = await openRequest(endpoint, request, signal)
      return {
        status: incoming.statusCode ?? 0,
        headers: incoming.headers as HeaderMap,
        chunks: chunksOf(incoming),
      }
    } catch (error) {
      throw error instanceof AnswerLost ? error : new NotConnected(messageOf(error))
    }
  }
}

async function* chunksOf(incoming: IncomingMessage): AsyncGenerator<Uint8Array> {
  try {
    yield* incoming
  } catch {
    throw new AnswerLost('the answer is incomplete')
  }
}
