/**
 * Closed loops of unary gRPC calls: many streams on one connection. All requests that follow from
 * one read are sent in one write.
 */

import { type ClientHttp2Session, connect as connectHttp2 } from 'node:http2'
import { connect } from 'node:net'
import { OneConnection } from './http-loop.ts'
import {
  FLAG_ACK,
  FLAG_END_STREAM,
  FRAME,
  FRAME_HEADER_BYTES,
  frame,
  headerBlocks,
  opening,
  requestFrames,
  windowUpdate,
} from './http2-frames.ts'
import type { Endpoint } from './job.ts'
import { GRPC_HEADER_BYTES, GRPC_METHODS, type Prepared, type Requests } from './requests.ts'
import { NO_KEY, type Tally } from './tally.ts'

const WINDOW_RENEWED_AFTER_BYTES = 2 ** 24

export interface GrpcLoopOptions {
  readonly endpoint: Endpoint
  /** indexes of the `GRPC_METHODS` that are called */
  readonly methods: readonly number[]
  readonly requests: Requests
  readonly tally: Tally
  readonly streams: number
}

/** An open call. A unary server sends its message only on success, so a body proves status 0. */
interface Call {
  readonly startedAtMs: number
  readonly bodyBytesMin: number
  bodyBytes: number
}

/** One connection with a fixed number of calls in flight. */
export class GrpcLoop {
  readonly #options: GrpcLoopOptions
  readonly #calls = new Map<number, Call>()
  readonly #blocks: ReturnType<typeof headerBlocks>
  #connection: OneConnection | null = null
  #rest: Buffer | null = null
  #nextStream = 1
  #receivedBytes = 0
  /** number of requests to start with the next write */
  #due = 0
  #control: Buffer[] = []

  constructor(options: GrpcLoopOptions) {
    this.#options = options
    this.#blocks = headerBlocks(options.methods.map(method => GRPC_METHODS[method] ?? ''))
  }

  start(): void {
    const { endpoint, streams } = this.#options
    const socket = connect({ host: endpoint.host, port: endpoint.port, noDelay: true })
    socket.on('data', (chunk: Buffer) => this.#onData(chunk))
    this.#connection = new OneConnection(socket, {
      onConnect: () => {
        this.#control.push(opening())
        this.#due = streams
        this.#flush()
      },
      onFailure: reason => this.#failAll(reason),
    })
  }

  close(): void {
    this.#connection?.close()
  }

  /** Called when a request is due: see `Tally.park`. */
  wake(): void {
    this.#flush()
  }

  #failAll(reason: string): void {
    if (this.#calls.size === 0) this.#options.tally.complain(reason)
    for (const stream of [...this.#calls.keys()]) this.#settle(stream, reason)
    this.#due = 0
  }

  #onData(chunk: Buffer): void {
    const bytes = this.#rest === null ? chunk : Buffer.concat([this.#rest, chunk])
    let at = 0
    while (bytes.length - at >= FRAME_HEADER_BYTES) {
      const end = at + FRAME_HEADER_BYTES + bytes.readUIntBE(at, 3)
      if (end > bytes.length) break
      this.#onFrame(bytes, at, end)
      at = end
    }
    this.#rest = at === bytes.length ? null : bytes.subarray(at)
    this.#flush()
  }

  #onFrame(bytes: Buffer, at: number, end: number): void {
    const type = bytes[at + 3]
    const flags = bytes[at + 4] ?? 0
    const stream = bytes.readUInt32BE(at + 5)
    if (type === FRAME.data) this.#onBody(stream, end - at - FRAME_HEADER_BYTES)
    if (type === FRAME.data || type === FRAME.headers) {
      if ((flags & FLAG_END_STREAM) !== 0) this.#settle(stream, null)
    } else if (type === FRAME.reset) this.#settle(stream, 'stream reset')
    else if (type === FRAME.goAway) this.#failAll('server sent GOAWAY')
    else if ((type === FRAME.settings || type === FRAME.ping) && (flags & FLAG_ACK) === 0) {
      const payload =
        type === FRAME.ping ? bytes.subarray(at + FRAME_HEADER_BYTES, end) : Buffer.alloc(0)
      this.#control.push(frame({ type, flags: FLAG_ACK, stream: 0 }, payload))
    }
  }

  #onBody(stream: number, bytes: number): void {
    const call = this.#calls.get(stream)
    if (call !== undefined) call.bodyBytes += bytes
    this.#receivedBytes += bytes
    if (this.#receivedBytes < WINDOW_RENEWED_AFTER_BYTES) return
    this.#control.push(windowUpdate(this.#receivedBytes))
    this.#receivedBytes = 0
  }

  #settle(stream: number, failure: string | null): void {
    const call = this.#calls.get(stream)
    if (call === undefined) return
    this.#calls.delete(stream)
    const { tally } = this.#options
    const enough = call.bodyBytes >= GRPC_HEADER_BYTES + call.bodyBytesMin
    if (failure !== null) tally.failed(failure)
    else if (enough) tally.succeeded(call.startedAtMs)
    else tally.failed(`response of ${call.bodyBytes} bytes: the call failed`)
    this.#due += 1
  }

  #flush(): void {
    const parts = this.#control
    this.#control = []
    for (; this.#due > 0; this.#due -= 1) {
      const key = this.#options.tally.next()
      if (key === NO_KEY) {
        this.#options.tally.park(this)
        break
      }
      parts.push(this.#begin(this.#options.requests.at(key)))
    }
    this.#connection?.write(parts)
  }

  /** Starts a call on a new stream. */
  #begin({ bytes, method, bodyBytesMin }: Prepared): Buffer {
    const { methods, tally } = this.#options
    const stream = this.#nextStream
    this.#nextStream += 2
    const { first, others } = this.#blocks
    const block = (stream === 1 ? first : others)[methods.indexOf(method)]
    if (block === undefined) throw new RangeError(`method ${method} is missing in the options`)
    this.#calls.set(stream, { startedAtMs: tally.startedAtMs, bodyBytesMin, bodyBytes: 0 })
    return requestFrames(block, bytes, stream)
  }
}

/** The same for large messages, through Node's HTTP/2 client. It does flow control, and costs more CPU. */
export class GrpcStreamLoop {
  readonly #options: GrpcLoopOptions
  #session: ClientHttp2Session | null = null
  #free = 0

  constructor(options: GrpcLoopOptions) {
    this.#options = options
  }

  start(): void {
    const { endpoint, streams, tally } = this.#options
    const session = connectHttp2(`http://${endpoint.host}:${endpoint.port}`)
    this.#session = session
    session.on('error', error => tally.complain(error.message))
    session.once('connect', () => {
      this.#free = streams
      this.wake()
    })
  }

  close(): void {
    this.#session?.destroy()
  }

  /** Called when a request is due: see `Tally.park`. */
  wake(): void {
    const { tally } = this.#options
    for (; this.#free > 0; this.#free -= 1) {
      const key = tally.next()
      if (key === NO_KEY) {
        tally.park(this)
        return
      }
      this.#call(key)
    }
  }

  #call(key: number): void {
    const { tally, requests } = this.#options
    const { startedAtMs } = tally
    const { bytes, method, bodyBytesMin } = requests.at(key)
    const stream = this.#session?.request({
      ':method': 'POST',
      ':path': GRPC_METHODS[method] ?? '',
      'content-type': 'application/grpc',
      te: 'trailers',
    })
    if (stream === undefined) return
    let bodyBytes = 0
    let failure: string | null = 'no trailers'
    stream.on('data', (chunk: Buffer) => {
      bodyBytes += chunk.length
    })
    stream.on('trailers', trailers => {
      failure = trailers['grpc-status'] === '0' ? null : `status ${trailers['grpc-status']}`
    })
    stream.on('error', error => {
      failure = error.message
    })
    stream.once('close', () => {
      if (failure === null && bodyBytes < bodyBytesMin) failure = `response of ${bodyBytes} bytes`
      if (failure === null) tally.succeeded(startedAtMs)
      else tally.failed(failure)
      this.#free += 1
      this.wake()
    })
    stream.end(bytes)
  }
}
