/** Links as `edges/links/link-api.ts` describes them, with delay, a window, dead hosts and parents that tamper. */

import { DecodeError } from '../../../../src/lib/pure/bytes.ts'
import {
  type CloseReason,
  type FeedLinks,
  type Link,
  LinkFailed,
  type LinkHandler,
  type TreeHost,
} from '../../../../src/server/edges/links/link-api.ts'
import type { ProcessClock, Time } from './time.ts'

const WINDOW_BYTES = 256 * 1024
const SILENCE_MS = 6_000
const LOST = { code: 'lost', message: 'the connection was lost' }

/** Stands between a parent and one of its links. */
export type Tamper = (message: Uint8Array, send: (message: Uint8Array) => void) => void

/** The links of one process. */
export class Port implements FeedLinks {
  readonly host: TreeHost
  readonly clock: ProcessClock
  readonly ends = new Set<End>()
  parent: End | null = null
  /** Makes the `Tamper` of each new child. */
  tamper: (() => Tamper) | null = null
  bytesSent = 0
  accept: (link: Link) => void = link => link.close(LOST)
  readonly #network: Network

  constructor(network: Network, host: TreeHost, clock: ProcessClock) {
    this.#network = network
    this.host = host
    this.clock = clock
  }

  dial(parent: TreeHost): Promise<Link> {
    return this.#network.dial(this, parent)
  }

  useAsParent(link: Link): void {
    this.parent = link as End
    this.#network.onParent(this)
  }

  onChild(listener: (link: Link) => void): void {
    this.accept = listener
  }
}

export class End implements Link {
  other!: End
  isOpen = true
  tamper: Tamper | null = null
  readonly port: Port
  readonly roundTripMs: number
  readonly #time: Time
  #handler: LinkHandler | null = null
  #inbox: Uint8Array[] = []
  #reason: CloseReason | null = null
  #isPaused = false
  #isSevered = false
  #unread = 0
  #isFull = false

  constructor(port: Port, time: Time, roundTripMs: number) {
    this.port = port
    this.#time = time
    this.roundTripMs = roundTripMs
    port.ends.add(this)
  }

  get peer(): string {
    return this.other.port.host.name
  }

  listen(handler: LinkHandler): void {
    this.#handler = handler
    const reason = this.#reason
    this.#read()
    if (reason !== null) this.port.clock.immediate(() => handler.onClose(reason))
  }

  send(message: Uint8Array): boolean {
    if (!this.isOpen) return false
    if (this.tamper === null) this.#transmit(message)
    else this.tamper(message, changed => this.#transmit(changed))
    this.#isFull ||= this.#unread > WINDOW_BYTES
    return !this.#isFull
  }

  pause(): void {
    this.#isPaused = true
  }

  resume(): void {
    this.#isPaused = false
    this.port.clock.immediate(() => this.#read())
  }

  close(reason: CloseReason): void {
    if (!this.isOpen) return
    this.#end(reason)
    this.#atOtherEnd(() => this.other.#end(reason))
  }

  /** Nothing arrives any more, and both ends notice that late. */
  sever(): void {
    for (const end of [this, this.other]) {
      end.#isSevered = true
      end.port.clock.after(SILENCE_MS, () => end.#end(LOST))
    }
  }

  #transmit(message: Uint8Array): void {
    this.#unread += message.length
    this.port.bytesSent += message.length
    this.#atOtherEnd(() => {
      this.other.#inbox.push(message)
      this.other.#read()
    })
  }

  #read(): void {
    while (this.isOpen && this.#handler !== null && !this.#isPaused) {
      const message = this.#inbox.shift()
      if (message === undefined) return
      this.#onRead(message.length)
      try {
        this.#handler.onMessage(message)
      } catch (error) {
        if (!(error instanceof DecodeError)) throw error
        this.close({ code: 'malformed', message: error.message })
      }
    }
  }

  #onRead(bytes: number): void {
    const sender = this.other
    sender.#unread -= bytes
    if (!sender.#isFull || sender.#unread > 0) return
    this.#atOtherEnd(() => {
      if (!sender.#isFull || !sender.isOpen) return
      sender.#isFull = false
      sender.#handler?.onDrain?.()
    })
  }

  #atOtherEnd(happen: () => void): void {
    this.#time.after(this.roundTripMs / 2, () => {
      if (!this.#isSevered) this.other.port.clock.deliver(happen)
    })
  }

  #end(reason: CloseReason): void {
    if (!this.isOpen) return
    this.isOpen = false
    this.#reason = reason
    this.port.ends.delete(this)
    const handler = this.#handler
    if (handler !== null) this.port.clock.immediate(() => handler.onClose(reason))
  }
}

export class Network {
  /** Connections that were opened. */
  handshakes = 0
  roundTripMs: (child: string, parent: string) => number = () => 100
  isBlocked: (child: string, parent: string) => boolean = () => false
  onParent: (child: Port) => void = () => {}
  /** Hosts whose packets vanish. */
  readonly dark = new Set<string>()
  readonly #time: Time
  readonly #ports = new Map<string, Port>()

  constructor(time: Time) {
    this.#time = time
  }

  open(host: TreeHost, clock: ProcessClock): Port {
    const port = new Port(this, host, clock)
    this.#ports.set(host.name, port)
    return port
  }

  /** The process ends, and its kernel closes its connections. */
  kill(name: string): void {
    const port = this.#ports.get(name)
    if (port === undefined) return
    this.#ports.delete(name)
    port.clock.isRunning = false
    for (const end of port.ends) end.close(LOST)
  }

  /** Does to the edge's links what a second host with its key would, by connecting to the same parents. */
  displace(name: string): void {
    for (const end of [...this.#ports.values()].flatMap(({ ends }) => [...ends])) {
      if (end.peer === name && accepted.has(end))
        end.close({ code: 'replaced', message: 'the edge has connected again' })
    }
  }

  darken(name: string): void {
    this.dark.add(name)
    for (const end of this.#ports.get(name)?.ends ?? []) end.sever()
  }

  async dial(child: Port, parent: TreeHost): Promise<Link> {
    const names = [child.host.name, parent.name] as const
    const roundTripMs = this.roundTripMs(...names)
    const wait = (ms: number) => new Promise<void>(resume => child.clock.after(ms, resume))
    await wait(roundTripMs * 3)
    if (names.some(name => this.dark.has(name)) || this.isBlocked(...names)) {
      await wait(10_000)
      throw new LinkFailed({ code: 'lost', message: 'no connection within 10 s' })
    }
    const port = this.#ports.get(parent.name)
    if (port === undefined || port.host.key !== parent.key) {
      throw new LinkFailed({ code: 'lost', message: 'connection refused' })
    }
    this.handshakes++
    for (const end of port.ends) {
      const isTwin = end.peer === child.host.name && accepted.has(end)
      if (isTwin) end.close({ code: 'replaced', message: 'the edge has connected again' })
    }
    const [down, up] = [port, child].map(at => new End(at, this.#time, roundTripMs)) as [End, End]
    down.other = up
    up.other = down
    down.tamper = port.tamper?.() ?? null
    accepted.add(down)
    port.clock.deliver(() => port.accept(down))
    return up
  }
}

const accepted = new WeakSet<End>()
