/**
 * The fast path: an HTTP/1.1 server for the requests that nginx sends most. Node's HTTP server costs more per request than
 * everything else the leader does for a write.
 *
 *     socket ─► FastConnection ─► StrictHead       parses a head, if it is of the strict subset
 *                    │        ─► fast-request.ts   finds the route, runs the checks and the handler
 *                    │        ◄─► RequestQueue     which pipelined requests may run now; keeps replies in order
 *                    │        ─► ResponseWriter    writes all replies that are ready with one system call
 *                    └─► Node's HTTP server        takes over the connection at the first other request, for good
 *
 * `StrictHead` accepts only heads that every HTTP parser reads in the same way, and never refuses one: whatever it does not
 * know, Node judges. So it need not be complete.
 *
 * What must never happen: this parser and nginx disagree about where a request ends. nginx would forward one request of
 * client A, and the agent would see two, the second one chosen by A but answered to client B (request smuggling). Therefore
 * `Transfer-Encoding`, doubtful lengths and everything else that could be read in two ways go to Node.
 */

import type { Server } from 'node:http'
import type { Socket } from 'node:net'
import { onBeat } from '../../../lib/os/beat.ts'
import { assert } from '../../../lib/pure/assert.ts'
import type { Api } from '../../../platform/http/exchange.ts'
import type { HttpLimits } from '../../../platform/http/limits.ts'
import type { Connections } from '../connections.ts'
import { REQUEST_TIMEOUT } from '../malformed-requests.ts'
import type { AcceptTls } from '../operator-tls.ts'
import { FastConnection, type FastPathContext } from './fast-connection.ts'
import { ResponseWriter } from './response-writer.ts'
import { TurnQueue } from './turn-queue.ts'

/**
 * Timeouts for connections that were handed over before their first response. Node's own timeouts would only start at the
 * handover, so a slow client would get twice the time.
 */
class FirstRequestTimeouts {
  readonly #server: Server
  readonly #connections: Connections
  readonly #limits: HttpLimits
  /** when each connection was opened, monotonic ms */
  readonly #openedAt = new Map<Socket, number>()

  constructor(server: Server, connections: Connections, limits: HttpLimits) {
    this.#server = server
    this.#connections = connections
    this.#limits = limits
  }

  add(socket: Socket, openedAt: number): void {
    if (this.#connections.firstRequestProgress(socket) === 'whole') return
    this.#openedAt.set(socket, openedAt)
  }

  /** Answers 408 on the connections whose first request is late. */
  check(now: number): void {
    for (const [socket, openedAt] of this.#openedAt) {
      const progress = this.#connections.firstRequestProgress(socket)
      if (socket.destroyed || progress === 'whole') this.#openedAt.delete(socket)
      else if (now - openedAt > this.#timeoutMs(progress)) {
        this.#openedAt.delete(socket)
        const error = Object.assign(new Error('Request timeout'), { code: REQUEST_TIMEOUT })
        this.#server.emit('clientError', error, socket)
      }
    }
  }

  #timeoutMs(progress: 'nothing' | 'head'): number {
    const { headTimeoutMs, requestTimeoutMs } = this.#limits
    return progress === 'nothing' ? headTimeoutMs : requestTimeoutMs
  }
}

export interface FastPathOptions extends Pick<FastPathContext, 'acknowledged'> {
  readonly api: Api
  readonly connections: Connections
  /** Whether the server is closing, so that responses must end their connections. */
  readonly closing: () => boolean
  /** null: plain HTTP only */
  readonly acceptTls: AcceptTls | null
  /** interval of the timeout checks, ms */
  readonly checkEveryMs: number
}

/** Closes the connections of the fast path, which Node's HTTP server does not know. */
export interface FastPath {
  /** Closes connections that have had a response and wait for no other. */
  closeIdle(): void
  closeAll(): void
  /** The idle keepalive connections of nginx. No further request on them is served. */
  takeIdleGateways(): Socket[]
}

/** Takes over all new connections of `server`. Those that the fast path cannot serve are handed back to it. */
export function startFastPath(server: Server, options: FastPathOptions): FastPath {
  const { api, connections, closing, acceptTls, checkEveryMs } = options
  const { limits } = api
  const acceptByNode = detachNodeListener(server)
  const open = new Set<FastConnection>()
  const firstRequests = new FirstRequestTimeouts(server, connections, limits)
  const context: FastPathContext = {
    api,
    writer: new ResponseWriter(limits.keepAliveMs),
    pipelined: { count: 0 },
    acknowledged: options.acknowledged,
    turn: new TurnQueue(),
    closing,
    handOver(connection, bytes, ended) {
      const { socket, hasAnswered, openedAt } = connection
      open.delete(connection)
      if (!hasAnswered && !ended && acceptTls?.(socket, bytes, acceptByNode)) return
      acceptByNode(socket)
      // In one piece: Node's parser may pause after the first one.
      if (bytes.length > 0) socket.emit('data', bytes)
      if (ended) socket.emit('end')
      if (!hasAnswered) firstRequests.add(socket, openedAt)
    },
    closed: connection => open.delete(connection),
  }
  const check = (): void => {
    const now = performance.now()
    for (const connection of open) checkTimeouts(connection, limits, now)
    firstRequests.check(now)
  }
  server.on('connection', socket => {
    context.turn.noteConnection()
    open.add(new FastConnection(socket, context))
  })
  server.once('close', onBeat(checkEveryMs, check))
  return {
    closeIdle() {
      for (const { socket, idleSince, hasAnswered } of open) {
        if (idleSince !== null && hasAnswered) socket.destroy()
      }
    },
    takeIdleGateways: () =>
      [...open].filter(connection => connection.retireIfIdleGateway()).map(({ socket }) => socket),
    closeAll() {
      for (const { socket } of open) socket.destroy()
    },
  }
}

/** Removes Node's own listener for new connections. @returns that listener: Node serves each socket passed to it */
function detachNodeListener(server: Server): (socket: Socket) => void {
  const [own] = server.listeners('connection')
  assert(own !== undefined, "a new HTTP server has Node's listener for connections")
  server.off('connection', own as () => void)
  return socket => own.call(server, socket)
}

/** Hands slow requests over to Node, which has the timeouts for them, and closes connections that were idle too long. */
function checkTimeouts(connection: FastConnection, limits: HttpLimits, now: number): void {
  const { socket, idleSince, hasAnswered } = connection
  if (connection.isStillWaiting()) connection.handOver()
  else if (idleSince === null) return
  else if (!hasAnswered && now - idleSince > limits.headTimeoutMs) connection.handOver()
  else if (hasAnswered && now - idleSince > limits.keepAliveMs) socket.destroy()
}
