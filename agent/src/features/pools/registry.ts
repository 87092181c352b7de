/**
 * Backends that register themselves. The log records only when they join and leave, as a rule of
 * the kind `registered`. The leader keeps the renewals in memory, so they cause no log entry, no
 * compiling and no reload.
 *
 * What must never happen: a backend is removed because it had no way to renew. So a lifetime counts
 * down only while this member leads and runs, and a new leader restarts all lifetimes.
 */
import { isDeepStrictEqual } from 'node:util'
import type { RuleBook } from '../../changes/rule-book.ts'
import { messageOf } from '../../lib/error-message.ts'
import type { Logger } from '../../lib/logger.ts'
import type { RuleChange } from '../../model/rules/api-types.ts'
import type { NodeApi } from '../../node/node-api.ts'
import type { Cancel, Clock } from '../../os/clock.ts'
import { oneAtATime } from '../../os/one-at-a-time.ts'
import { type Indexed, registeredChange, type StoredPool } from './edits.ts'
import { POOL, REGISTERED } from './kinds.ts'
import type { Pool, RegisteredServer, RegisteredServers } from './schema.ts'

const TICK_MS = 250
/** Extra time for the backends to find a new leader. */
const TAKEOVER_MS = 5_000

export interface RegistryOptions {
  readonly book: Pick<RuleBook, 'all' | 'current' | 'write'>
  readonly node: Pick<NodeApi<never, unknown>, 'status'>
  readonly clock: Pick<Clock, 'every'>
  readonly logger: Logger
}

type Stored = Omit<StoredPool, 'pool'> & { readonly pool: Indexed<Pool | undefined> }

export class Registry {
  /**
   * Serializes changes of `registered` rules, so that hundreds of backends that start at once do
   * not conflict.
   */
  readonly inTurn = oneAtATime()
  readonly #options: RegistryOptions
  /** Time in ms since each backend's last renewal, counted in ticks and keyed by `POOL ADDRESS`. */
  #ages = new Map<string, number>()
  /** The term in which this member leads, or 0 if it does not lead. */
  #term = 0
  #isExpiring = false

  constructor(options: RegistryOptions) {
    this.#options = options
  }

  /** Call this on every member. */
  start(): Cancel {
    return this.#options.clock.every(TICK_MS, () => this.#tick())
  }

  renew(pool: string, address: string): void {
    const key = `${pool} ${address}`
    this.#ages.set(key, Math.min(0, this.#ages.get(key) ?? 0))
  }

  async stored(id: string): Promise<Stored> {
    const rules = await this.#options.book.current()
    const [pool, registered] = [POOL, REGISTERED].map(kind => rules.stored(kind).get(id))
    return {
      id,
      pool: { rule: pool?.rule as Pool | undefined, index: pool?.index ?? 0 },
      registered: {
        rule: registered?.rule as RegisteredServers | undefined,
        index: registered?.index ?? 0,
      },
    }
  }

  #tick(): void {
    const { node, book } = this.#options
    const { role, term, ready } = node.status()
    const isNew = term !== this.#term
    this.#term = role === 'leader' && ready ? term : 0
    if (this.#term === 0) return
    const ages = new Map<string, number>()
    const due: string[] = []
    for (const [pool, { servers }] of book.all(REGISTERED)) {
      for (const { address } of servers) {
        const key = `${pool} ${address}`
        ages.set(key, isNew ? -TAKEOVER_MS : (this.#ages.get(key) ?? 0) + TICK_MS)
      }
      if (servers.some(server => isOver(ages, pool, server))) due.push(pool)
    }
    this.#ages = ages
    if (due.length > 0 && !this.#isExpiring) void this.#expireAll(due)
  }

  async #expireAll(pools: readonly string[]): Promise<void> {
    this.#isExpiring = true
    try {
      for (const pool of pools) await this.inTurn(() => this.#expire(pool))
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
    const { registered } = await this.stored(pool)
    const servers = registered.rule?.servers ?? []
    const dead = servers.filter(server => isOver(this.#ages, pool, server))
    if (dead.length === 0) return
    const living = servers.filter(server => !dead.includes(server))
    const { kind } = await book.write([registeredChange(pool, registered, living)])
    for (const { address: server, ttlMs } of kind === 'changed' ? dead : [])
      logger.warn(
        { pool, server },
        `removed a backend that has not renewed its registration for ${ttlMs / 1000} s`,
      )
  }
}

function isOver(
  ages: ReadonlyMap<string, number>,
  pool: string,
  server: RegisteredServer,
): boolean {
  return (ages.get(`${pool} ${server.address}`) ?? 0) > server.ttlMs
}

/**
 * Returns the changes for a registration; a renewal needs none. The backend keeps the state that an
 * operator has given it.
 */
export function registration(stored: Stored, wish: Omit<RegisteredServer, 'state'>): RuleChange[] {
  const { id, pool, registered } = stored
  const servers = registered.rule?.servers ?? []
  const old = servers.find(({ address }) => address === wish.address)
  const server = { ...wish, state: old?.state ?? 'up' }
  const after = old ? servers.map(each => (each === old ? server : each)) : [...servers, server]
  return [
    ...(pool.rule ? [] : [{ kind: POOL.name, id, index: 0, rule: { servers: [] } }]),
    ...(isDeepStrictEqual(old, server) ? [] : [registeredChange(id, registered, after)]),
  ]
}
