/** Finds out whether the nginx of this host is alive. */
import { connect, type NetConnectOpts } from 'node:net'
import type { NginxState } from '../../../model/traffic/problems.ts'

export interface NginxSigns {
  /** The path of nginx's fill socket, or null if there is none. */
  readonly socket: string | null
  /** The URL of this node's nginx, or null if there is none. */
  readonly gateway: string | null
  /** The state of edge reads, for which the agent is in touch with nginx anyway; null: off. */
  edgeState(): string | null
  /** Whether the compiler finds nginx's master; null: no compiler tells. */
  hasMaster(): boolean | null
}

export interface NginxVerdict {
  readonly state: NginxState
  /** Why nginx is down or stuck. */
  readonly cause: string
}

type Knock = 'answered' | 'refused' | 'ignored' | 'unreachable'

const KNOCK_MS = 2_000
const UP: NginxVerdict = { state: 'up', cause: '' }
export const UNKNOWN: NginxVerdict = { state: 'unknown', cause: '' }

export class NginxWatch {
  readonly #signs: NginxSigns
  /**
   * A host may never be able to reach its own public address. Once it has, a failure to connect
   * means that nginx's backlog is full.
   */
  #wasReached = false

  constructor(signs: NginxSigns) {
    this.#signs = signs
  }

  /** Never rejects. */
  async look(): Promise<NginxVerdict> {
    const found = await this.#ask()
    const hasMaster = this.#signs.hasMaster()
    if (found === 'ignored') return { state: 'stuck', cause: 'it runs, but accepts no requests' }
    if (hasMaster === false) {
      const cause =
        found === 'answered' ? 'its master process is gone, and only workers are left' : ''
      return { state: 'down', cause: cause || 'it is not running' }
    }
    if (found === 'answered' || hasMaster) return UP
    return found === 'refused' ? { state: 'down', cause: 'it refuses connections' } : UNKNOWN
  }

  async #ask(): Promise<Knock> {
    const { socket, gateway } = this.#signs
    const edge = this.#signs.edgeState()
    if (edge === 'following') return 'answered'
    if (edge === 'stuck') return 'ignored'
    // An nginx without shared memory has no fill socket.
    const own = socket === null ? 'unreachable' : await knock({ path: socket })
    if (own === 'answered' || own === 'ignored' || !URL.canParse(gateway ?? '')) return own
    const { hostname, port, protocol } = new URL(gateway ?? '')
    const host = hostname.replace(/^\[|\]$/g, '')
    const found = await knock({ host, port: Number(port || (protocol === 'https:' ? 443 : 80)) })
    this.#wasReached ||= found === 'answered'
    return found === 'unreachable' && this.#wasReached ? 'ignored' : found
  }
}

/**
 * Connects and half-closes the connection. The kernel accepts connections even for an nginx that
 * hangs, but only a worker closes the other half. No request is sent, so nothing is logged or
 * counted.
 */
function knock(address: NetConnectOpts): Promise<Knock> {
  const socket = connect({ ...address, timeout: KNOCK_MS }).unref()
  return new Promise<Knock>(resolve => {
    socket.on('connect', () => socket.end().resume())
    socket.on('end', () => resolve('answered'))
    // A busy event loop runs timers before it looks at sockets.
    socket.on('timeout', () =>
      setImmediate(() => resolve(socket.connecting ? 'unreachable' : 'ignored')),
    )
    socket.on('error', ({ code = '' }: NodeJS.ErrnoException) =>
      resolve(ERRORS[code] ?? 'unreachable'),
    )
  }).finally(() => socket.destroy())
}

const ERRORS: Readonly<Record<string, Knock>> = {
  ECONNREFUSED: 'refused',
  ENOENT: 'refused',
  ECONNRESET: 'answered',
  // The backlog of a Unix socket is full.
  EAGAIN: 'ignored',
}
