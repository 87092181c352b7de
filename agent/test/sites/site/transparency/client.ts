/** Sends an exchange with HTTP/1.1 or HTTP/2, and returns what client and backend have seen. */
import { once } from 'node:events'
import http from 'node:http'
import http2 from 'node:http2'
import type { Readable, Writable } from 'node:stream'
import { gunzipSync } from 'node:zlib'
import {
  type Backend,
  type Call,
  digestOf,
  type Fields,
  fieldsOf,
  HEADER_BYTES_MAX,
  type Received,
} from './backend.ts'
import { bodyOf, type Exchange, type Field } from './exchanges.ts'

export interface Response {
  readonly status: number
  readonly headers: Fields
  /** its digest, after decompression */
  readonly body: string
}

export interface Observation {
  /** Null: the backend was not asked. */
  readonly request: Received | null
  readonly response: Response
}

export interface Route {
  readonly address: string
  readonly port: number
  readonly host: string
  /** With TLS. */
  readonly isHttp2: boolean
}

interface Started {
  readonly status: number
  readonly raw: readonly string[]
  readonly body: Readable
}

/** A stream that is held back never ends. */
const EXCHANGE_MS_MAX = 20_000

export class Client {
  readonly #backend: Backend
  readonly #agent = new http.Agent({ keepAlive: true })
  readonly #sessions = new Map<string, http2.ClientHttp2Session>()
  #calls = 0

  constructor(backend: Backend) {
    this.#backend = backend
  }

  close(): void {
    this.#agent.destroy()
    for (const session of this.#sessions.values()) session.destroy()
  }

  async send(route: Route, exchange: Exchange): Promise<Observation> {
    const id = `${++this.#calls}`
    let begin = (): void => {}
    const hasBegun = new Promise<void>(resolve => {
      begin = resolve
    })
    const call: Call = { exchange, hasBegun, received: null }
    const { bodyBytes, isChunked } = exchange
    const length: Field[] = isChunked || bodyBytes === 0 ? [] : [['Content-Length', `${bodyBytes}`]]
    const sent = {
      ...exchange,
      headers: [...exchange.headers, ...length, ['X-Correlation-Id', id] as const],
    }
    this.#backend.calls.set(id, call)
    try {
      const started = await (route.isHttp2 ? this.#http2(route, sent) : this.#http1(route, sent))
      const chunks: Buffer[] = []
      for await (const chunk of started.body) {
        chunks.push(chunk)
        begin()
      }
      const headers = fieldsOf(started.raw)
      const bytes = Buffer.concat(chunks)
      const isGzip = headers['content-encoding'] === 'gzip' && bytes.length > 0
      const body = digestOf(isGzip ? gunzipSync(bytes) : bytes)
      return { request: call.received, response: { status: started.status, headers, body } }
    } finally {
      begin()
      this.#backend.calls.delete(id)
    }
  }

  async #http1({ address, port, host }: Route, exchange: Exchange): Promise<Started> {
    const { method, target, headers, isChunked, bodyBytes } = exchange
    const framing = isChunked ? ['Transfer-Encoding', 'chunked'] : []
    const empty = !isChunked && bodyBytes === 0 ? ['Content-Length', '0'] : []
    const request = http.request({
      host: address,
      port,
      method,
      path: target,
      // Like some real clients, it sends Host last.
      headers: [...headers.flat(), ...framing, ...empty, 'Host', host] as never,
      agent: this.#agent,
      maxHeaderSize: HEADER_BYTES_MAX,
      signal: AbortSignal.timeout(EXCHANGE_MS_MAX),
    })
    endWithBody(request, exchange)
    const [response] = (await once(request, 'response')) as [http.IncomingMessage]
    return { status: response.statusCode ?? 0, raw: response.rawHeaders, body: response }
  }

  async #http2({ address, port, host }: Route, exchange: Exchange): Promise<Started> {
    const known = this.#sessions.get(host)
    const options = { servername: host, rejectUnauthorized: false }
    const isOpen = known !== undefined && !known.closed && !known.destroyed
    const session = isOpen ? known : http2.connect(`https://${address}:${port}`, options)
    // Its streams get the error too.
    if (!isOpen) session.on('error', () => {})
    this.#sessions.set(host, session)
    const fields = Object.entries(fieldsOf(exchange.headers.flat()))
    const stream = session.request(
      {
        ':method': exchange.method,
        ':path': exchange.target,
        ':authority': host,
        ...Object.fromEntries(fields.map(([name, value]) => [name, value.split('\n')])),
      },
      {
        endStream: exchange.bodyBytes === 0,
        signal: AbortSignal.timeout(EXCHANGE_MS_MAX),
      },
    )
    if (exchange.bodyBytes > 0) endWithBody(stream, exchange)
    const [headers, , raw] = await once(stream, 'response')
    return { status: headers[':status'], raw: raw.slice(2), body: stream }
  }
}

function endWithBody(stream: Writable, { bodyBytes }: Exchange): void {
  stream.end(bodyOf(bodyBytes))
}
