import type { Duplex } from 'node:stream'
import type { Cancel, Clock } from '../../lib/os/clock.ts'
import { DecodeError } from '../../lib/pure/bytes.ts'
import { DATA_BYTES_MAX, PeerStream, type StreamCarrier } from './stream.ts'

/** Kinds of frames. On the wire: never change a number. Only `data`, `ping` and `open` are followed by bytes. */
export const FRAME_TYPE = {
  data: 1,
  /** the sender has finished its direction of the stream */
  end: 2,
  /** the stream is closed in both directions; unread data may be lost */
  reset: 3,
  /** the receiver may send `count` more bytes on the stream */
  credit: 4,
  /** shows that the sender is alive. Its text, if it has any, is a signal */
  ping: 5,
  /** asks the side that dialled to replace this connection by a new one; with an id, retires only that stream */
  renew: 6,
  /** opens a stream, with increasing ids. Its text, if it has any, is the stream's label */
  open: 7,
} as const

/** A header, big-endian: type u8, count u24, id of the stream u32. */
export const STREAM_HEADER_BYTES = 8
const COUNT_MAX = 0xff_ff_ff
/** Longest label or signal, in UTF-8. */
const TEXT_BYTES_MAX = 2048

/** @param count number of data bytes that follow, or bytes of credit */
export function streamFrame(type: number, id: number, count: number): Buffer {
  const header = Buffer.allocUnsafe(STREAM_HEADER_BYTES)
  header.writeUInt32BE(type * (COUNT_MAX + 1) + count, 0)
  header.writeUInt32BE(id, 4)
  return header
}

/** Receives the frames of a connection in order. */
export interface StreamFrameHandler {
  /** Called one or more times for a `data` frame, with the bytes as they arrive. */
  onData(id: number, bytes: Buffer): void
  /** Called for every other frame. */
  onFrame(type: number, id: number, count: number, text: string): void
}

/** Parses the frames of a connection. Buffers no data, only the start of an incomplete header or text. */
export class StreamFrameReader {
  readonly #header = Buffer.alloc(STREAM_HEADER_BYTES)
  #headerLength = 0
  /** stream of the current `data` frame */
  #id = 0
  /** bytes of that frame that have not arrived yet */
  #missing = 0
  /** not null: the current frame has a text in place of data */
  #text: { readonly type: number; readonly bytes: Buffer } | null = null

  /** @throws DecodeError if a frame is malformed */
  read(chunk: Buffer, handler: StreamFrameHandler): void {
    let at = 0
    while (at < chunk.length) {
      if (this.#missing > 0) {
        const end = Math.min(at + this.#missing, chunk.length)
        this.#missing -= end - at
        if (this.#text === null) handler.onData(this.#id, chunk.subarray(at, end))
        else this.#onText(this.#text, chunk.subarray(at, end), handler)
        at = end
      } else {
        const copied = chunk.copy(this.#header, this.#headerLength, at)
        at += copied
        this.#headerLength += copied
        if (this.#headerLength === STREAM_HEADER_BYTES) this.#onHeader(handler)
      }
    }
  }

  #onText(text: { type: number; bytes: Buffer }, part: Buffer, handler: StreamFrameHandler): void {
    const { type, bytes } = text
    part.copy(bytes, bytes.length - this.#missing - part.length)
    if (this.#missing > 0) return
    this.#text = null
    handler.onFrame(type, this.#id, bytes.length, bytes.toString())
  }

  #onHeader(handler: StreamFrameHandler): void {
    this.#headerLength = 0
    const type = this.#header.readUInt8(0)
    const count = this.#header.readUIntBE(1, 3)
    const id = this.#header.readUInt32BE(4)
    if (type < FRAME_TYPE.data || type > FRAME_TYPE.open) {
      throw new DecodeError(`a stream frame of unknown type ${type}`)
    }
    const hasText = count > 0 && (type === FRAME_TYPE.ping || type === FRAME_TYPE.open)
    const bytesMax = hasText ? TEXT_BYTES_MAX : DATA_BYTES_MAX
    if (type !== FRAME_TYPE.data && !hasText) handler.onFrame(type, id, count, '')
    else if (count > bytesMax) {
      throw new DecodeError(`a stream frame of ${count} bytes; ${bytesMax} are allowed`)
    } else {
      this.#text = hasText ? { type, bytes: Buffer.alloc(count) } : null
      this.#id = id
      this.#missing = count
    }
  }
}

/** While more than this many bytes of all streams are unsent, none of them may send. */
const QUEUE_BYTES_MAX = 1024 * 1024
/**
 * The connection is closed if this many bytes are unsent. Control frames are not subject to the limit above, so a peer that
 * sends frames and reads no responses could otherwise use up memory.
 */
const UNSENT_BYTES_MAX = 4 * QUEUE_BYTES_MAX
/** Open streams of one connection, so that a peer cannot use up memory. Each connection from nginx to a forwarder has one. */
export const STREAMS_MAX = 12_288
const PING_MS = 1_000
/** Pings are counted and not timed, so that a stall of this process closes no connection. */
const SILENT_PINGS_MAX = 5
const STREAM_ID_MAX = 0xff_ff_ff_ff

export interface StreamMultiplexerOptions {
  readonly clock: Clock
  /** Called when the other end opens a stream. Null: it must not, because this end dialled. */
  readonly onStream: ((stream: PeerStream, label: string) => void) | null
  /** The other end asks for a new connection in place of this one. */
  readonly onRenew?: () => void
  /** Only if both ends open streams. The end that dialled then uses odd ids, and the other even ids. */
  readonly side?: 'dialled' | 'accepted'
  readonly onSignal?: (text: string) => void
  /** Default: `STREAMS_MAX`. */
  readonly streamsMax?: number
  /** Seconds between pings, which any other frame replaces. Default: a ping every second, whatever else is sent. */
  readonly quietSeconds?: number
}

/**
 * Carries many streams on one connection, so that a request between agents needs no handshake of its own. What all streams
 * send in one event-loop tick is written together.
 */
export class StreamMultiplexer {
  readonly socket: Duplex
  readonly #options: StreamMultiplexerOptions
  readonly #streams = new Map<number, PeerStream>()
  readonly #carrier: StreamCarrier
  /** frames of this event-loop tick */
  #queue: Buffer[] = []
  /** bytes in `#queue` and in the socket's own buffer */
  #unsentBytes = 0
  /** a stream waits for `onWritable` */
  #isBlocked = false
  #lastId: number
  /** of the streams that the other end has opened */
  #lastAcceptedId = 0
  /** ticks since a frame was sent */
  #quietTicks = 0
  /** data has arrived since the last tick */
  #heard = true
  #silentPings = 0

  constructor(socket: Duplex, options: StreamMultiplexerOptions) {
    this.socket = socket
    this.#options = options
    this.#lastId = options.side === 'dialled' ? -1 : 0
    this.#carrier = {
      canSend: () => this.#canSend(),
      data: (id, bytes) => this.#send(streamFrame(FRAME_TYPE.data, id, bytes.length), bytes),
      end: id => this.#send(streamFrame(FRAME_TYPE.end, id, 0)),
      reset: id => this.#send(streamFrame(FRAME_TYPE.reset, id, 0)),
      credit: (id, bytes) => this.#send(streamFrame(FRAME_TYPE.credit, id, bytes)),
      remove: id => this.#streams.delete(id),
    }
    this.#listen(options.clock.every(PING_MS, () => this.#tick()))
  }

  /** Number of open streams. */
  get size(): number {
    return this.#streams.size
  }

  /** Opens a stream. Null if there are too many. */
  open(label = ''): PeerStream | null {
    const id = this.#lastId + (this.#options.side === undefined ? 1 : 2)
    if (this.#isFull() || id > STREAM_ID_MAX) return null
    this.#lastId = id
    this.#sendText(FRAME_TYPE.open, id, label)
    return this.#add(id)
  }

  /** Sends a short text, which no stream's flow control delays. */
  signal(text: string): void {
    this.#sendText(FRAME_TYPE.ping, 0, text)
  }

  /** Retires one stream at the other end. */
  retireThere({ id }: PeerStream): void {
    this.#send(streamFrame(FRAME_TYPE.renew, id, 0))
  }

  /** Asks the other end to replace this connection, and retires its streams at both ends. */
  renew(): void {
    this.#send(streamFrame(FRAME_TYPE.renew, 0, 0))
    this.retire()
  }

  /** Retires all streams: see `PeerStream.isRetired`. */
  retire(): void {
    for (const stream of [...this.#streams.values()]) stream.retire()
  }

  #listen(cancelTicks: Cancel): void {
    const { socket } = this
    const reader = new StreamFrameReader()
    const handler: StreamFrameHandler = {
      onData: (id, bytes) => this.#onData(id, bytes),
      onFrame: (type, id, count, text) => this.#onFrame(type, id, count, text),
    }
    socket.on('data', chunk => {
      this.#heard = true
      try {
        reader.read(chunk, handler)
      } catch (error) {
        if (!(error instanceof DecodeError)) throw error
        socket.destroy()
      }
    })
    socket.on('error', () => {})
    socket.on('end', () => socket.destroy())
    socket.on('close', () => {
      cancelTicks()
      for (const stream of [...this.#streams.values()]) stream.destroy()
    })
  }

  #onData(id: number, bytes: Buffer): void {
    // Data for a stream that this end has closed meanwhile is dropped.
    this.#streams.get(id)?.onData(bytes)
  }

  #isFull(): boolean {
    return this.#streams.size >= (this.#options.streamsMax ?? STREAMS_MAX)
  }

  #onOpen(id: number, label: string): void {
    const { onStream, side } = this.#options
    const isOwn = side === (id % 2 === 1 ? 'dialled' : 'accepted')
    if (onStream === null || isOwn || id <= this.#lastAcceptedId) return
    this.#lastAcceptedId = id
    if (this.#isFull()) this.#send(streamFrame(FRAME_TYPE.reset, id, 0))
    else onStream(this.#add(id), label)
  }

  #onFrame(type: number, id: number, count: number, text: string): void {
    const stream = this.#streams.get(id)
    if (type === FRAME_TYPE.open) this.#onOpen(id, text)
    else if (text !== '') this.#options.onSignal?.(text)
    else if (type === FRAME_TYPE.renew && id === 0) this.#options.onRenew?.()
    else if (type === FRAME_TYPE.renew) stream?.retire()
    else if (type === FRAME_TYPE.end) stream?.onEnd()
    else if (type === FRAME_TYPE.reset) stream?.onReset()
    else if (type === FRAME_TYPE.credit) stream?.onCredit(count)
  }

  #add(id: number): PeerStream {
    const stream = new PeerStream(id, this.#carrier)
    this.#streams.set(id, stream)
    return stream
  }

  #sendText(type: number, id: number, text: string): void {
    const bytes = Buffer.from(text).subarray(0, TEXT_BYTES_MAX)
    this.#send(streamFrame(type, id, bytes.length), bytes)
  }

  #send(...parts: readonly Buffer[]): void {
    if (this.socket.destroyed) return
    if (this.#queue.length === 0) this.#options.clock.immediate(() => this.#flush())
    for (const part of parts) {
      this.#queue.push(part)
      this.#unsentBytes += part.length
    }
    if (this.#unsentBytes > UNSENT_BYTES_MAX) this.socket.destroy()
  }

  #flush(): void {
    const bytes = Buffer.concat(this.#queue)
    this.#queue = []
    this.#quietTicks = 0
    if (this.socket.writable) this.socket.write(bytes, () => this.#onSent(bytes.length))
  }

  #canSend(): boolean {
    if (this.#unsentBytes < QUEUE_BYTES_MAX) return true
    this.#isBlocked = true
    return false
  }

  #onSent(bytes: number): void {
    this.#unsentBytes -= bytes
    if (!this.#isBlocked) return
    this.#isBlocked = false
    for (const stream of [...this.#streams.values()]) stream.onWritable()
  }

  /** Sends a ping, and closes the connection if nothing has arrived for several ticks. Both ends do so. */
  #tick(): void {
    this.#silentPings = this.#heard ? 0 : this.#silentPings + 1
    this.#heard = false
    if (this.#silentPings > SILENT_PINGS_MAX) this.socket.destroy()
    else if (++this.#quietTicks >= (this.#options.quietSeconds ?? 0)) {
      this.#send(streamFrame(FRAME_TYPE.ping, 0, 0))
    }
  }
}
