/**
 * A backend's membership in a pool, for `pool register`. The backend joins when it listens, renews
 * while it listens, and leaves gracefully.
 */
import { once } from 'node:events'
import { connect } from 'node:net'
import { setTimeout as pause } from 'node:timers/promises'
import { CommandError, EXIT } from '../../../cli/command-error.ts'
import type { Context } from '../../../cli/context.ts'
import { messageOf } from '../../../lib/error-message.ts'
import {
  DEREGISTER_PATH,
  type OpenRequests,
  REGISTER_PATH,
  REQUESTS_PATH,
  type Registered,
  type Registration,
} from '../../../model/pools/api-types.ts'
import { type HostPort, parseHostPort } from '../../../os/sockets.ts'
import { socketPathOf } from '../addresses.ts'
import { Agents } from './agents.ts'
import { awaitEnd } from './drain-wait.ts'

const RETRY_MS = 250
const ATTEMPT_MS_MAX = 3_000
/** A member that hangs delays the response about open requests by 5 s. */
const SURVEY_MS = 8_000
const LEARN_EVERY_MS = 300_000

export type Wish = Registration & { readonly ttlMs: number }

export class Membership {
  readonly #context: Context
  readonly #wish: Wish
  readonly #probes: boolean
  readonly #agents: Agents
  /**
   * Timeout of one attempt, chosen so that several attempts fit into the registration's lifetime.
   */
  readonly #attemptMs: number
  #hasAsked = false
  #hasJoined = false
  #learnAt = 0
  /** The last event that was printed. */
  #news = ''

  constructor(context: Context, wish: Wish, probes: boolean) {
    this.#context = context
    this.#wish = wish
    this.#probes = probes
    this.#agents = new Agents(context.client)
    this.#attemptMs = Math.min(wish.ttlMs / 4, ATTEMPT_MS_MAX)
  }

  /**
   * Keeps the backend registered until `stop` aborts.
   * @throws CommandError if the first registration is refused
   */
  async keep(stop: AbortSignal): Promise<void> {
    while (!stop.aborted) {
      const startedAt = performance.now()
      const isRenewed = (await this.#isListening()) && !stop.aborted && (await this.#renew())
      const pauseMs = isRenewed ? startedAt + this.#wish.ttlMs / 3 - performance.now() : RETRY_MS
      await pause(Math.max(0, pauseMs), null, { signal: stop }).catch(() => {})
    }
  }

  /** Leaves the pool, and waits for the backend's requests to end. Never rejects. */
  async leave(waitMs: number, hurry: AbortSignal): Promise<void> {
    if (!this.#hasAsked) return
    const { pool, address, ttlMs } = this.#wish
    const limit = new AbortController()
    const timer = setTimeout(() => limit.abort(), waitMs)
    hurry.addEventListener('abort', () => limit.abort())
    if (await this.#deregister(limit.signal)) this.#say('left', `${address} has left pool ${pool}`)
    else
      this.#say(
        'late',
        `warning: no agent answers, so ${address} stays in the pool until its registration expires in ${ttlMs / 1000} s`,
      )
    const ask = (): Promise<OpenRequests> =>
      this.#agents.post(REQUESTS_PATH, { pool, servers: [address] }, SURVEY_MS)
    const left = limit.signal.aborted
      ? []
      : await awaitEnd(this.#context, ask, limit.signal).catch(error => [messageOf(error)])
    clearTimeout(timer)
    if (left.length > 0) this.#say('cut', `warning: no longer waiting for ${left.join('; ')}`)
  }

  /** Tries each agent, and keeps retrying while the registration's lifetime and `limit` allow. */
  async #deregister(limit: AbortSignal): Promise<boolean> {
    const { pool, address, ttlMs } = this.#wish
    const end = performance.now() + ttlMs
    const mayGoOn = (): boolean => this.#hasJoined && !limit.aborted && performance.now() < end
    for (let attempt = 0; attempt < this.#agents.count || mayGoOn(); attempt++) {
      const call = this.#agents.post(DEREGISTER_PATH, { pool, address }, this.#attemptMs)
      if (await call.then(Boolean, () => false)) return true
      await pause(RETRY_MS)
    }
    return false
  }

  async #isListening(): Promise<boolean> {
    if (!this.#probes) return true
    const { address } = this.#wish
    const path = socketPathOf(address)
    const socket = connect(path === null ? (parseHostPort(address) as HostPort) : { path })
    try {
      await once(socket, 'connect', { signal: AbortSignal.timeout(this.#attemptMs) })
      return true
    } catch {
      this.#say('silent', `waiting until ${address} accepts connections`)
      return false
    } finally {
      socket.destroy()
    }
  }

  async #renew(): Promise<boolean> {
    const { pool, address, ttlMs } = this.#wish
    try {
      this.#hasAsked = true
      const reply = await this.#agents.post<Registered>(REGISTER_PATH, this.#wish, this.#attemptMs)
      this.#hasJoined = true
      if (reply.isNew) this.#news = ''
      const state = reply.state === 'up' ? '' : `; an operator has set it to ${reply.state}`
      const text = `registered ${address} in pool ${pool}, with a lifetime of ${ttlMs / 1000} s`
      this.#say(reply.state, text + state)
    } catch (error) {
      // After the first registration, no refusal may stop a working backend.
      if (!(error instanceof CommandError) || (!this.#hasJoined && isFinal(error))) throw error
      this.#say('failed', `warning: cannot register, retrying: ${error.message.split('\n')[0]}`)
      return false
    }
    if (performance.now() >= this.#learnAt) {
      this.#learnAt = performance.now() + LEARN_EVERY_MS
      await this.#agents.learn(this.#attemptMs)
    }
    return true
  }

  /**
   * Prints to stderr, because stdout belongs to the backend. The same event is not printed twice in
   * a row.
   */
  #say(news: string, text: string): void {
    if (news === this.#news) return
    this.#news = news
    const { json, stderr } = this.#context
    stderr.write(`${json ? JSON.stringify({ event: news, message: text }) : text}\n`)
  }
}

/**
 * Status 409 is retried: an operator has changed the pool at the same moment, or the leader is not
 * upgraded yet.
 */
function isFinal({ exitCode, status }: CommandError): boolean {
  return exitCode === EXIT.failed && status !== 409
}
