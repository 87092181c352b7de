import type { Socket } from 'node:net'
import { Duplex } from 'node:stream'

/** Bytes that may be under way in one direction of a stream, sent but not yet read by the receiver. */
export const STREAM_WINDOW_BYTES = 256 * 1024
/** Longest piece of data in one frame; other streams wait for no more than this. */
export const DATA_BYTES_MAX = 64 * 1024
const BUFFER_BYTES = 64 * 1024

/** The label of a stream with a request of the agent itself, and not of its nginx. On the wire. */
export const HTTP_STREAM = 'http'

/** The multiplexer, as a stream sees it. */
export interface StreamCarrier {
  /** If false, `onWritable` is called once there is room. */
  canSend(): boolean
  data(id: number, bytes: Buffer): void
  end(id: number): void
  reset(id: number): void
  credit(id: number, bytes: number): void
  /** The stream is closed in both directions. */
  remove(id: number): void
}

/**
 * One of many byte streams that share a connection; it can be used like a socket. Flow control works as in HTTP/2: the
 * sender may send `STREAM_WINDOW_BYTES`, and more when the receiver grants credit for what it has read. A slow reader
 * therefore delays only its own stream.
 */
export class PeerStream extends Duplex {
  readonly id: number
  readonly #carrier: StreamCarrier
  /** bytes that this end may still send */
  #sendCredit = STREAM_WINDOW_BYTES
  /** bytes that the other end may still send */
  #receiveCredit = STREAM_WINDOW_BYTES
  /** the part of the current write that is not sent yet, and its callback */
  #unsent: Buffer | null = null
  #onSent: (() => void) | null = null
  #hasSentEnd = false
  #hasReceivedEnd = false
  #isRetired = false

  constructor(id: number, carrier: StreamCarrier) {
    super({ readableHighWaterMark: BUFFER_BYTES, writableHighWaterMark: BUFFER_BYTES })
    this.id = id
    this.#carrier = carrier
    // Without a listener an error would end the process. Users of a stream watch for 'close'.
    this.on('error', () => {})
  }

  /**
   * Whether its connection is being replaced. What is under way on the stream continues, but no new request should begin.
   * The event 'retire' is emitted when this becomes true.
   */
  get isRetired(): boolean {
    return this.#isRetired
  }

  retire(): void {
    if (this.#isRetired) return
    this.#isRetired = true
    this.emit('retire')
  }

  /** Closes the stream once everything written has been sent, like the method of a socket. */
  destroySoon(): void {
    if (this.writable) this.end()
    if (this.writableFinished) this.destroy()
    else this.once('finish', () => this.destroy())
  }

  onData(bytes: Buffer): void {
    if (this.destroyed || this.#hasReceivedEnd) return
    this.#receiveCredit -= bytes.length
    if (this.#receiveCredit < 0)
      this.destroy(new Error('the peer sent more data than flow control allows'))
    else if (this.push(bytes)) this.#grantCredit()
  }

  onEnd(): void {
    if (this.#hasReceivedEnd) return
    this.#hasReceivedEnd = true
    this.push(null)
  }

  /** The other end has closed both directions. Data received before an end can still be read; writes are discarded. */
  onReset(): void {
    if (!this.#hasReceivedEnd) this.destroy()
    else {
      this.#hasSentEnd = true
      this.#finishWrite()
    }
  }

  onCredit(bytes: number): void {
    this.#sendCredit += bytes
    this.onWritable()
  }

  /** Sends as much of the current write as credit and connection allow. */
  onWritable(): void {
    while (this.#unsent !== null && this.#sendCredit > 0 && this.#carrier.canSend()) {
      const length = Math.min(this.#unsent.length, this.#sendCredit, DATA_BYTES_MAX)
      this.#sendCredit -= length
      this.#carrier.data(this.id, this.#unsent.subarray(0, length))
      if (length === this.#unsent.length) this.#finishWrite()
      else this.#unsent = this.#unsent.subarray(length)
    }
  }

  override _read(): void {
    this.#grantCredit()
  }

  override _write(bytes: Buffer, _: BufferEncoding, onSent: () => void): void {
    if (this.#hasSentEnd) {
      onSent()
      return
    }
    this.#unsent = bytes
    this.#onSent = onSent
    this.onWritable()
  }

  override _final(done: () => void): void {
    if (!this.#hasSentEnd) this.#carrier.end(this.id)
    this.#hasSentEnd = true
    done()
  }

  override _destroy(error: Error | null, done: (error: Error | null) => void): void {
    if (!(this.#hasSentEnd && this.#hasReceivedEnd)) this.#carrier.reset(this.id)
    this.#carrier.remove(this.id)
    this.#unsent = null
    done(error)
  }

  #finishWrite(): void {
    const onSent = this.#onSent
    this.#unsent = null
    this.#onSent = null
    onSent?.()
  }

  /** Lets the other end send more, at the latest when half of the window is used up. */
  #grantCredit(): void {
    const used = STREAM_WINDOW_BYTES - this.#receiveCredit
    if (used < STREAM_WINDOW_BYTES / 2 || this.#hasReceivedEnd) return
    this.#receiveCredit = STREAM_WINDOW_BYTES
    this.#carrier.credit(this.id, used)
  }
}

/** The HTTP server takes a stream without an address for one from nginx, and an encrypted one never for a local user's. */
export function asSocket(stream: Duplex, peer: string): Socket {
  return Object.assign(stream, { remoteAddress: peer, encrypted: true }) as Duplex as Socket
}
