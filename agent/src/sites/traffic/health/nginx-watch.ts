/**
 * Finds out whether the nginx of this host is up, down or stuck. monitor.ts calls `checkState`
 * every 2 s. The result combines two sources: whether a worker reacts to a test connection, and
 * whether the compiler, the process that writes nginx's configuration, finds nginx's master
 * process.
 */
import { connect, type NetConnectOpts } from 'node:net'
import type { NginxState } from '../../../types/gateways/serving-status.ts'

/** The sources from which the state of nginx is derived. */
export interface NginxWatchOptions {
  /**
   * The path of the fill socket, on which nginx accepts the agent's writes to shared memory. Null
   * if there is none.
   */
  readonly socket: string | null
  /** The URL of this node's nginx, or null if there is none. */
  readonly gateway: string | null
  /**
   * Returns the state of memory reads, or null if that feature is off. With memory reads,
   * nginx serves keys from its shared memory, and the agent constantly sends it updates. The state `following` means
   * that nginx accepts the updates, and `stuck` that it does not react. In both cases no test connection is needed.
   */
  memoryReadsState(): string | null
  /** Whether the compiler finds nginx's master process. Null if no compiler reports that. */
  hasMaster(): boolean | null
}

export interface NginxVerdict {
  readonly state: NginxState
  /** Why nginx is down or stuck. */
  readonly cause: string
}

/** The result of a test connection. `ignored` means that nginx listens, but no worker reacts. */
type ConnectResult = 'answered' | 'refused' | 'ignored' | 'unreachable'

const CONNECT_MS = 2_000
const UP: NginxVerdict = { state: 'up', cause: '' }
export const UNKNOWN_NGINX_STATE: NginxVerdict = { state: 'unknown', cause: '' }

export class NginxWatch {
  readonly #options: NginxWatchOptions
  /**
   * Whether a test connection to nginx's URL has ever succeeded. Some hosts cannot reach their own
   * public address at all, so a failure to connect proves nothing by itself. After an earlier
   * success, it means that nginx's queue of connections is full.
   */
  #wasReached = false

  constructor(options: NginxWatchOptions) {
    this.#options = options
  }

  /** Returns the state of nginx. Never rejects. */
  async checkState(): Promise<NginxVerdict> {
    const result = await this.#reachWorker()
    const hasMaster = this.#options.hasMaster()
    if (result === 'ignored') return { state: 'stuck', cause: 'it runs, but accepts no requests' }
    if (hasMaster === false && result === 'answered')
      return { state: 'down', cause: 'its master process is gone, and only workers are left' }
    if (hasMaster === false) return { state: 'down', cause: 'it is not running' }
    if (result === 'answered' || hasMaster) return UP
    return result === 'refused'
      ? { state: 'down', cause: 'it refuses connections' }
      : UNKNOWN_NGINX_STATE
  }

  /** Tries the state of memory reads first, then the fill socket, and then nginx's own URL. */
  async #reachWorker(): Promise<ConnectResult> {
    const { socket, gateway } = this.#options
    const memoryReads = this.#options.memoryReadsState()
    if (memoryReads === 'following') return 'answered'
    if (memoryReads === 'stuck') return 'ignored'
    // An nginx without shared memory has no fill socket.
    const socketResult = socket === null ? 'unreachable' : await testConnection({ path: socket })
    if (socketResult === 'answered' || socketResult === 'ignored' || !URL.canParse(gateway ?? ''))
      return socketResult

    const { hostname, port, protocol } = new URL(gateway ?? '')
    const host = hostname.replace(/^\[|\]$/g, '')
    const defaultPort = protocol === 'https:' ? 443 : 80
    const result = await testConnection({ host, port: Number(port || defaultPort) })
    this.#wasReached ||= result === 'answered'
    return result === 'unreachable' && this.#wasReached ? 'ignored' : result
  }
}

/**
 * Connects and half-closes the connection. The kernel accepts connections even for an nginx that
 * hangs, but only a worker closes the other half. No request is sent, so nothing is logged or
 * counted.
 */
function testConnection(address: NetConnectOpts): Promise<ConnectResult> {
  const socket = connect({ ...address, timeout: CONNECT_MS }).unref()
  return new Promise<ConnectResult>(resolve => {
    socket.on('connect', () => socket.end().resume())
    socket.on('end', () => resolve('answered'))
    // If the agent was busy, the timeout may fire although nginx's reaction is waiting to be read.
    // `setImmediate` lets the event loop read the socket first.
    socket.on('timeout', () =>
      setImmediate(() => resolve(socket.connecting ? 'unreachable' : 'ignored')),
    )
    socket.on('error', ({ code = '' }: NodeJS.ErrnoException) =>
      resolve(ERRORS[code] ?? 'unreachable'),
    )
  }).finally(() => socket.destroy())
}

/** What each socket error says about nginx. */
const ERRORS: Readonly<Record<string, ConnectResult>> = {
  ECONNREFUSED: 'refused',
  ENOENT: 'refused',
  ECONNRESET: 'answered',
  // The backlog of a Unix socket is full.
  EAGAIN: 'ignored',
}
