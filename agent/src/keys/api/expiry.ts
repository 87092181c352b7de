/**
 * Expires the things in the store that have a lifetime: keys with a TTL, sessions, and the lock
 * delay during which an ended session's keys cannot be locked. `ExpiryTimers` keeps the deadlines,
 * and the leader's `Expirer` proposes a log entry for those that are due.
 *
 * A session is a client's lease for locking keys, as in Consul. An `Expiry` identifies one thing
 * that can expire by its `kind` and `id`; the field `index` is the log index at which the thing was
 * created or last renewed. A `Lifetime` is an `Expiry` with its duration.
 */

import { latin1 } from '../../lib/os/buffers.ts'
import type { Cancel, Clock } from '../../lib/os/clock.ts'
import { forEachInTurns } from '../../lib/os/turns.ts'
import type { Logger } from '../../lib/pure/logger.ts'
import { type Expiry, encodeCommand, type Lifetime } from '../../store/api/kv/command.ts'
import type { KvAnswer, KvQuery } from '../../store/api/kv/query.ts'
import type { NodeApi } from '../../store/api/node-api.ts'
import type { ChangeFeed } from '../../store/engines/kv/change-feed.ts'

/** The deadline `at` of a session, key or lock delay, on the clock of the `Expirer`. */
interface ExpiryTimer extends Expiry {
  readonly at: number
}

/**
 * A session lives for twice its TTL after a renewal, as in Consul. Consul's clients renew after
 * half of the TTL, and rely on the extra time when an election or a slow network delays them.
 */
const SESSION_TTL_FACTOR = 2

export class ExpiryTimers {
  #byName = new Map<string, ExpiryTimer>()
  /** No timer is due before this time. */
  #earliest = Number.POSITIVE_INFINITY

  clear(): void {
    this.#byName = new Map()
    this.#earliest = Number.POSITIVE_INFINITY
  }

  /** Starts or restarts a timer with its whole lifetime. */
  start({ lifetimeMs, ...expiry }: Lifetime, now: number): void {
    const at = now + lifetimeMs * (expiry.kind === 'session' ? SESSION_TTL_FACTOR : 1)
    this.#byName.set(timerName(expiry), { ...expiry, at })
    this.#earliest = Math.min(this.#earliest, at)
  }

  /** Replaces all timers. A timer that was running and has not been renewed keeps its deadline. */
  replace(lifetimes: readonly Lifetime[], now: number): Promise<void> {
    const known = this.#byName
    this.clear()
    return forEachInTurns(lifetimes, lifetime => {
      const before = known.get(timerName(lifetime))
      this.start(lifetime, now)
      if (before === undefined || before.index !== lifetime.index) return
      this.#byName.set(timerName(lifetime), before)
      this.#earliest = Math.min(this.#earliest, before.at)
    })
  }

  /** Returns up to `max` timers that are due. */
  due(now: number, max: number): Expiry[] {
    if (now < this.#earliest) return []
    const due: Expiry[] = []
    let earliest = Number.POSITIVE_INFINITY
    for (const { at, kind, id, index } of this.#byName.values()) {
      if (at > now) earliest = Math.min(earliest, at)
      else if (due.push({ kind, id, index }) === max) break
    }
    // A due timer stays in the map until `forget` removes it. So `#earliest` must not move into the
    // future yet, or the next call would skip that timer.
    this.#earliest = due.length > 0 ? now : earliest
    return due
  }

  /** Removes timers that have expired, unless they were renewed meanwhile. */
  forget(expiries: readonly Expiry[]): void {
    for (const expiry of expiries) {
      const name = timerName(expiry)
      if (this.#byName.get(name)?.index === expiry.index) this.#byName.delete(name)
    }
  }
}

function timerName({ kind, id }: Expiry): string {
  return `${kind} ${latin1(id)}`
}

export interface ExpirerOptions {
  readonly node: Pick<NodeApi<KvQuery, KvAnswer>, 'status' | 'query' | 'propose'>
  /** The change feed, which holds the latest changes of keys and lifetimes in memory. */
  readonly feed: ChangeFeed
  readonly clock: Clock
  readonly logger: Logger
}

/** How often the leader checks the timers. Things expire late by up to this time. */
const TICK_MS = 250
/**
 * The timers advance by at most this much in one tick. A longer gap means that the process was
 * blocked. Renewals may then be waiting in its sockets, and their sessions must not expire.
 */
const STEP_MS_MAX = 2 * TICK_MS
/** The maximum number of expired things in one log entry. */
const EXPIRIES_PER_ENTRY_MAX = 512

/**
 * Lets sessions, keys with a time to live, and lock delays expire.
 *
 * Only the leader does this. It measures each lifetime with its own monotonic clock, from the
 * moment at which it saw the session or key created or renewed, and a new leader restarts every
 * timer with its full lifetime. So no wall clock matters, and nothing expires too early. An expiry
 * is a write through the log and names the index of the last renewal: if a newer renewal comes
 * first, the expiry has no effect.
 */
export class Expirer {
  readonly #options: ExpirerOptions
  readonly #timers = new ExpiryTimers()
  #cancel: Cancel | null = null
  /** The term in which this node leads and has read all lifetimes, or null if it does not lead. */
  #term: number | null = null
  /** The last index that was read from the change feed. */
  #followedIndex = 0
  /** The monotonic time of the last tick. */
  #tickedAt = 0
  /** The time for all timers. It does not advance while the process is blocked. */
  #now = 0
  #busy = false

  constructor(options: ExpirerOptions) {
    this.#options = options
  }

  start(): void {
    this.#tickedAt = this.#options.clock.now()
    this.#cancel = this.#options.clock.every(TICK_MS, () => void this.#tick())
  }

  stop(): void {
    this.#cancel?.()
    this.#cancel = null
  }

  async #tick(): Promise<void> {
    const { node, clock, logger } = this.#options
    const clockMs = clock.now()
    this.#now += Math.min(clockMs - this.#tickedAt, STEP_MS_MAX)
    this.#tickedAt = clockMs

    if (this.#busy) return
    this.#busy = true
    try {
      const { role, term } = node.status()
      if (role === 'leader') await this.#expireAsLeader(term)
      else this.#term = null
    } catch (error) {
      // If the state machine has failed, the node stops and reports the reason itself.
      logger.warn(
        { err: error },
        'cannot check for expired sessions and keys, so they may be deleted late; the agent will try again',
      )
    } finally {
      this.#busy = false
    }
  }

  async #expireAsLeader(term: number): Promise<void> {
    if (this.#term !== term) {
      this.#timers.clear()
      this.#term = term
      await this.#readAllLifetimes()
    } else if (!this.#readNewLifetimes()) await this.#readAllLifetimes()

    const due = this.#timers.due(this.#now, EXPIRIES_PER_ENTRY_MAX)
    if (due.length > 0 && this.#cancel !== null) await this.#proposeExpiry(due)
  }

  /**
   * Reads new lifetimes from the change feed.
   * @returns false if the feed no longer has all of them
   */
  #readNewLifetimes(): boolean {
    const { feed } = this.#options
    const lifetimes = feed.readLifetimes(this.#followedIndex)
    if (lifetimes === null) return false
    for (const lifetime of lifetimes) this.#timers.start(lifetime, this.#now)
    this.#followedIndex = feed.appliedIndex
    return true
  }

  async #readAllLifetimes(): Promise<void> {
    const { node } = this.#options
    const answer = await node.query({ kind: 'lifetimes' })
    if (answer.kind !== 'lifetimes') return
    await this.#timers.replace(answer.lifetimes, this.#now)
    this.#followedIndex = answer.applied.index
  }

  async #proposeExpiry(expiries: readonly Expiry[]): Promise<void> {
    const command = encodeCommand({ kind: 'expire', expiries })
    const outcome = await this.#options.node.propose(command)
    // After any other outcome the timers stay due, and the next tick tries again.
    if (outcome.kind === 'applied') this.#timers.forget(expiries)
  }
}
