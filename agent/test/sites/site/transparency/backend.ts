/** A backend that responds as an exchange demands, and records what it has received. */
import { hash } from 'node:crypto'
import http from 'node:http'
import type { AddressInfo } from 'node:net'
import { buffer } from 'node:stream/consumers'
import { listen } from '../../../../src/lib/os/sockets.ts'
import type { Owner } from '../../../whole-cluster/harness.ts'
import { bodyOf, ETAG, type Exchange, isRead, MODIFIED, type Reply } from './exchanges.ts'

/** By name in lower case. Repeated lines are joined with a line end. */
export type Fields = Record<string, string> &
  Partial<Record<'host' | 'range' | 'vary' | 'etag', string>>

export interface Received {
  readonly method: string
  readonly target: string
  readonly headers: Fields
  /** its digest */
  readonly body: string
}

/** One request. The header `X-Correlation-Id` has its number. */
export interface Call {
  readonly exchange: Exchange
  /** Resolves when the client has the beginning of the body. */
  readonly hasBegun: Promise<void>
  received: Received | null
}

export const HEADER_BYTES_MAX = 131_072

export function fieldsOf(raw: readonly string[]): Fields {
  const fields = new Map<string, string>()
  for (let at = 0; at < raw.length; at += 2) {
    const name = `${raw[at]}`.toLowerCase()
    fields.set(name, fields.has(name) ? `${fields.get(name)}\n${raw[at + 1]}` : `${raw[at + 1]}`)
  }
  return Object.fromEntries(fields)
}

export function digestOf(body: Buffer): string {
  return `${body.length} bytes ${hash('sha1', body).slice(0, 8)}`
}

export class Backend {
  readonly calls = new Map<string, Call>()
  readonly #owner: Owner
  #port = 0

  private constructor(owner: Owner) {
    this.#owner = owner
  }

  static async start(owner: Owner): Promise<Backend> {
    const backend = new Backend(owner)
    backend.#port = await backend.#listen([])
    return backend
  }

  get port(): number {
    return this.#port
  }

  /** Listens on a further port. What it receives there has the header `X-Listener: NAME`. @returns the address */
  async listenAs(name: string): Promise<string> {
    return `127.0.0.1:${await this.#listen(['X-Listener', name])}`
  }

  async #listen(addedHeaders: readonly string[]): Promise<number> {
    const server = http.createServer({ maxHeaderSize: HEADER_BYTES_MAX }, (request, response) => {
      request.rawHeaders.push(...addedHeaders)
      this.#respond(request, response).catch(() => response.destroy())
    })
    // nginx must not meet a connection that is just being closed.
    server.keepAliveTimeout = 0
    await listen(server, { host: '127.0.0.1', port: 0 })
    this.#owner.teardown(() => server.close().closeAllConnections())
    return (server.address() as AddressInfo).port
  }

  async #respond(request: http.IncomingMessage, response: http.ServerResponse): Promise<void> {
    const { method = '', url: target = '' } = request
    const headers = fieldsOf(request.rawHeaders)
    const body = digestOf(await buffer(request))
    const call = this.calls.get(headers['x-correlation-id'] ?? '')
    // The access service.
    if (target === '/allow' || call === undefined)
      return void response.writeHead(200, { 'Remote-User': 'ann' }).end()
    // An X-Accel-Redirect may lead to this backend again. A second one would make a loop.
    const isRedirected = call.received !== null
    call.received = { method, target, headers, body }
    const { reply } = call.exchange
    const outcome = outcomeOf(call.received, reply)
    const hasContent = outcome.status !== 204 && outcome.status !== 304
    const host = headers.host?.replace(/:\d+$/, '') ?? ''
    const own = reply.headers
      .filter(([name]) => hasContent || name !== 'Content-Encoding')
      .filter(([name]) => !isRedirected || name !== 'X-Accel-Redirect')
    response.writeHead(
      outcome.status,
      [
        ...own.map(([name, value]) => [name, value.replace('SITE', host)]),
        ...(reply.status === 200 ? VALIDATORS : []),
        ...(outcome.range ? [['Content-Range', outcome.range]] : []),
        ...(hasContent && reply.type ? [['Content-Type', reply.type]] : []),
        ...(hasContent && reply.framing === 'length'
          ? [['Content-Length', `${outcome.body.length}`]]
          : []),
      ].flat(),
    )
    if (hasContent) response.write(outcome.body)
    if (reply.framing === 'stream') await call.hasBegun
    response.end()
  }
}

const VALIDATORS = [
  ['ETag', ETAG],
  ['Last-Modified', MODIFIED],
  ['Accept-Ranges', 'bytes'],
]

interface Outcome {
  readonly status: number
  readonly body: Buffer
  readonly range?: string
}

/** RFC 9110, 13.2.2. */
function outcomeOf({ method, headers }: Received, reply: Reply): Outcome {
  const body = bodyOf(reply.bodyBytes)
  if (reply.status !== 200) return { status: reply.status, body }
  const { 'if-match': match, 'if-none-match': noneMatch, 'if-range': ifRange = ETAG } = headers
  const isChanged = match ? match !== ETAG : headers['if-unmodified-since'] !== undefined
  if (isChanged) return { status: 412, body }
  if (noneMatch === ETAG) return { status: isRead({ method }) ? 304 : 412, body }
  if (!noneMatch && isRead({ method }) && headers['if-modified-since']) return { status: 304, body }
  const [, first, last] = /^bytes=(\d+)-(\d*)$/.exec(headers.range ?? '') ?? []
  if (first === undefined || method !== 'GET' || ifRange !== ETAG) return { status: 200, body }
  const end = last ? Number(last) : body.length - 1
  const range = `bytes ${first}-${end}/${body.length}`
  return { status: 206, body: body.subarray(Number(first), end + 1), range }
}
