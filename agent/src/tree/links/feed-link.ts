import type { Duplex } from 'node:stream'
import type { Clock } from '../../os/clock.ts'
import type { Connection } from './connection.ts'
import type { CloseReason, Link, LinkHandler } from './link-api.ts'
import { MessageStream } from './message-stream.ts'

/** Labels of streams. On the wire. */
export const FEED_STREAM = 'feed'
export const BULK_STREAM = 'bulk'

/** The part of a connection between child and parent that belongs to `tree/feed/`. */
export class FeedLink implements Link {
  readonly connection: Connection
  readonly #messages: MessageStream
  readonly #clock: Clock
  #handler: LinkHandler | null = null
  /** what had arrived when the other end closed, if nobody listened yet */
  #unread: Buffer | null = null
  /** streams that the parent has opened before anybody listened */
  readonly #early: Duplex[] = []
  readonly #bulk = new Set<Duplex>()
  #isClosedHere = false

  constructor(
    connection: Connection,
    stream: Duplex,
    { clock, bytesMax }: { readonly clock: Clock; readonly bytesMax: number },
  ) {
    this.connection = connection
    this.#clock = clock
    this.#messages = new MessageStream(stream, bytesMax)
    // Later, so that the reason of a connection that is closing comes first.
    stream.once('close', () =>
      clock.immediate(() => connection.close({ code: 'lost', message: 'the feed was closed' })),
    )
    connection.onClose(() => {
      // With a listener, `read` delivers the bytes too.
      const rest: Buffer | null = this.#isClosedHere ? null : stream.pause().read()
      if (this.#handler === null) this.#unread = rest
      for (const each of [stream, ...this.#bulk]) each.destroy()
    })
  }

  get peer(): string {
    return this.connection.peer
  }

  get roundTripMs(): number {
    return this.connection.roundTripMs
  }

  listen(handler: LinkHandler): void {
    this.#handler = handler
    this.#messages.stream.on('drain', () => handler.onDrain?.())
    this.#messages.listen(
      {
        onMessage: message => this.#isClosedHere || handler.onMessage(message),
        onMalformed: ({ message }) => this.close({ code: 'malformed', message }),
      },
      this.#unread,
    )
    for (const stream of this.#early.splice(0)) this.#handOver(stream, handler)
    this.connection.onClose(reason => this.#clock.immediate(() => handler.onClose(reason)))
  }

  send(message: Uint8Array): boolean {
    return this.#messages.send(body => body.raw(message), message.length)
  }

  pause(): void {
    this.#messages.stream.pause()
  }

  resume(): void {
    this.#messages.stream.resume()
  }

  openStream(): Duplex | null {
    const stream = this.connection.open(BULK_STREAM)
    if (stream !== null) this.#track(stream)
    return stream
  }

  /** The parent has opened a stream. */
  onBulk(stream: Duplex): void {
    this.#track(stream)
    if (this.#handler === null) this.#early.push(stream)
    else this.#handOver(stream, this.#handler)
  }

  close(reason: CloseReason): void {
    this.#isClosedHere = true
    this.connection.close(reason)
  }

  #track(stream: Duplex): void {
    this.#bulk.add(stream)
    stream.once('close', () => this.#bulk.delete(stream))
  }

  #handOver(stream: Duplex, handler: LinkHandler): void {
    if (handler.onStream === undefined) stream.destroy()
    else handler.onStream(stream)
  }
}
