/**
 * An edge that is cut off from the core gets no new verdicts and no new addresses. That does no
 * harm while its requests succeed. When requests to a backend fail, the edge checks that pool
 * itself, and uses the results for its own nginx until the core is back.
 *
 * A thousand edges may do so at once, so the pauses double while no request fails.
 */
import { isDeepStrictEqual } from 'node:util'
import type { RuleBook } from '../../changes/rule-book.ts'
import type { Logger } from '../../lib/logger.ts'
import type { Cancel, Clock } from '../../os/clock.ts'
import { HEALTH, POOL, REGISTERED } from './kinds.ts'
import { PoolMonitor } from './pool-monitor.ts'
import { needsMonitor } from './rounds.ts'
import type { Health, Pool } from './schema.ts'
import { withRegistered } from './servers.ts'
import { SiteRequests } from './site-requests.ts'

const TICK_MS = 1_000
/**
 * An edge whose data is older than this counts as cut off. A change of its parent or of the leader
 * takes less time.
 */
const STALE_MS = 15_000
/** After the core is back, its checks get this long to catch up. */
const HANDOVER_MS = 15_000
const PAUSE_MS_MIN = 10_000
const PAUSE_MS_MAX = 300_000

export interface OwnChecksOptions {
  readonly id: string
  readonly book: Pick<RuleBook, 'here' | 'failingPools' | 'overrule'>
  /** Returns the age of this edge's data. */
  stalenessMs(): number
  readonly clock: Pick<Clock, 'now' | 'every'>
  readonly logger: Logger
}

interface Watch {
  readonly pool: Pool
  checkedAt: number
  pauseMs: number
}

export class OwnChecks {
  readonly #options: OwnChecksOptions
  readonly #watches = new Map<string, Watch>()
  #staleAt = Number.NEGATIVE_INFINITY

  constructor(options: OwnChecksOptions) {
    this.#options = options
  }

  start(): Cancel {
    return this.#options.clock.every(TICK_MS, () => void this.tick())
  }

  /** Resolves when the checks that it has started are done. Never rejects. */
  async tick(): Promise<void> {
    const { book, clock, stalenessMs } = this.#options
    const now = clock.now()
    if (stalenessMs() > STALE_MS) this.#staleAt = now
    for (const [name, { pool }] of this.#watches) {
      if (now - this.#staleAt < HANDOVER_MS && book.here.all(POOL).get(name) === pool) continue
      this.#watches.delete(name)
      book.overrule(HEALTH, name, null)
    }
    if (this.#staleAt !== now) return
    for (const name of book.failingPools()) this.#suspect(name)
    const due = [...this.#watches].filter(([, watch]) => now - watch.checkedAt >= watch.pauseMs)
    await Promise.all(due.map(([name, watch]) => this.#check(name, watch)))
  }

  #suspect(name: string): void {
    const { book, logger } = this.#options
    const pool = book.here.all(POOL).get(name)
    const watch = this.#watches.get(name)
    if (watch !== undefined) watch.pauseMs = Math.max(PAUSE_MS_MIN, pool?.check?.intervalMs ?? 0)
    else if (pool !== undefined && needsMonitor(pool, book.here.all(REGISTERED).get(name))) {
      logger.warn(
        { pool: name },
        'requests fail and no voter is reachable, so this edge checks the pool itself',
      )
      this.#watches.set(name, { pool, checkedAt: -Infinity, pauseMs: PAUSE_MS_MIN / 2 })
    }
  }

  async #check(name: string, watch: Watch): Promise<void> {
    const { id, book, clock } = this.#options
    watch.checkedAt = Number.POSITIVE_INFINITY
    const known = book.here.all(HEALTH).get(name)
    // The pauses are long, so each check decides by itself.
    const usual = new SiteRequests(book.here).checkOf(name, watch.pool)
    const check = usual && { ...usual, rise: 1, fall: 1 }
    const pool = withRegistered({ ...watch.pool, check }, book.here.all(REGISTERED).get(name))
    const health: Health = { checker: id, ...(await new PoolMonitor(known).round(pool)) }
    watch.checkedAt = clock.now()
    watch.pauseMs = Math.min(PAUSE_MS_MAX, 2 * watch.pauseMs)
    if (this.#watches.get(name) === watch && !isDeepStrictEqual(health, known))
      book.overrule(HEALTH, name, health)
  }
}
