/**
 * Tracks the backends that register themselves (`raft-nginx pool register`), and removes those that
 * do not renew their registration within its lifetime, `ttlMs`. backend-routes.ts reports the
 * renewals. The log records only when backends join and leave, as a rule of the kind `registered`.
 * The leader keeps the renewals in memory, so they cause no log entry, no compiling and no reload.
 *
 * A backend must not be removed if it could not renew because the cluster had no working leader. So
 * a lifetime counts down only while this member is the leader, and a new leader restarts all
 * lifetimes.
 */

import { isDeepStrictEqual } from 'node:util'
import type { Cancel, Clock } from '../../lib/os/clock.ts'
import { oneAtATime } from '../../lib/os/one-at-a-time.ts'
import { messageOf } from '../../lib/pure/error-message.ts'
import type { Logger } from '../../lib/pure/logger.ts'
import type { NodeApi } from '../../store/api/node-api.ts'
import type { RuleBook } from '../changes/rule-book.ts'
import type { CommonFields, RuleChange } from '../model/rules/api-types.ts'
import type { RuleKind } from '../model/rules/kind.ts'
import { type Indexed, registeredChange, type StoredPool } from './backends.ts'
import { POOL, REGISTERED } from './kinds.ts'
import type { Pool, RegisteredBackend } from './schema.ts'

const TICK_MS = 250
/** After an election, every lifetime is this much longer, so backends can find the new leader. */
const TAKEOVER_MS = 5_000

export interface RegistryOptions {
  readonly book: Pick<RuleBook, 'all' | 'current' | 'write'>
  readonly node: Pick<NodeApi<never, unknown>, 'status'>
  readonly clock: Pick<Clock, 'every'>
  readonly logger: Logger
}

/** The two rules of a pool, `pool` and `registered`. Either may be missing. */
type StoredPoolRules = Omit<StoredPool, 'pool'> & { readonly pool: Indexed<Pool | undefined> }

export class Registry {
  /**
   * Runs a task after all tasks that were queued before it. All writes of `registered` rules use
   * this queue. Otherwise, the writes for hundreds of backends that start at once would conflict.
   */
  readonly enqueue = oneAtATime()
  readonly #options: RegistryOptions
  /**
   * The time in ms since each backend's last renewal, keyed by `POOL ADDRESS`. Each tick increases
   * these ages. After an election they start at `-TAKEOVER_MS`.
   */
  #ages = new Map<string, number>()
  /** The term in which this member leads, or 0 if it does not lead. */
  #term = 0
  #isExpiring = false

  constructor(options: RegistryOptions) {
    this.#options = options
  }

  /** Starts the timer. Every member runs it, but it acts only on the leader. */
  start(): Cancel {
    return this.#options.clock.every(TICK_MS, () => this.#tick())
  }

  /**
   * Restarts a backend's lifetime. The backend keeps what is left of the extra time that it got
   * after an election (a negative age).
   */
  renew(pool: string, address: string): void {
    const key = `${pool} ${address}`
    this.#ages.set(key, Math.min(0, this.#ages.get(key) ?? 0))
  }

  /** Returns the current `pool` and `registered` rules of a pool, each with its log index. */
  async readPoolRules(id: string): Promise<StoredPoolRules> {
    const rules = await this.#options.book.current()
    const indexed = <Rule extends CommonFields>(
      kind: RuleKind<Rule>,
    ): Indexed<Rule | undefined> => {
      const { rule, index = 0 } = rules.stored(kind).get(id) ?? {}
      return { rule: rule as Rule | undefined, index }
    }
    return { id, pool: indexed(POOL), registered: indexed(REGISTERED) }
  }

  #tick(): void {
    const { node, book } = this.#options
    const { role, term, ready } = node.status()
    const isNewTerm = term !== this.#term
    // `ready` means that this node has caught up with the log.
    this.#term = role === 'leader' && ready ? term : 0
    if (this.#term === 0) return

    const before = this.#ages
    this.#ages = new Map()
    const poolsWithExpired: string[] = []
    for (const [pool, { servers }] of book.all(REGISTERED)) {
      for (const { address } of servers) {
        const key = `${pool} ${address}`
        this.#ages.set(key, isNewTerm ? -TAKEOVER_MS : (before.get(key) ?? 0) + TICK_MS)
      }
      if (servers.some(backend => this.#hasExpired(pool, backend))) poolsWithExpired.push(pool)
    }
    if (poolsWithExpired.length > 0 && !this.#isExpiring) void this.#expireAll(poolsWithExpired)
  }

  #hasExpired(pool: string, { address, ttlMs }: RegisteredBackend): boolean {
    return (this.#ages.get(`${pool} ${address}`) ?? 0) > ttlMs
  }

  async #expireAll(pools: readonly string[]): Promise<void> {
    this.#isExpiring = true
    try {
      for (const pool of pools) await this.enqueue(() => this.#expire(pool))
    } catch (error) {
      this.#options.logger.warn(
        {},
        `cannot remove backends whose registration has expired: ${messageOf(error)}; they stay in their pools until a later attempt succeeds`,
      )
    }
    this.#isExpiring = false
  }

  async #expire(pool: string): Promise<void> {
    const { book, logger } = this.#options
    const { registered } = await this.readPoolRules(pool)
    const backends = registered.rule?.servers ?? []
    const expired = backends.filter(backend => this.#hasExpired(pool, backend))
    if (expired.length === 0) return

    const remaining = backends.filter(backend => !expired.includes(backend))
    const { kind: outcome } = await book.write([registeredChange(pool, registered, remaining)])
    // The outcome `changed` means that the write was committed.
    for (const { address: server, ttlMs } of outcome === 'changed' ? expired : [])
      logger.warn(
        { pool, server },
        `removed a backend that has not renewed its registration for ${ttlMs / 1000} s`,
      )
  }
}

/**
 * Returns the changes that register a backend, and that create its pool if necessary. The list is
 * empty for a mere renewal. A backend that an operator has drained or taken down keeps that state.
 */
export function registrationChanges(
  stored: StoredPoolRules,
  requested: Omit<RegisteredBackend, 'state'>,
): RuleChange[] {
  const { id, pool, registered } = stored
  const backends = registered.rule?.servers ?? []
  const old = backends.find(({ address }) => address === requested.address)
  const backend = { ...requested, state: old?.state ?? 'up' }
  const after = old
    ? backends.map(other => (other === old ? backend : other))
    : [...backends, backend]
  return [
    // With `index: 0`, the write succeeds only if the pool still does not exist.
    ...(pool.rule ? [] : [{ kind: POOL.name, id, index: 0, rule: { servers: [] } }]),
    ...(isDeepStrictEqual(old, backend) ? [] : [registeredChange(id, registered, after)]),
  ]
}
