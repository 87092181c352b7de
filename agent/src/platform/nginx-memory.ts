/**
 * Fills nginx's shared memory. The agent posts JSON to the fill socket of this host's nginx, and an njs script stores it
 * (njs-types.ts). Rules and certificates each give `MemoryFiller` a round: the requests that bring their zone up
 * to date. The filler decides when a round runs:
 *
 * - on request, one round at a time
 * - when nginx closes the connection, as it does at a reload or restart
 * - after a failure, until a round succeeds
 *
 * Memory reads share only the connection and the size of batches: their watermark carries a promise about staleness.
 */

import { Agent } from 'node:http'
import type { Socket } from 'node:net'
import type { Cancel, Clock } from '../lib/os/clock.ts'
import { RequestFailed, sendRequest } from '../lib/os/http-request.ts'
import { messageOf } from '../lib/pure/error-message.ts'
import type { RowUpdate } from '../types/njs-types.ts'

/**
 * Limits of one batch. A worker that applies a batch holds up all others that read, and one that is killed while it
 * writes leaves the shared memory locked. Short batches keep both rare.
 */
export const BATCH_ROWS_MAX = 1000
export const BATCH_BYTES_MAX = 256 * 1024

const RESPONSE_BYTES_MAX = 64 * 1024 * 1024
const RETRY_MS = 100
const REFUSED_RETRY_MS = 10_000
const STOPPED = 'the agent is stopping'
const REFUSALS: Readonly<Record<number, string>> = {
  404: 'the configuration of nginx is from an older version: run "sudo raft-nginx host refresh", or render it again and reload nginx',
  409: 'nginx was restarted, and its shared memory is being filled again',
  507: "nginx's memory is full",
}

export type CacheResponse =
  | { readonly kind: 'answer'; readonly status: number; readonly body: string }
  /** nginx is not running or closed the connection. `why`: the error message */
  | { readonly kind: 'unreachable'; readonly why: string }
  /** The batch may have been applied, or may still be applied later. */
  | { readonly kind: 'timeout' }

/** Posts batches to nginx on this host, one at a time, over one keepalive connection to its unix socket. */
export class CacheClient {
  readonly #agent = new Agent({ keepAlive: true, maxSockets: 1 })
  readonly #request: Parameters<typeof sendRequest>[0]
  #socket: Socket | null = null

  /** @param onClose called when a connection has ended, as at a reload of nginx, or could not be opened */
  constructor(socketPath: string, timeoutMs: number, onClose: () => void = () => {}) {
    this.#request = {
      socketPath,
      timeoutMs,
      agent: this.#agent,
      method: 'POST',
      headers: { 'Content-Type': 'application/json' },
      bytesMax: RESPONSE_BYTES_MAX,
      onSocket: socket => {
        if (socket !== this.#socket) this.#socket = socket.once('close', onClose)
      },
    }
  }

  /** Never rejects. */
  async post(body: string, path = '/apply'): Promise<CacheResponse> {
    try {
      const response = await sendRequest({ ...this.#request, path, body })
      return { kind: 'answer', status: response.status, body: response.body.toString() }
    } catch (error) {
      if (error instanceof RequestFailed && error.isLate) return { kind: 'timeout' }
      return { kind: 'unreachable', why: messageOf(error) }
    }
  }

  close(): void {
    this.#agent.destroy()
  }
}

/** nginx has responded with another status than 200. */
export class FillRefused extends Error {
  override readonly name = 'FillRefused'
  readonly status: number

  constructor(status: number) {
    super(REFUSALS[status] ?? `nginx responds with status ${status}; see its error log`)
    this.status = status
  }
}

/** Posts one request of a round, and returns the body of the response. @throws FillRefused, or Error without a response */
export type Send<Request> = (request: Request) => Promise<string>

export interface MemoryFillerOptions<Request> {
  readonly socket: string
  /** the location in nginx's server on that socket */
  readonly path: string
  readonly timeoutMs: number
  readonly clock: Pick<Clock, 'after'>
  /** Brings nginx up to date, whatever it holds. @returns ms until the next round; null: none is due */
  round(send: Send<Request>): Promise<number | null>
  /** Time until a failed round is repeated. Default: short if nginx is down, long if it refuses. */
  readonly retryMs?: number
  /** @param problem why a round has failed, for the operator */
  onProblem?(problem: string): void
}

export class MemoryFiller<Request> {
  readonly #options: MemoryFillerOptions<Request>
  readonly #client: CacheClient
  /** settles when a further round may begin */
  #idle: Promise<unknown> = Promise.resolve()
  /** the round that has not begun yet */
  #next: Promise<string | null> | null = null
  #cancelTimer: Cancel = () => {}
  #isStopped = false

  constructor(options: MemoryFillerOptions<Request>) {
    this.#options = options
    this.#client = new CacheClient(options.socket, options.timeoutMs, () => void this.fill())
  }

  /** Resolves after a round that began after this call, with its problem or null. Calls during a round share the next one. */
  fill(): Promise<string | null> {
    if (this.#next !== null) return this.#next
    const next = this.#idle.then(() => this.#run())
    this.#next = next
    // A failure often closes the connection, which asks for the next round at once.
    this.#idle = next.then(problem => (problem === null ? undefined : this.#pause(RETRY_MS)))
    return next
  }

  /** nginx keeps what it has. */
  stop(): void {
    this.#isStopped = true
    this.#cancelTimer()
    this.#client.close()
  }

  async #run(): Promise<string | null> {
    this.#next = null
    this.#cancelTimer()
    if (this.#isStopped) return STOPPED
    try {
      this.#repeatAfter(await this.#options.round(request => this.#send(request)))
      return null
    } catch (error) {
      if (this.#isStopped) return STOPPED
      const usualMs = error instanceof FillRefused ? REFUSED_RETRY_MS : RETRY_MS
      this.#repeatAfter(this.#options.retryMs ?? usualMs)
      this.#options.onProblem?.(messageOf(error))
      return messageOf(error)
    }
  }

  #repeatAfter(ms: number | null): void {
    if (ms === null || this.#isStopped) return
    this.#cancelTimer = this.#options.clock.after(ms, () => void this.fill())
  }

  #pause(ms: number): Promise<void> {
    return new Promise(resolve => this.#options.clock.after(ms, resolve))
  }

  async #send(request: Request): Promise<string> {
    if (this.#isStopped) throw new Error(STOPPED)
    const response = await this.#client.post(JSON.stringify(request), this.#options.path)
    if (response.kind === 'timeout') throw new Error('nginx does not answer')
    if (response.kind === 'unreachable') {
      throw new Error(`nginx is not running, or its fill socket cannot be used (${response.why})`)
    }
    if (response.status !== 200) throw new FillRefused(response.status)
    return response.body
  }
}

/** Splits updates into batches within the limits. Returns one empty batch if there are none. */
export function splitUpdates<Update extends RowUpdate>(
  updates: readonly Update[],
  rowsMax = BATCH_ROWS_MAX,
): Update[][] {
  const parts: Update[][] = []
  let part: Update[] = []
  let bytes = 0
  for (const update of updates) {
    const size = update[0].length + (update[1]?.length ?? 0)
    if (part.length > 0 && (part.length >= rowsMax || bytes + size > BATCH_BYTES_MAX)) {
      parts.push(part)
      part = []
      bytes = 0
    }
    part.push(update)
    bytes += size
  }
  parts.push(part)
  return parts
}
