/**
 * Keeps one backend in a pool for `raft-nginx pool register` (register-command.ts). A registration
 * expires after its lifetime, `ttlMs`. So `keepRegistered` registers the backend as soon as it
 * accepts connections, and renews the registration three times per lifetime. `leave` deregisters
 * the backend, and waits until the gateways' requests to it have ended.
 */
import { once } from 'node:events'
import { connect } from 'node:net'
import { setTimeout as pause } from 'node:timers/promises'
import { CommandError, EXIT } from '../../../cli/command-error.ts'
import type { Context } from '../../../cli/context.ts'
import { type HostPort, parseHostPort } from '../../../lib/os/sockets.ts'
import { messageOf } from '../../../lib/pure/error-message.ts'
import {
  DEREGISTER_PATH,
  type OpenRequests,
  REGISTER_PATH,
  REQUESTS_PATH,
  type Registered,
  type Registration,
} from '../../model/pools/api-types.ts'
import { socketPathOf } from '../addresses.ts'
import { FailoverClient } from './agents.ts'
import { pollUntilDrained } from './drain-wait.ts'

const RETRY_MS = 250
const ATTEMPT_MS_MAX = 3_000
/**
 * The timeout of a query for open requests. It is long, because the agent waits up to 5 s for a
 * member that does not respond.
 */
const OPEN_REQUESTS_TIMEOUT_MS = 8_000
/** How often the list of the cluster's agents is refreshed. */
const AGENTS_REFRESH_MS = 300_000

/** The body of the request that registers the backend. */
export type RegistrationBody = Registration & { readonly ttlMs: number }

export class PoolMembership {
  readonly #context: Context
  readonly #registration: RegistrationBody
  /** If true, the registration is renewed only while the backend accepts connections. */
  readonly #checksListening: boolean
  readonly #agents: FailoverClient
  /**
   * The timeout of one request to an agent. Several attempts must fit into the registration's
   * lifetime.
   */
  readonly #attemptMs: number
  #hasTriedToRegister = false
  /** Whether an agent has ever confirmed the registration. */
  #wasRegistered = false
  #refreshAgentsAt = 0
  /** The name of the event that `#printEvent` has printed last, such as `left`. */
  #lastEvent = ''

  constructor(context: Context, registration: RegistrationBody, checksListening: boolean) {
    this.#context = context
    this.#registration = registration
    this.#checksListening = checksListening
    this.#agents = new FailoverClient(context.client)
    this.#attemptMs = Math.min(registration.ttlMs / 4, ATTEMPT_MS_MAX)
  }

  /**
   * Keeps the backend registered until `stop` aborts.
   * @throws CommandError if the first registration is refused
   */
  async keepRegistered(stop: AbortSignal): Promise<void> {
    while (!stop.aborted) {
      const startedAt = performance.now()
      const isRenewed = (await this.#isListening()) && !stop.aborted && (await this.#renew())
      const pauseMs = isRenewed
        ? startedAt + this.#registration.ttlMs / 3 - performance.now()
        : RETRY_MS
      await pause(Math.max(0, pauseMs), null, { signal: stop }).catch(() => {})
    }
  }

  /** Leaves the pool, and waits up to `waitMs` for the backend's requests to end. Never rejects. */
  async leave(waitMs: number, stopWaiting: AbortSignal): Promise<void> {
    if (!this.#hasTriedToRegister) return
    const { pool, address, ttlMs } = this.#registration
    const deadline = new AbortController()
    const timer = setTimeout(() => deadline.abort(), waitMs)
    stopWaiting.addEventListener('abort', () => deadline.abort())

    if (await this.#deregister(deadline.signal))
      this.#printEvent('left', `${address} has left pool ${pool}`)
    else
      this.#printEvent(
        'late',
        `warning: no agent answers, so ${address} stays in the pool until its registration expires in ${ttlMs / 1000} s`,
      )

    const fetchOpenRequests = (): Promise<OpenRequests> =>
      this.#agents.post(REQUESTS_PATH, { pool, servers: [address] }, OPEN_REQUESTS_TIMEOUT_MS)
    // `pollUntilDrained` polls until the requests have ended. If the deadline comes first, it
    // returns a line for each gateway that still has open requests.
    const stillOpen = deadline.signal.aborted
      ? []
      : await pollUntilDrained(this.#context, fetchOpenRequests, deadline.signal).catch(error => [
          messageOf(error),
        ])
    clearTimeout(timer)
    if (stillOpen.length > 0)
      this.#printEvent('cut', `warning: no longer waiting for ${stillOpen.join('; ')}`)
  }

  /**
   * Deregisters the backend, and returns whether an agent has confirmed that. Each agent is tried
   * at least once. If the backend was ever registered, retries then go on until the registration
   * expires or `deadline` aborts.
   */
  async #deregister(deadline: AbortSignal): Promise<boolean> {
    const { pool, address, ttlMs } = this.#registration
    const expiresAt = performance.now() + ttlMs
    const mayRetry = (): boolean =>
      this.#wasRegistered && !deadline.aborted && performance.now() < expiresAt
    for (let attempt = 0; attempt < this.#agents.count || mayRetry(); attempt++) {
      const call = this.#agents.post(DEREGISTER_PATH, { pool, address }, this.#attemptMs)
      if (await call.then(Boolean, () => false)) return true
      await pause(RETRY_MS)
    }
    return false
  }

  async #isListening(): Promise<boolean> {
    if (!this.#checksListening) return true
    const { address } = this.#registration
    const path = socketPathOf(address)
    const socket = connect(path === null ? (parseHostPort(address) as HostPort) : { path })
    try {
      await once(socket, 'connect', { signal: AbortSignal.timeout(this.#attemptMs) })
      return true
    } catch {
      this.#printEvent('silent', `waiting until ${address} accepts connections`)
      return false
    } finally {
      socket.destroy()
    }
  }

  /** Registers the backend or renews its registration. Returns true on success. */
  async #renew(): Promise<boolean> {
    const { pool, address, ttlMs } = this.#registration
    try {
      this.#hasTriedToRegister = true
      const reply = await this.#agents.post<Registered>(
        REGISTER_PATH,
        this.#registration,
        this.#attemptMs,
      )
      this.#wasRegistered = true

      // If the registration is new, any earlier one has expired. The operator should see that, so
      // the message is printed again even if it was also the last message.
      if (reply.isNew) this.#lastEvent = ''
      const state = reply.state === 'up' ? '' : `; an operator has set it to ${reply.state}`
      const text = `registered ${address} in pool ${pool}, with a lifetime of ${ttlMs / 1000} s`
      this.#printEvent(reply.state, text + state)
    } catch (error) {
      // A permanent refusal ends the command only before the first successful registration. After
      // that, ending the command would also stop a working backend, so the request is retried
      // instead.
      if (!(error instanceof CommandError) || (!this.#wasRegistered && isPermanent(error)))
        throw error
      this.#printEvent(
        'failed',
        `warning: cannot register, retrying: ${error.message.split('\n')[0]}`,
      )
      return false
    }

    if (performance.now() >= this.#refreshAgentsAt) {
      this.#refreshAgentsAt = performance.now() + AGENTS_REFRESH_MS
      await this.#agents.addClusterMembers(this.#attemptMs)
    }
    return true
  }

  /**
   * Prints a message to stderr, because stdout belongs to the backend's process. `event` is a short
   * name for the type of message, which `--json` prints too. The same event is not printed twice in
   * a row.
   */
  #printEvent(event: string, text: string): void {
    if (event === this.#lastEvent) return
    this.#lastEvent = event
    const { json, stderr } = this.#context
    stderr.write(`${json ? JSON.stringify({ event, message: text }) : text}\n`)
  }
}

/**
 * Whether the error would occur again on a retry. `EXIT.failed` means that an agent has refused the
 * request. Status 409 is temporary: it means that an operator has changed the pool at the same
 * moment, or that the leader is not upgraded yet.
 */
function isPermanent({ exitCode, status }: CommandError): boolean {
  return exitCode === EXIT.failed && status !== 409
}
