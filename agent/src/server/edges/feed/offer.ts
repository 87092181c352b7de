import type { Clock } from '../../../lib/os/clock.ts'
import { DecodeError } from '../../../lib/pure/bytes.ts'
import { messageOf } from '../../../lib/pure/error-message.ts'
import {
  type CloseReason,
  type FeedLinks,
  type Link,
  LinkFailed,
  type TreeHost,
} from '../links/link-api.ts'
import { type Advertisement, type Down, decodeDown, encodeUp } from './messages.ts'

const ANSWER_MS = 5_000

interface Listener {
  onMessage(message: Down, bytes: number): void
  onClose(reason: CloseReason): void
}

/** A link to a possible parent, which has sent its advertisement. */
export class Offer {
  readonly host: TreeHost
  readonly link: Link
  readonly #clock: Clock
  /** The last that the parent has told before `listen`. */
  advert!: Advertisement
  #listener: Listener | null = null
  #closed: CloseReason | null = null

  /** @throws LinkFailed */
  static async dial(host: TreeHost, links: FeedLinks, clock: Clock): Promise<Offer> {
    const link = await links.dial(host).catch(error => {
      throw error instanceof LinkFailed
        ? error
        : new LinkFailed({ code: 'lost', message: messageOf(error) })
    })
    const offer = new Offer(host, link, clock)
    const first = offer.#expect('advert')
    link.listen({
      onMessage: bytes => {
        const message = decodeDown(bytes)
        if (message === null) return
        if (offer.#listener !== null) offer.#listener.onMessage(message, bytes.length)
        else if (message.kind === 'advert') offer.advert = message.advert
      },
      onClose: reason => {
        offer.#closed = reason
        offer.#listener?.onClose(reason)
      },
    })
    await first
    return offer
  }

  private constructor(host: TreeHost, link: Link, clock: Clock) {
    this.host = host
    this.link = link
    this.#clock = clock
  }

  get isClosed(): boolean {
    return this.#closed !== null
  }

  /** Asks to become its child. Call `listen` next. @returns its handovers @throws LinkFailed */
  join(index: number): Promise<readonly Uint8Array[]> {
    const accepted = this.#expect('accepted')
    this.link.send(encodeUp({ kind: 'join', index, insists: this.advert.stance === 'leader' }))
    return accepted
  }

  listen(listener: Listener): void {
    this.#listener = listener
    const reason = this.#closed
    if (reason !== null) queueMicrotask(() => listener.onClose(reason))
  }

  decline(): void {
    this.link.close({ code: 'unused', message: 'the edge has chosen another parent' })
  }

  #expect(kind: 'advert' | 'accepted'): Promise<readonly Uint8Array[]> {
    return new Promise((resolve, reject) => {
      const silent = { code: 'lost', message: `no response within ${ANSWER_MS / 1000} s` }
      const cancel = this.#clock.after(ANSWER_MS, () => this.link.close(silent))
      this.listen({
        onMessage: message => {
          if (message.kind !== kind) throw new DecodeError(`${message.kind} instead of ${kind}`)
          cancel()
          this.#listener = null
          this.advert = message.advert
          resolve(message.kind === 'accepted' ? message.handovers : [])
        },
        onClose: reason => {
          cancel()
          reject(new LinkFailed(reason))
        },
      })
    })
  }
}
