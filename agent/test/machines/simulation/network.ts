/** Models pipes and HTTP connections. Their messages keep their order, and may be late. A connection may also break. */
import { Writable } from 'node:stream'
import type { Chance } from '../../raft/simulation/chance.ts'
import { type Life, time } from './time.ts'

const LATE_MS = [5, 40, 400, 3_000]

export type Headers = Record<string, string>

/** One direction of a pipe or a connection. */
export class Wire {
  readonly #to: Life
  #lastAt = 0

  constructor(to: Life) {
    this.#to = to
  }

  send(ms: number, arrive: () => unknown): void {
    this.#lastAt = Math.max(this.#lastAt, time.now + ms)
    time.after(this.#lastAt - time.now, arrive, this.#to)
  }
}

/** The client's end of a connection. It gets either `onEnd` or `onBreak`, once. */
export interface Receiver {
  onHead(status: number, headers: Headers): void
  onData(chunk: Buffer): void
  onEnd(): void
  onBreak(): void
}

/** The server's end of a connection. It has what the product uses of a `ServerResponse`. */
export class Outgoing extends Writable {
  readonly socket = { destroyed: false, remoteAddress: '127.0.0.1' }
  readonly #tell: (what: (receiver: Receiver) => void, isLast?: boolean) => void
  readonly #headers: Headers = {}
  #status = 200
  #hasHead = false

  constructor(tell: (what: (receiver: Receiver) => void, isLast?: boolean) => void) {
    super()
    this.#tell = tell
    this.on('error', () => {})
  }

  setHeader(name: string, value: unknown): void {
    this.#headers[name.toLowerCase()] = String(value)
  }

  writeHead(status: number, headers: object): this {
    this.#status = status
    for (const [name, value] of Object.entries(headers)) this.setHeader(name, value)
    return this
  }

  flushHeaders(): void {
    if (this.#hasHead) return
    this.#hasHead = true
    if (!('content-length' in this.#headers)) this.setHeader('transfer-encoding', 'chunked')
    this.#tell(receiver => receiver.onHead(this.#status, this.#headers))
  }

  override _write(chunk: Buffer, _encoding: unknown, done: () => void): void {
    this.flushHeaders()
    this.#tell(receiver => receiver.onData(chunk))
    done()
  }

  override _final(done: () => void): void {
    this.flushHeaders()
    this.#tell(receiver => receiver.onEnd(), true)
    done()
  }

  override _destroy(error: Error | null, done: (error: Error | null) => void): void {
    this.socket.destroyed = !this.writableFinished
    if (!this.writableFinished) this.#tell(receiver => receiver.onBreak(), true)
    done(error)
  }
}

export class Network {
  /** Until then, messages between agents may be late or lost. */
  isBadUntil = 0
  /** Until then, agents can open no new connection to each other. */
  isClosedUntil = 0
  readonly #chance: Chance

  constructor(chance: Chance) {
    this.#chance = chance
  }

  refusesConnection(): boolean {
    return time.now < this.isClosedUntil
  }

  latencyMs(): number {
    return this.#chance.within(0, 2)
  }

  /**
   * Opens a connection from the present life, with one request.
   * @returns what closes it
   */
  connect(
    { server, isBetweenAgents }: { readonly server: Life; readonly isBetweenAgents: boolean },
    serve: (outgoing: Outgoing) => void,
    receiver: Receiver,
  ): () => void {
    const client = time.life
    const up = new Wire(server)
    const down = new Wire(client)
    const isBad = (): boolean => isBetweenAgents && time.now < this.isBadUntil
    const isLost = (): boolean => isBad() && this.#chance.happens(0.2)
    const delayMs = (): number =>
      isBad() && this.#chance.happens(0.3) ? this.#chance.oneOf(LATE_MS) : this.latencyMs()
    let outgoing: Outgoing | null = null
    let isOpen = true
    let hasServerEnded = false
    const close = (): void => {
      if (isOpen) up.send(this.latencyMs(), () => outgoing?.destroy())
      isOpen = false
    }
    const fail = (): void => {
      if (hasServerEnded) return
      hasServerEnded = true
      down.send(delayMs(), () => {
        if (isOpen) receiver.onBreak()
        close()
      })
    }
    const tell = (what: (receiver: Receiver) => void, isLast = false): void => {
      if (isLost()) fail()
      if (hasServerEnded) return
      hasServerEnded = isLast
      down.send(delayMs(), () => {
        if (isOpen) what(receiver)
        isOpen &&= !isLast
      })
    }
    server.onEnd.add(fail)
    client.onEnd.add(close)
    const arrive = (): void => {
      outgoing = new Outgoing(tell)
      serve(outgoing)
    }
    if (isLost()) fail()
    else up.send(delayMs(), arrive)
    return close
  }
}
