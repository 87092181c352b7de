import type { IncomingMessage, ServerResponse } from 'node:http'
import { Socket } from 'node:net'
import { cameThroughGateway } from '../../platform/http/access.ts'

/** With this many requests queued on a connection, no more are read from it until the first ones are answered. */
const QUEUED_MAX = 64

interface Connection {
  /** requests without a response so far; more than one if the client pipelines */
  unanswered: number
  /** requests received on this connection so far */
  received: number
  latest: IncomingMessage | null
  /** starts the requests that wait for the response to the one before them */
  readonly queue: (() => void)[]
  /** `startQueued` is running. It also starts the requests that become ready meanwhile. */
  starting: boolean
  /** reading is paused: the queue is full */
  paused: boolean
  /** an error response was written directly to the socket, which Node does not know of: nothing may follow it */
  refused: boolean
  /**
   * A response said `Connection: close`. Requests behind it are dropped: the client will send them again, and they must
   * not take effect twice.
   */
  closing: boolean
}

/**
 * Serves the pipelined requests of each connection that Node reads one after the other, so that a read behind a write
 * sees the write (RFC 9112, 9.3.2). The fast path has its own queue, which also runs requests at the same time.
 */
export class Connections {
  readonly #bySocket = new WeakMap<Socket, Connection>()
  /** open connections of nginx */
  readonly #gateways = new Set<Socket>()

  /** Calls `start` once all earlier requests of this connection are answered: usually at once. */
  requestStarted(incoming: IncomingMessage, start: () => void): void {
    const { socket } = incoming
    const connection = this.#of(socket)
    if (connection.closing) {
      incoming.resume()
      return
    }
    connection.latest = incoming
    if (++connection.received === 1 && socket instanceof Socket && cameThroughGateway(incoming)) {
      this.#gateways.add(socket)
      socket.once('close', () => this.#gateways.delete(socket))
    }
    if (++connection.unanswered === 1) {
      start()
      return
    }
    connection.queue.push(start)
    if (connection.queue.length < QUEUED_MAX || connection.paused) return
    connection.paused = true
    socket.pause()
  }

  /**
   * The response is complete, though perhaps not sent. The next request starts when it is sent: otherwise the responses to
   * a client that sends requests and reads nothing would pile up here (2,000 small requests fit into one packet).
   */
  responseEnded({ socket }: IncomingMessage, outgoing: ServerResponse): void {
    const connection = this.#of(socket)
    connection.unanswered--
    if (!outgoing.shouldKeepAlive) connection.closing = true
    if (connection.queue.length === 0 || connection.starting) return
    if (outgoing.writableFinished) startQueued(connection, socket)
    else outgoing.once('finish', () => startQueued(connection, socket))
  }

  /**
   * Whether an error response written now would be taken for the response to the malformed or late request. It would not
   * if an earlier request is still unanswered, or if the current one already has its response.
   */
  mayAnswerError(socket: Socket): boolean {
    const { unanswered, latest, refused } = this.#of(socket)
    const isIncomplete = latest !== null && !latest.complete
    return !refused && unanswered === (isIncomplete ? 1 : 0)
  }

  /** How much of the connection's first request has arrived. */
  firstRequestProgress(socket: Socket): 'nothing' | 'head' | 'whole' {
    const { received, latest } = this.#of(socket)
    if (latest === null) return 'nothing'
    return received > 1 || latest.complete ? 'whole' : 'head'
  }

  /** The idle keepalive connections of nginx. No further request on them is served. */
  takeIdleGateways(): Socket[] {
    const idle = [...this.#gateways].filter(socket => {
      const { unanswered, closing, refused } = this.#of(socket)
      const isSent = socket.writable && socket.writableLength === 0
      return unanswered === 0 && !closing && !refused && isSent
    })
    for (const socket of idle) Object.assign(this.#of(socket), { closing: true, refused: true })
    return idle
  }

  markRefused(socket: Socket): void {
    this.#of(socket).refused = true
  }

  wasRefused(socket: Socket): boolean {
    return this.#of(socket).refused
  }

  #of(socket: Socket): Connection {
    let connection = this.#bySocket.get(socket)
    if (connection === undefined) {
      connection = {
        unanswered: 0,
        received: 0,
        latest: null,
        queue: [],
        starting: false,
        paused: false,
        refused: false,
        closing: false,
      }
      this.#bySocket.set(socket, connection)
    }
    return connection
  }
}

/** A loop instead of recursion: thousands of requests may be refused at once, each within the call for the one before. */
function startQueued(connection: Connection, socket: Socket): void {
  connection.starting = true
  while (!connection.closing && connection.queue.length === connection.unanswered) {
    const next = connection.queue.shift()
    if (next === undefined) break
    next()
  }
  connection.starting = false
  if (!connection.paused || connection.queue.length > 0) return
  connection.paused = false
  socket.resume()
}
