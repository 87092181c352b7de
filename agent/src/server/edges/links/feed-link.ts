import type { Duplex } from 'node:stream'
import type { Clock } from '../../../lib/os/clock.ts'
import type { Connection } from './connection.ts'
import type { CloseReason, Link, LinkHandler } from './link-api.ts'
import { MessageStream } from './message-stream.ts'

/** The label of its stream. On the wire. */
export const FEED_STREAM = 'feed'

/** The part of a connection between child and parent that belongs to `edges/feed/`. */
export class FeedLink implements Link {
  readonly connection: Connection
  readonly #messages: MessageStream
  readonly #clock: Clock
  #handler: LinkHandler | null = null
  /** what had arrived when the other end closed, if nobody listened yet */
  #unread: Buffer | null = null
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
      stream.destroy()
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

  close(reason: CloseReason): void {
    this.#isClosedHere = true
    this.connection.close(reason)
  }
}
