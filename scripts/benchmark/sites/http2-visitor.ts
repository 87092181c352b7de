/** Browsers at many addresses, over HTTPS with HTTP/2. Node's own client is too slow to keep nginx busy. */

import { connect as connectTcp } from 'node:net'
import { connect, createSecureContext, type SecureContext, type TLSSocket } from 'node:tls'
import {
  FLAG_ACK,
  FLAG_END_HEADERS,
  FLAG_END_STREAM,
  FRAME,
  FRAME_HEADER_BYTES,
  frame,
  hpackText,
  opening,
} from '../load/http2-frames.ts'
import type { Visitor } from './turns.ts'
import {
  type Connection,
  clientAddress,
  HOST,
  PAGE,
  PAGE_PATH,
  type PageRequest,
  visitorOn,
} from './visitors.ts'

export const ADDRESSES = 256

const BROWSER = {
  'user-agent': 'Mozilla/5.0 (X11; Linux x86_64; rv:128.0) Gecko/20100101 Firefox/128.0',
  accept: 'text/html,application/xhtml+xml,application/xml;q=0.9,*/*;q=0.8',
  'accept-language': 'en-US,en;q=0.5',
  'accept-encoding': 'gzip, deflate, br',
}

/** HPACK (RFC 7541): the bit of an indexed field, and the fields of the static table that are used here. */
const INDEXED = 0x80
const GET_HTTPS = Buffer.of(INDEXED | 2, INDEXED | 7)
const STATUS_200 = INDEXED | 8
const NEW_FIELD = Buffer.of(0x40)
const FIRST_DYNAMIC = 62

/**
 * What goes before the request of a stream. So a request is one write: after a reload has closed the connection, a second
 * write would fail, and Node would drop the GOAWAY unread.
 */
const PREFACES = new Map([
  [1, opening()],
  [3, frame({ type: FRAME.settings, flags: FLAG_ACK, stream: 0 }, Buffer.alloc(0))],
])

/** `first` enters the fields into the server's dynamic table, and `later` refers to them. */
type Blocks = Readonly<Record<'first' | 'later', Buffer>>

/** Each connection repeats one of these requests. */
export function http2Visitor(port: number, ...requests: readonly PageRequest[]): Visitor {
  const secureContext = createSecureContext()
  const connections = Array.from({ length: ADDRESSES }, (_, at) => {
    const request = requests[at % requests.length] ?? {}
    const target = { port, host: request.host ?? HOST, blocks: blocksOf(request), secureContext }
    return new Http2Connection(target, clientAddress(at))
  })
  return visitorOn(port, connections)
}

function blocksOf({ host = HOST, path = PAGE_PATH, headers }: PageRequest): Blocks {
  const fields = Object.entries({ ':authority': host, ':path': path, ...BROWSER, ...headers })
  const literals = fields.flatMap(([name, value]) => [NEW_FIELD, hpackText(name), hpackText(value)])
  const indexes = fields.map((_, at) => INDEXED | (FIRST_DYNAMIC + fields.length - 1 - at))
  return {
    first: Buffer.concat([GET_HTTPS, ...literals]),
    later: Buffer.concat([GET_HTTPS, Buffer.from(indexes)]),
  }
}

interface Target {
  readonly port: number
  readonly host: string
  readonly blocks: Blocks
  readonly secureContext: SecureContext
}

/** Has one request at a time. As a browser does, it repeats a request if the server has closed an idle connection, or has sent GOAWAY. */
class Http2Connection implements Connection {
  readonly #target: Target
  readonly #from: string
  #socket: TLSSocket | null = null
  #stream = 1
  #unread: Buffer = Buffer.alloc(0)
  #bodyBytes = 0
  #hasGoAway = false
  #onEnd: ((fault: string | null) => void) | null = null

  constructor(target: Target, from: string) {
    this.#target = target
    this.#from = from
  }

  send(onEnd: (fault: string | null) => void): void {
    const { first, later } = this.#target.blocks
    this.#onEnd = onEnd
    this.#bodyBytes = 0
    this.#stream = this.#socket === null ? 1 : this.#stream + 2
    this.#socket ??= this.#open()
    const flags = FLAG_END_HEADERS | FLAG_END_STREAM
    const fields = { type: FRAME.headers, flags, stream: this.#stream }
    const request = frame(fields, this.#stream === 1 ? first : later)
    const preface = PREFACES.get(this.#stream)
    this.#socket.write(preface ? Buffer.concat([preface, request]) : request)
  }

  close(): void {
    this.#onEnd = null
    this.#socket?.destroy()
  }

  #open(): TLSSocket {
    const { port, host, secureContext } = this.#target
    const socket = connect({
      socket: connectTcp({ host: '127.0.0.1', port, localAddress: this.#from, noDelay: true }),
      servername: host,
      ALPNProtocols: ['h2'],
      secureContext,
      rejectUnauthorized: false,
    })
    this.#unread = Buffer.alloc(0)
    this.#hasGoAway = false
    return socket
      .on('data', (data: Buffer) => this.#read(data))
      .on('error', () => undefined)
      .on('close', () => {
        this.#socket = null
        if (this.#onEnd !== null && (this.#stream > 1 || this.#hasGoAway)) this.send(this.#onEnd)
        else this.#end('a connection was refused, or closed without a whole response')
      })
  }

  #read(data: Buffer): void {
    let bytes = this.#unread.length === 0 ? data : Buffer.concat([this.#unread, data])
    while (bytes.length >= FRAME_HEADER_BYTES) {
      const end = FRAME_HEADER_BYTES + bytes.readUIntBE(0, 3)
      if (bytes.length < end) break
      this.#handle(bytes.readUInt8(3), bytes.readUInt8(4), bytes.subarray(FRAME_HEADER_BYTES, end))
      bytes = bytes.subarray(end)
    }
    this.#unread = bytes
  }

  #handle(type: number, flags: number, payload: Buffer): void {
    if (type === FRAME.goAway) this.#hasGoAway = true
    if (type === FRAME.reset) this.#end('a stream was reset')
    if (type === FRAME.headers && payload[0] !== STATUS_200) this.#end('expected the status 200')
    if (type !== FRAME.data) return
    this.#bodyBytes += payload.length
    if ((flags & FLAG_END_STREAM) === 0) return
    const isPage = this.#bodyBytes === PAGE.length
    this.#end(isPage ? null : `expected the page, but got ${this.#bodyBytes} bytes`)
  }

  #end(fault: string | null): void {
    const onEnd = this.#onEnd
    this.#onEnd = null
    onEnd?.(fault)
  }
}
