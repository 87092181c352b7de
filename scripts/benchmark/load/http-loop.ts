/** Closed loops of HTTP/1.1 requests, one at a time or pipelined, with as little CPU as Node allows. */

import type { Socket } from 'node:net'
import { connect } from 'node:net'
import type { Endpoint } from './job.ts'
import type { Requests } from './requests.ts'
import { NO_KEY, type Tally } from './tally.ts'

const READ_BUFFER_BYTES = 64 * 1024
const RECONNECT_MS = 20
const CONTENT_LENGTH = /\r\ncontent-length: *(\d+)/i
const CLOSING = /\r\nconnection: *close/i
const CHUNKED = /\r\ntransfer-encoding: *chunked/i
const LAST_CHUNK = '0\r\n\r\n'

export interface HttpLoopOptions {
  readonly endpoint: Endpoint
  readonly requests: Requests
  readonly tally: Tally
  readonly localAddress?: string | undefined
}

interface Answer {
  readonly status: number
  readonly bodyBytes: number
  readonly closing: boolean
}

/**
 * One connection with one request in flight. The next request follows as soon as the response is
 * complete.
 */
export class HttpLoop {
  readonly #options: HttpLoopOptions
  /** receives every read of this connection; an incomplete response is copied to `#partial` */
  readonly #buffer = Buffer.allocUnsafe(READ_BUFFER_BYTES)
  #partial: string | null = null
  #socket: Socket | null = null
  #startedAtMs = 0
  #bodyBytesMin = 0
  #asking = false
  #closed = false

  constructor(options: HttpLoopOptions) {
    this.#options = options
  }

  start(): void {
    if (this.#closed) return
    const { endpoint, localAddress } = this.#options
    const onread = {
      buffer: this.#buffer,
      callback: (bytes: number) => this.#onBytes(bytes),
    }
    const socket = connect({ ...endpoint, localAddress, noDelay: true, onread })
    this.#socket = socket
    this.#partial = null
    socket.once('connect', () => this.#ask())
    socket.once('error', error => this.#fail(error.message))
    socket.once('close', () => this.#onClose(socket))
  }

  close(): void {
    this.#closed = true
    this.#socket?.destroy()
  }

  /** Called when a request is due: see `Tally.park`. */
  wake(): void {
    if (!this.#asking && this.#socket?.readyState === 'open') this.#ask()
  }

  #ask(): void {
    const { tally, requests } = this.#options
    const key = tally.next()
    if (key === NO_KEY) {
      tally.park(this)
      return
    }
    const { bytes, bodyBytesMin } = requests.at(key)
    this.#asking = true
    this.#bodyBytesMin = bodyBytesMin
    this.#startedAtMs = tally.startedAtMs
    this.#socket?.write(bytes)
  }

  #onBytes(bytes: number): boolean {
    let text = this.#buffer.toString('latin1', 0, bytes)
    if (this.#partial !== null) text = this.#partial + text
    const answer = parseAnswer(text)
    this.#partial = answer === null ? text : null
    if (answer !== null) this.#onAnswer(answer)
    return true
  }

  #onAnswer(answer: Answer): void {
    if (!this.#asking) return
    this.#asking = false
    const { tally } = this.#options
    if (answer.status !== 200 && answer.status !== 201) tally.failed(`status ${answer.status}`)
    else if (answer.bodyBytes < this.#bodyBytesMin)
      tally.failed(`body of ${answer.bodyBytes} bytes`)
    else tally.succeeded(this.#startedAtMs)
    if (answer.closing) this.#socket?.destroy()
    else this.#ask()
  }

  #fail(reason: string): void {
    if (this.#asking) this.#options.tally.failed(reason)
    else this.#options.tally.complain(reason)
    this.#asking = false
  }

  #onClose(socket: Socket): void {
    if (socket !== this.#socket || this.#closed) return
    if (this.#asking) this.#fail('connection closed')
    setTimeout(() => this.start(), RECONNECT_MS)
  }
}

/** @returns null while the response is incomplete */
export function parseAnswer(text: string): Answer | null {
  const headEnd = text.indexOf('\r\n\r\n')
  if (headEnd < 0) return null
  const head = text.slice(0, headEnd)
  const status = Number(head.slice(9, 12))
  const arrived = text.length - headEnd - 4
  const length = CONTENT_LENGTH.exec(head)?.[1]
  const closing = CLOSING.test(head)
  if (length !== undefined) {
    const bodyBytes = Number(length)
    return arrived < bodyBytes ? null : { status, bodyBytes, closing }
  }
  if (CHUNKED.test(head) && !text.endsWith(LAST_CHUNK)) return null
  return { status, bodyBytes: arrived, closing }
}

/** Callbacks of a load loop for its connection. */
export interface ConnectionUser {
  onConnect(): void
  /** no more responses will come */
  onFailure(reason: string): void
}

/**
 * A load loop's connection. It is never reopened: if the server closes it, the run reports the
 * error.
 */
export class OneConnection {
  readonly #socket: Socket
  #closed = false

  constructor(socket: Socket, user: ConnectionUser) {
    this.#socket = socket
    socket.once('connect', () => user.onConnect())
    socket.once('error', error => user.onFailure(error.message))
    socket.once('close', () => {
      if (!this.#closed) user.onFailure('connection closed')
    })
  }

  write(parts: readonly Buffer[]): void {
    if (parts.length === 0) return
    this.#socket.write(parts.length === 1 ? (parts[0] as Buffer) : Buffer.concat(parts))
  }

  close(): void {
    this.#closed = true
    this.#socket.destroy()
  }
}

const HEAD_END = '\r\n\r\n'
const STATUS_AT = 'HTTP/1.1 '.length
/** Spelled as agents and nginx send it. A response without this header is an error here. */
const LENGTH = '\r\nContent-Length: '

export interface PipelineLoopOptions extends HttpLoopOptions {
  readonly inFlight: number
}

interface Asked {
  readonly startedAtMs: number
  readonly bodyBytesMin: number
}

/** Position after a complete response, with its status and length. */
interface Found {
  readonly end: number
  readonly status: number
  readonly bodyBytes: number
}

/**
 * One connection with a fixed number of requests in flight. Responses arrive in the order of the
 * requests. All requests that follow from one read are sent in one write.
 */
export class PipelineLoop {
  readonly #options: PipelineLoopOptions
  readonly #buffer = Buffer.allocUnsafe(READ_BUFFER_BYTES)
  /** requests without a response yet, oldest first */
  #asked: Asked[] = []
  #partial = ''
  #connection: OneConnection | null = null
  /** number of requests to start with the next write */
  #due = 0

  constructor(options: PipelineLoopOptions) {
    this.#options = options
  }

  start(): void {
    const { endpoint, inFlight } = this.#options
    const onread = { buffer: this.#buffer, callback: (bytes: number) => this.#onBytes(bytes) }
    this.#connection = new OneConnection(connect({ ...endpoint, noDelay: true, onread }), {
      onConnect: () => {
        this.#due = inFlight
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
    const { tally } = this.#options
    if (this.#asked.length === 0) tally.complain(reason)
    for (const _ of this.#asked) tally.failed(reason)
    this.#asked = []
    this.#due = 0
  }

  #onBytes(bytes: number): boolean {
    const text = this.#partial + this.#buffer.toString('latin1', 0, bytes)
    let at = 0
    let answered = 0
    for (;;) {
      const found = nextAnswer(text, at)
      if (found === null) break
      at = found.end
      this.#onAnswer(this.#asked[answered], found)
      answered += 1
    }
    this.#partial = text.slice(at)
    this.#asked = this.#asked.slice(answered)
    this.#due += answered
    this.#flush()
    return true
  }

  #onAnswer(asked: Asked | undefined, { status, bodyBytes }: Found): void {
    const { tally } = this.#options
    if (asked === undefined) tally.complain('a response without a request')
    else if (status !== 200) tally.failed(`status ${status}`)
    else if (bodyBytes < asked.bodyBytesMin) tally.failed(`body of ${bodyBytes} bytes`)
    else tally.succeeded(asked.startedAtMs)
  }

  #flush(): void {
    const { tally, requests } = this.#options
    const parts: Buffer[] = []
    for (; this.#due > 0; this.#due -= 1) {
      const key = tally.next()
      if (key === NO_KEY) {
        tally.park(this)
        break
      }
      const { bytes, bodyBytesMin } = requests.at(key)
      this.#asked.push({ startedAtMs: tally.startedAtMs, bodyBytesMin })
      parts.push(bytes)
    }
    this.#connection?.write(parts)
  }
}

/**
 * Finds the complete response that starts at `at`.
 * @returns null while it is incomplete
 * @throws RangeError if it has no Content-Length
 */
export function nextAnswer(text: string, at: number): Found | null {
  const headEnd = text.indexOf(HEAD_END, at)
  if (headEnd < 0) return null
  const length = text.indexOf(LENGTH, at)
  if (length < 0 || length > headEnd) throw new RangeError('a response without Content-Length')
  const bodyBytes = wholeAt(text, length + LENGTH.length)
  const end = headEnd + HEAD_END.length + bodyBytes
  return end > text.length ? null : { end, status: wholeAt(text, at + STATUS_AT), bodyBytes }
}

/** Parses the decimal number that starts at `from`. */
function wholeAt(text: string, from: number): number {
  let value = 0
  for (let at = from; ; at += 1) {
    const digit = text.charCodeAt(at) - 48
    if (!(digit >= 0 && digit <= 9)) return value
    value = value * 10 + digit
  }
}
