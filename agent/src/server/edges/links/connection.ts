/**
 * What links, tunnels and the connections between members have in common: streams that both ends open, requests, notices,
 * and a reason for the end.
 *
 *     the end that dialled                      the end that accepted
 *     opens the stream `requests`       ─►
 *                                       ◄─      signal `welcome`, or `close` with the reason
 *     …                                 ◄─►     other streams, requests and notices
 *     signal `close`, from either end           the streams are retired, and have a second to finish; longer after a move
 */
import type { Duplex } from 'node:stream'
import type { Cancel, Clock } from '../../../lib/os/clock.ts'
import type { Logger } from '../../../lib/pure/logger.ts'
import { parsedOrNull } from '../../../lib/pure/parsed-or-null.ts'
import { describeError } from '../../../store/peers/connector.ts'
import type { PeerStream } from '../../../store/peers/stream.ts'
import { StreamMultiplexer } from '../../../store/peers/stream-multiplexer.ts'
import { type CloseReason, LinkFailed } from './link-api.ts'
import { type Request, Requests } from './requests.ts'

const REQUESTS = 'requests'
/** The multiplexer closes a connection after six seconds of silence. */
const QUIET_SECONDS = 2
const WELCOME_MS = 5_000
/** Time for the streams of a closed connection to finish. */
const LINGER_MS = 1_000
/** The same if an edge only changes its parent. Nothing has failed, so a write gets the time that a gateway waits for it. */
const MOVE_LINGER_MS = 20_000
const MOVES: ReadonlySet<string> = new Set(['moved', 'leader'])
/** Time for the reason to reach the other end. */
const FAREWELL_MS = 2_000
const REASON_LENGTH_MAX = 300
/** After these reasons no stream goes on. */
const URGENT: ReadonlySet<string> = new Set(['removed', 'unknown', 'malformed'])

/** What the other end may use. */
export interface ConnectionLimits {
  readonly streams: number
  /** of a reply */
  readonly messageBytes: number
}

export interface ConnectionOptions {
  readonly peer: string
  readonly side: 'dialled' | 'accepted'
  readonly limits: ConnectionLimits
  readonly clock: Clock
  readonly logger: Logger
}

/** What is missing here is refused. */
export interface ConnectionListener {
  /** @param label the words of the stream's label @returns false: the stream is closed */
  onStream?(stream: PeerStream, label: readonly string[]): boolean
  onRequest?(request: Request): Promise<unknown> | null
  onNotice?(channel: string, notice: Uint8Array): void
  /** The other end has called `attach`. */
  onAttach?(): void
}

/** On the wire, as JSON. */
type Signal =
  | { readonly type: 'welcome'; readonly messageBytes: number; readonly streams?: number }
  | { readonly type: 'attach'; readonly roundTripMs: number }
  | ({ readonly type: 'close' } & CloseReason)

export class Connection {
  readonly peer: string
  /** Resolves when the socket is closed. */
  readonly gone: Promise<void>
  listener: ConnectionListener = {}
  /** Known to the end that dialled after `welcomed`, and to the other end after `attach`. */
  roundTripMs = 0
  readonly #options: ConnectionOptions
  readonly #multiplexer: StreamMultiplexer
  /** all but the one for requests */
  readonly #streams = new Set<PeerStream>()
  readonly #closeListeners: ((reason: CloseReason) => void)[] = []
  #requests: Requests | null = null
  #reason: CloseReason | null = null
  #onWelcome: (() => void) | null = null
  /** of the time limit for the current phase: the welcome, the last streams, or the socket's end */
  #cancelTimeout: Cancel
  /** The other end would reset a further stream, and its request would count as lost. */
  #streamsMaxThere = Number.POSITIVE_INFINITY
  #isEnding = false
  /** The other end opens no more streams. */
  #isClosedThere = false

  constructor(socket: Duplex, options: ConnectionOptions) {
    const { peer, side, clock, limits } = options
    this.peer = peer
    this.#options = options
    this.#multiplexer = new StreamMultiplexer(socket, {
      clock,
      side,
      streamsMax: limits.streams + 1,
      quietSeconds: QUIET_SECONDS,
      onStream: (stream, label) => this.#onStream(stream, label),
      onSignal: text => this.#onSignal(parsedOrNull(() => JSON.parse(text))),
    })
    this.#cancelTimeout = clock.after(WELCOME_MS, () => {
      this.close({ code: 'lost', message: `no greeting within ${WELCOME_MS / 1000} s` })
    })
    let message = 'the connection was closed, or silent for 6 s'
    socket.once('error', error => {
      message = describeError(error)
    })
    this.gone = new Promise(resolve => {
      const onGone = (): void => {
        this.#closed({ code: 'lost', message })
        this.#isEnding = true
        this.#cancelTimeout()
        resolve()
      }
      socket.once('close', onGone)
    })
    const stream = side === 'dialled' ? this.#multiplexer.open(REQUESTS) : null
    if (stream !== null) this.#serveRequests(stream)
  }

  /** Null while it is open. */
  get reason(): CloseReason | null {
    return this.#reason
  }

  /** Whether it has a stream, or a request without a reply. */
  get isInUse(): boolean {
    return this.#streams.size > 0 || (this.#requests?.size ?? 0) > 0
  }

  /** For the end that dialled, at once after the constructor. @throws LinkFailed */
  welcomed(): Promise<void> {
    const { clock } = this.#options
    const began = clock.now()
    return new Promise((resolve, reject) => {
      this.#onWelcome = () => {
        this.roundTripMs = clock.now() - began
        resolve()
      }
      this.onClose(reason => reject(new LinkFailed(reason)))
    })
  }

  /** Tells the other end that this end is going to use the connection, and its round trip. On a link that makes it the parent. */
  attach(): void {
    this.#signal({ type: 'attach', roundTripMs: this.roundTripMs })
  }

  /** Null if the connection is closed or has too many streams. */
  open(...label: readonly string[]): PeerStream | null {
    if (this.#reason !== null || this.#streams.size >= this.#streamsMaxThere) return null
    const stream = this.#multiplexer.open(label.join(' '))
    if (stream !== null) this.#track(stream)
    return stream
  }

  /** Retires a stream at the other end: see `PeerStream.isRetired`. */
  retireThere(stream: PeerStream): void {
    this.#multiplexer.retireThere(stream)
  }

  /** Retires all streams at both ends. */
  retire(): void {
    for (const stream of [...this.#streams]) {
      this.retireThere(stream)
      stream.retire()
    }
  }

  /** @returns null if no reply has come in time. Never rejects */
  async request(request: Request): Promise<unknown> {
    return this.#reason === null ? (this.#requests?.send(request) ?? null) : null
  }

  notify(channel: string, notice: Uint8Array): void {
    if (this.#reason === null) this.#requests?.notify(channel, notice)
  }

  /** Calls `listener` once, as soon as there is a reason. */
  onClose(listener: (reason: CloseReason) => void): void {
    if (this.#reason === null) this.#closeListeners.push(listener)
    else listener(this.#reason)
  }

  close(reason: CloseReason): void {
    if (this.#reason === null) this.#signal({ type: 'close', ...printable(reason) })
    this.#closed(reason)
  }

  /** If it was closed for a move, its streams get no more time from now than after any other reason. */
  hurry(): void {
    if (this.#reason !== null && MOVES.has(this.#reason.code)) this.#endAfter(LINGER_MS)
  }

  #closed(reason: CloseReason): void {
    if (this.#reason === null) {
      this.#reason = reason
      for (const listener of this.#closeListeners.splice(0)) listener(reason)
      this.#endAfter(MOVES.has(reason.code) ? MOVE_LINGER_MS : LINGER_MS)
      for (const stream of [...this.#streams]) stream.retire()
    }
    if (URGENT.has(reason.code)) this.#end()
    else this.#endIfDone()
  }

  #endAfter(ms: number): void {
    if (this.#isEnding) return
    this.#cancelTimeout()
    this.#cancelTimeout = this.#options.clock.after(ms, () => this.#end())
  }

  /** A request may cross the signal, and its sender could not tell whether it was served. So the end that was told ends it. */
  #endIfDone(): void {
    if (this.#isClosedThere && this.#streams.size === 0) this.#end()
  }

  #end(): void {
    if (this.#isEnding) return
    this.#isEnding = true
    const { clock } = this.#options
    const { socket } = this.#multiplexer
    for (const stream of [...this.#streams]) stream.destroy()
    this.#cancelTimeout()
    this.#cancelTimeout = clock.after(FAREWELL_MS, () => socket.destroy())
    // After the multiplexer has written what this turn has queued.
    clock.immediate(() => socket.writable && socket.end())
  }

  #signal(signal: Signal): void {
    this.#multiplexer.signal(JSON.stringify(signal))
  }

  #onSignal(signal: Signal | null): void {
    if (signal?.type === 'close') {
      this.#isClosedThere = true
      this.#closed(printable(signal))
    } else if (this.#reason !== null) return
    else if (signal?.type === 'attach') {
      this.roundTripMs = Math.min(Math.max(numberOr0(signal.roundTripMs), 0), WELCOME_MS)
      this.listener.onAttach?.()
    } else if (signal?.type === 'welcome' && this.#requests !== null && this.#onWelcome !== null) {
      this.#cancelTimeout()
      this.#requests.sendBytesMax = numberOr0(signal.messageBytes)
      this.#streamsMaxThere = numberOr0(signal.streams) || this.#options.limits.streams
      this.#onWelcome()
      this.#onWelcome = null
    }
  }

  #onStream(stream: PeerStream, label: string): void {
    const isRefused = this.#reason !== null && this.#requests === null
    if (isRefused || this.#isEnding || this.#isClosedThere) stream.destroy()
    else if (this.#requests !== null) {
      this.#track(stream)
      if (!this.listener.onStream?.(stream, label.split(' '))) stream.destroy()
    } else if (label === REQUESTS) {
      this.#cancelTimeout()
      this.#serveRequests(stream)
      const { messageBytes, streams } = this.#options.limits
      this.#signal({ type: 'welcome', messageBytes, streams })
    } else
      this.close({
        code: 'malformed',
        message: 'the first stream of the connection is not a request stream',
      })
  }

  #track(stream: PeerStream): void {
    this.#streams.add(stream)
    stream.once('close', () => {
      this.#streams.delete(stream)
      this.#endIfDone()
    })
  }

  #serveRequests(stream: PeerStream): void {
    const { clock, limits, logger, side } = this.#options
    const requests = new Requests(
      stream,
      { clock, bytesMax: limits.messageBytes },
      {
        onRequest: request => (this.#reason ? null : (this.listener.onRequest?.(request) ?? null)),
        onNotice: (channel, notice) => this.#reason ?? this.listener.onNotice?.(channel, notice),
        onMalformed: ({ message }) => this.close({ code: 'malformed', message }),
        onTooLong: bytes => {
          logger.warn(
            { bytes, to: this.peer },
            'dropped the response to a query about edges, because it is too long to be sent; status reports may omit some edges',
          )
        },
      },
    )
    // The end that dialled accepts what this end does. It learns this end's limit from the welcome.
    if (side === 'accepted') requests.sendBytesMax = limits.messageBytes
    this.#requests = requests
  }
}

function numberOr0(value: unknown): number {
  return typeof value === 'number' ? value : 0
}

/** A reason ends up in logs and on terminals, and may come from a stolen host. */
function printable({ code, message }: { code: unknown; message: unknown }): CloseReason {
  const clean = (text: unknown, length: number): string =>
    typeof text === 'string' ? text.slice(0, length).replace(/\p{C}/gu, ' ') : ''
  return { code: clean(code, 32), message: clean(message, REASON_LENGTH_MAX) }
}
