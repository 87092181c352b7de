/**
 * Keeps the connections to other agents open between requests, so that a request costs no TLS handshake.
 *
 * The other agent may close a kept connection just as a request leaves. That must neither fail the request nor repeat a write:
 *
 *     a read                    is sent again on a new connection
 *     a write with a body       sends `Expect: 100-continue`, and is sent again only if its body has not left
 *     a write without a body    has a connection of its own
 */

import { Agent, type ClientRequestArgs, type IncomingMessage } from 'node:http'
import type { Socket } from 'node:net'
import { type HttpRequest, openRequest, RequestFailed } from '../lib/os/http-request.ts'

/** Agents close idle connections after 75 s. */
const IDLE_MS = 15_000
/** for each destination */
const IDLE_CONNECTIONS_MAX = 32
/** An expired certificate, or a new address of a host name, is noticed after this time. TLS keys last much longer. */
const REUSE_MS = 60_000

export interface KeptRequest extends HttpRequest {
  /** Requests with the same destination share connections. */
  readonly destination: string
  /** Whether a new connection would be authenticated as this one was. Default: yes. */
  readonly isCurrent?: (socket: Socket) => boolean
}

/** Idle connections keep no process alive. */
export class KeptConnections extends Agent {
  readonly #openedAt = new WeakMap<Socket, number>()

  constructor() {
    super({ keepAlive: true, timeout: IDLE_MS, maxFreeSockets: IDLE_CONNECTIONS_MAX })
  }

  /** Like `openRequest`. */
  async open(request: KeptRequest): Promise<IncomingMessage> {
    const { destination, method = 'GET', body = '' } = request
    const isRead = method === 'GET'
    if (!isRead && body.length === 0) return openRequest(request)
    const now = performance.now()
    const onSocket = (socket: Socket): void => {
      if (!this.#openedAt.has(socket)) this.#openedAt.set(socket, now)
    }
    this.#closeOutdated(request, now)
    const isReused = this.#idle(destination).length > 0
    const kept = { ...request, agent: this, onSocket }
    try {
      return await openRequest({ ...kept, expectsContinue: isReused && !isRead })
    } catch (error) {
      // The other agent has stopped or is cut off, so its other connections are dead too.
      for (const socket of this.#idle(destination)) socket.destroy()
      const mayRepeat =
        error instanceof RequestFailed && !error.isLate && (isRead || !error.wasConnected)
      if (isReused && mayRepeat) return openRequest(kept)
      throw error
    }
  }

  override getName(options: ClientRequestArgs): string {
    return (options as KeptRequest).destination
  }

  override createConnection(...[options, created]: Parameters<Agent['createConnection']>) {
    if (options.createConnection === undefined) return super.createConnection(options, created)
    return options.createConnection(options, created as NonNullable<typeof created>)
  }

  #closeOutdated({ destination, isCurrent }: KeptRequest, now: number): void {
    for (const socket of this.#idle(destination)) {
      const isOld = now - (this.#openedAt.get(socket) ?? 0) > REUSE_MS
      if (isOld || isCurrent?.(socket) === false) socket.destroy()
    }
  }

  #idle(destination: string): Socket[] {
    return this.freeSockets[destination]?.filter(socket => !socket.destroyed) ?? []
  }
}
