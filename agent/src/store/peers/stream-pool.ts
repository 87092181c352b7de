import type { Socket } from 'node:net'
import type { Duplex } from 'node:stream'
import type { Cancel, Clock } from '../../lib/os/clock.ts'
import type { HostPort } from '../../lib/os/sockets.ts'
import type { NodeId } from '../../raft/types.ts'
import { type Connector, describeError } from './connector.ts'
import { StreamMultiplexer } from './stream-multiplexer.ts'
import type { TransportLog } from './tcp-context.ts'

export interface StreamPoolOptions {
  readonly connector: Connector
  readonly clock: Clock
  /** Where a node accepts its peers; null if the node is not known. */
  readonly addressOf: (peer: NodeId) => HostPort | null
  readonly log: TransportLog
  /** Whether another node has taken this one's place. Its connection is then closed after one missed ping. */
  readonly isReplaced?: (peer: NodeId) => boolean
}

/** Time for connecting and for the TLS handshake. */
const OPEN_MS = 1_000
/** Interval of checks for idle connections. One without streams in `IDLE_CHECKS_MAX` checks in a row is closed. */
const IDLE_CHECK_MS = 30_000
const IDLE_CHECKS_MAX = 2
/** Pings come once a second. Checks are counted and not timed, so that a stall of this process closes no connection. */
const SILENCE_CHECK_MS = 100
const SILENT_CHECKS_MAX = 12

/** Receives a stream to a node; null if the node cannot be reached, in which case nothing was sent. */
type OnStream = (stream: Duplex | null) => void

interface Caller {
  readonly onStream: OnStream
  readonly label: string
}

interface PooledConnection {
  readonly peer: NodeId
  socket: Socket | null
  /** null until the connection is open */
  multiplexer: StreamMultiplexer | null
  /** callers that wait for the connection to open */
  readonly waiting: Caller[]
  idleChecks: number
  /** of the socket at the last check for silence */
  bytesRead: number
  silentChecks: number
}

function newConnection(peer: NodeId): PooledConnection {
  return {
    peer,
    socket: null,
    multiplexer: null,
    waiting: [],
    idleChecks: 0,
    bytesRead: 0,
    silentChecks: 0,
  }
}

/** Opens streams to other nodes, on one connection for each. The connection is opened for the first stream. */
export class StreamPool {
  readonly #options: StreamPoolOptions
  readonly #connections = new Map<NodeId, PooledConnection>()
  /** closed when their last stream ends; new streams use a new connection */
  readonly #retired = new Set<PooledConnection>()
  /** will replace connections with old TLS keys */
  readonly #opening = new Set<PooledConnection>()
  /** the last error logged for each node, so that it is not logged again */
  readonly #loggedErrors = new Map<NodeId, string>()
  readonly #cancels: readonly Cancel[]

  constructor(options: StreamPoolOptions) {
    this.#options = options
    const { connector, clock, isReplaced } = options
    this.#cancels = [
      connector.onCredentialsChange(() => this.#recheckCredentials()),
      clock.every(IDLE_CHECK_MS, () => this.#closeIdle()),
      ...(isReplaced ? [clock.every(SILENCE_CHECK_MS, () => this.#closeSilent(isReplaced))] : []),
    ]
  }

  /**
   * @param onStream called exactly once, possibly before this returns
   * @param label as in `StreamMultiplexer.open`
   */
  openStream(peer: NodeId, onStream: OnStream, label = ''): void {
    const connection = this.#connections.get(peer) ?? this.#connect(peer)
    if (connection.multiplexer === null) connection.waiting.push({ onStream, label })
    else onStream(this.#streamOn(connection, connection.multiplexer, label))
  }

  close(): void {
    for (const cancel of this.#cancels) cancel()
    const all = [...this.#connections.values(), ...this.#retired, ...this.#opening]
    for (const { socket } of all) socket?.destroy()
  }

  #connect(peer: NodeId): PooledConnection {
    const connection = newConnection(peer)
    this.#connections.set(peer, connection)
    connection.socket = this.#dial(peer, {
      onOpen: socket => this.#onOpen(connection, socket),
      onFailed: () => this.#onFailed(connection),
    })
    return connection
  }

  #onOpen(connection: PooledConnection, socket: Socket): void {
    const waiting = connection.waiting.splice(0)
    const { clock } = this.#options
    const onRenew = () => this.#retire(connection)
    const multiplexer = new StreamMultiplexer(socket, { clock, onStream: null, onRenew })
    connection.multiplexer = multiplexer
    socket.on('close', () => this.#remove(connection))
    for (const { onStream, label } of waiting)
      onStream(this.#streamOn(connection, multiplexer, label))
  }

  #onFailed(connection: PooledConnection): void {
    this.#remove(connection)
    for (const { onStream } of connection.waiting.splice(0)) onStream(null)
  }

  /** Calls exactly one of the two callbacks, after it has returned. */
  #dial(
    peer: NodeId,
    callbacks: { onOpen(socket: Socket): void; onFailed(): void },
  ): Socket | null {
    const { connector, clock, addressOf, log } = this.#options
    const to = addressOf(peer)
    if (to === null) {
      // Not logged: whoever can write to nginx's socket could ask for any number of invented names.
      clock.immediate(() => callbacks.onFailed())
      return null
    }
    let error: unknown = new Error('the connection was closed')
    const socket = connector.dial({ to, peer, protocol: 'gateway' }, () => {
      cancelTimeout()
      socket.off('close', onClose)
      this.#loggedErrors.delete(peer)
      callbacks.onOpen(socket)
    })
    const cancelTimeout = clock.after(OPEN_MS, () => {
      error = new Error(`no response within ${OPEN_MS} ms`)
      socket.destroy()
    })
    const onClose = () => {
      cancelTimeout()
      const reason = describeError(error)
      if (this.#loggedErrors.get(peer) !== reason) {
        log('warn', `cannot forward requests to ${peer}: ${reason}`)
      }
      this.#loggedErrors.set(peer, reason)
      callbacks.onFailed()
    }
    socket.on('error', cause => {
      error = cause
    })
    socket.on('close', onClose)
    return socket
  }

  #streamOn(
    connection: PooledConnection,
    multiplexer: StreamMultiplexer,
    label: string,
  ): Duplex | null {
    const stream = multiplexer.open(label)
    stream?.on('close', () => {
      if (this.#retired.has(connection)) this.#closeIfUnused(connection)
    })
    return stream
  }

  #recheckCredentials(): void {
    for (const connection of [...this.#connections.values()]) {
      const { socket, multiplexer } = connection
      if (socket === null || this.#options.connector.isTrusted(socket)) continue
      if (multiplexer === null) socket.destroy()
      else this.#retire(connection)
    }
  }

  /** Opens no more streams on this connection, and closes it after the last one. */
  #retire(connection: PooledConnection): void {
    if (connection.multiplexer === null || this.#retired.has(connection)) return
    this.#remove(connection)
    this.#retired.add(connection)
    connection.multiplexer.retire()
    this.#closeIfUnused(connection)
  }

  #closeIfUnused({ multiplexer, socket }: PooledConnection): void {
    if (multiplexer?.size === 0) socket?.destroySoon()
  }

  /** A host that has lost power closes no connection, and the requests to it would wait for five more pings. */
  #closeSilent(isReplaced: (peer: NodeId) => boolean): void {
    for (const connection of this.#connections.values()) {
      const { socket, peer, bytesRead, silentChecks } = connection
      if (socket === null) continue
      connection.silentChecks = socket.bytesRead === bytesRead ? silentChecks + 1 : 0
      connection.bytesRead = socket.bytesRead
      if (connection.silentChecks >= SILENT_CHECKS_MAX && isReplaced(peer)) socket.destroy()
    }
  }

  /** Also replaces connections with old TLS keys. */
  #closeIdle(): void {
    for (const connection of [...this.#connections.values()]) {
      if (connection.multiplexer === null) continue
      connection.idleChecks = connection.multiplexer.size === 0 ? connection.idleChecks + 1 : 0
      const { socket, idleChecks } = connection
      if (idleChecks >= IDLE_CHECKS_MAX) this.#retire(connection)
      else if (socket !== null && this.#options.connector.hasOldKeys(socket))
        this.#renew(connection)
    }
  }

  /** Opens a new connection, and only then retires this one. If that fails, the next check tries again. */
  #renew(connection: PooledConnection): void {
    const { peer } = connection
    const next = newConnection(peer)
    this.#opening.add(next)
    next.socket = this.#dial(peer, {
      onOpen: socket => {
        this.#opening.delete(next)
        if (this.#connections.get(peer) !== connection) {
          socket.destroy()
          return
        }
        this.#retire(connection)
        this.#connections.set(peer, next)
        this.#onOpen(next, socket)
      },
      onFailed: () => this.#opening.delete(next),
    })
  }

  #remove(connection: PooledConnection): void {
    const { peer } = connection
    if (this.#connections.get(peer) === connection) this.#connections.delete(peer)
    this.#retired.delete(connection)
  }
}
