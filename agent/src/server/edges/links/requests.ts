/** Requests with their replies, and notices, on one stream of a connection. */
import type { Duplex } from 'node:stream'
import type { Clock } from '../../../lib/os/clock.ts'
import { ByteReader, type ByteWriter, DecodeError } from '../../../lib/pure/bytes.ts'
import { parsedOrNull } from '../../../lib/pure/parsed-or-null.ts'
import { NOTICE_BYTES_MAX } from '../../../platform/gather/tree.ts'
import { MessageStream } from './message-stream.ts'

/**
 * The first byte of a message. On the wire: never change a number. Unknown ones are skipped.
 *
 *     request   id u32 | time limit in ms u32 | kind | JSON
 *     reply     id u32 | JSON
 *     notice    channel | bytes
 */
const TYPE = { request: 1, reply: 2, notice: 3 } as const
const HEAD_BYTES_MAX = 256
/** Room for those fields, and for what a question or a response is wrapped in. */
export const OVERHEAD_BYTES = 1024
/** Requests of the other end that are served at a time. The others get null. */
const SERVED_MAX = 64
export const REQUEST_MS_MAX = 30_000
/** While more than this is unsent, requests fail and notices are dropped. */
const BACKLOG_BYTES_MAX = 2 * NOTICE_BYTES_MAX

export interface Request {
  readonly kind: string
  readonly body: unknown
  /** The sender waits this long for the reply. */
  readonly withinMs: number
}

export interface RequestListener {
  /** @returns the reply. If it throws, the reply is null */
  onRequest(request: Request): Promise<unknown> | null
  onNotice(channel: string, notice: Uint8Array): void
  onMalformed(error: DecodeError): void
  /** A reply was replaced by null, because the other end would not accept it. */
  onTooLong(bytes: number): void
}

export class Requests {
  /** Longest message that the other end accepts. */
  sendBytesMax = NOTICE_BYTES_MAX + OVERHEAD_BYTES
  readonly #messages: MessageStream
  readonly #clock: Clock
  readonly #listener: RequestListener
  readonly #pending = new Map<number, (reply: unknown) => void>()
  #lastId = 0
  #served = 0

  constructor(
    stream: Duplex,
    { clock, bytesMax }: { readonly clock: Clock; readonly bytesMax: number },
    listener: RequestListener,
  ) {
    this.#clock = clock
    this.#listener = listener
    this.#messages = new MessageStream(stream, bytesMax)
    this.#messages.listen({
      onMessage: message => this.#onMessage(new ByteReader(message)),
      onMalformed: error => listener.onMalformed(error),
    })
    stream.once('close', () => {
      for (const settle of [...this.#pending.values()]) settle(null)
    })
  }

  /** Requests of both ends that have no reply yet. */
  get size(): number {
    return this.#pending.size + this.#served
  }

  /** @returns null if no reply has come in time. Never rejects */
  send({ kind, body, withinMs }: Request): Promise<unknown> {
    const json = jsonOf(body)
    if (withinMs < 1 || !this.#hasRoomFor(json)) return Promise.resolve(null)
    const id = (this.#lastId + 1) >>> 0
    this.#lastId = id
    return new Promise(resolve => {
      const settle = (reply: unknown): void => {
        cancelTimeout()
        this.#pending.delete(id)
        resolve(reply)
      }
      const cancelTimeout = this.#clock.after(withinMs, () => settle(null))
      this.#pending.set(id, settle)
      this.#write(json, head => head.u8(TYPE.request).u32(id).u32(Math.floor(withinMs)).ascii(kind))
    })
  }

  notify(channel: string, notice: Uint8Array): void {
    if (notice.length > NOTICE_BYTES_MAX || !this.#hasRoomFor(notice)) return
    this.#write(notice, head => head.u8(TYPE.notice).ascii(channel))
  }

  #hasRoomFor({ length }: Uint8Array): boolean {
    const { writable, writableLength } = this.#messages.stream
    return (
      writable &&
      writableLength <= BACKLOG_BYTES_MAX &&
      length + HEAD_BYTES_MAX <= this.sendBytesMax
    )
  }

  #write(rest: Uint8Array, head: (writer: ByteWriter) => ByteWriter): void {
    this.#messages.send(writer => head(writer).raw(rest), rest.length + 64)
  }

  #onMessage(reader: ByteReader): void {
    const type = reader.u8()
    // A reply that nobody waits for is not parsed.
    if (type === TYPE.reply) this.#pending.get(reader.u32())?.(jsonIn(reader))
    else if (type === TYPE.notice) {
      this.#listener.onNotice(reader.ascii(), reader.raw(reader.remaining))
    } else if (type === TYPE.request) {
      if (reader.remaining > NOTICE_BYTES_MAX + OVERHEAD_BYTES) {
        throw new DecodeError(`a request of ${reader.remaining} bytes`)
      }
      const id = reader.u32()
      const ms = reader.u32()
      const kind = reader.ascii()
      if (this.#served >= SERVED_MAX) this.#reply(id, null)
      else this.#serve(id, { kind, body: jsonIn(reader), withinMs: Math.min(ms, REQUEST_MS_MAX) })
    }
  }

  #serve(id: number, request: Request): void {
    this.#served++
    const answer = async () => this.#reply(id, await this.#listener.onRequest(request))
    void answer()
      .catch(() => this.#reply(id, null))
      .finally(() => this.#served--)
  }

  #reply(id: number, reply: unknown): void {
    if (this.#messages.stream.writableLength > BACKLOG_BYTES_MAX + 2 * this.sendBytesMax) return
    const json = jsonOf(reply)
    const fits = json.length + HEAD_BYTES_MAX <= this.sendBytesMax
    if (!fits) this.#listener.onTooLong(json.length)
    this.#write(fits ? json : jsonOf(null), head => head.u8(TYPE.reply).u32(id))
  }
}

/** The result of `work`; null if it fails or takes longer than `ms`. */
export function within<Result>(
  clock: Clock,
  ms: number,
  work: Promise<Result>,
): Promise<Result | null> {
  return new Promise(resolve => {
    const cancel = clock.after(Math.max(ms, 0), () => resolve(null))
    void work.then(resolve, () => resolve(null)).finally(cancel)
  })
}

function jsonOf(value: unknown): Buffer {
  return Buffer.from(JSON.stringify(value ?? null))
}

/** The rest of the message; null if it is no JSON. */
function jsonIn(reader: ByteReader): unknown {
  const { buffer, byteOffset, length } = reader.raw(reader.remaining)
  return parsedOrNull(() => JSON.parse(Buffer.from(buffer, byteOffset, length).toString()))
}
