/**
 * Lets an edge run health checks by itself while it is cut off from the core, that is, while it
 * reaches no voter. An edge is a node that follows the log without being a member. A cut-off edge
 * gets no new results of health checks and DNS lookups. It keeps using the old results as long as
 * requests succeed. When requests to a pool fail, the edge checks that pool's backends. Until the
 * edge reaches the core again, its nginx uses these results instead of the replicated ones in the
 * pool's `health` rule.
 *
 * A thousand edges may check the same backends at once. So the pause between two checks doubles for
 * as long as no request fails.
 */
import { isDeepStrictEqual } from 'node:util'
import type { Logger } from '../../../shared/lib/logger.ts'
import type { Cancel, Clock } from '../../../shared/os/clock.ts'
import type { RuleBook } from '../../changes/rule-book.ts'
import { HEALTH, POOL, REGISTERED } from './kinds.ts'
import { PoolMonitor } from './pool-monitor.ts'
import { needsRounds } from './rounds.ts'
import type { Health, Pool } from './schema.ts'
import { withRegistered } from './servers.ts'
import { SiteRequests } from './site-requests.ts'

const TICK_MS = 1_000
/**
 * An edge whose data is older than this counts as cut off. The limit is longer than an election
 * takes, and longer than the edge needs to switch to another parent (the node from which it gets
 * the log).
 */
const STALE_MS = 15_000
/**
 * After the edge reaches the core again, it keeps its own results for this long. That gives the
 * core time to check the backends again.
 */
const HANDOVER_MS = 15_000
const PAUSE_MS_MIN = 10_000
const PAUSE_MS_MAX = 300_000

export interface CutOffEdgeChecksOptions {
  /** This edge's name. */
  readonly id: string
  /**
   * `here` has the rules that apply on this edge, and `failingPools` lists the pools whose requests
   * fail. `overrule` replaces a rule on this edge alone; passing null restores the replicated rule.
   */
  readonly book: Pick<RuleBook, 'here' | 'failingPools' | 'overrule'>
  /** Returns the age of this edge's data. */
  stalenessMs(): number
  readonly clock: Pick<Clock, 'now' | 'every'>
  readonly logger: Logger
}

/** The schedule of a pool that this edge checks. */
interface Schedule {
  readonly pool: Pool
  /** The time at which the last check ended. It is infinite while a check is running. */
  checkedAt: number
  pauseMs: number
}

export class CutOffEdgeChecks {
  readonly #options: CutOffEdgeChecksOptions
  readonly #schedules = new Map<string, Schedule>()
  #lastCutOffAt = Number.NEGATIVE_INFINITY

  constructor(options: CutOffEdgeChecksOptions) {
    this.#options = options
  }

  start(): Cancel {
    return this.#options.clock.every(TICK_MS, () => void this.tick())
  }

  /** Runs the checks that are due, and resolves when they are done. Never rejects. */
  async tick(): Promise<void> {
    const { book, clock, stalenessMs } = this.#options
    const now = clock.now()
    if (stalenessMs() > STALE_MS) this.#lastCutOffAt = now

    // The edge drops its own results when the core has taken over, or when the pool has changed.
    for (const [name, { pool }] of this.#schedules) {
      if (now - this.#lastCutOffAt < HANDOVER_MS && book.here.all(POOL).get(name) === pool) continue
      this.#schedules.delete(name)
      book.overrule(HEALTH, name, null)
    }

    const isCutOff = this.#lastCutOffAt === now
    if (!isCutOff) return
    for (const name of book.failingPools()) this.#noteFailingRequests(name)
    const due = [...this.#schedules].filter(
      ([, schedule]) => now - schedule.checkedAt >= schedule.pauseMs,
    )
    await Promise.all(due.map(([name, schedule]) => this.#check(name, schedule)))
  }

  /**
   * Schedules checks of the pool. If the pool has a schedule already, its pause goes back to the
   * minimum. A pool is not checked unless it has a health check, a slow start or host names.
   */
  #noteFailingRequests(name: string): void {
    const { book, logger } = this.#options
    const pool = book.here.all(POOL).get(name)
    const schedule = this.#schedules.get(name)
    if (schedule !== undefined)
      schedule.pauseMs = Math.max(PAUSE_MS_MIN, pool?.check?.intervalMs ?? 0)
    else if (pool !== undefined && needsRounds(pool, book.here.all(REGISTERED).get(name))) {
      logger.warn(
        { pool: name },
        'requests fail and no voter is reachable, so this edge checks the pool itself',
      )
      // The first check runs at once, and doubles the pause to `PAUSE_MS_MIN`.
      this.#schedules.set(name, { pool, checkedAt: -Infinity, pauseMs: PAUSE_MS_MIN / 2 })
    }
  }

  async #check(name: string, schedule: Schedule): Promise<void> {
    const { id, book, clock } = this.#options
    schedule.checkedAt = Number.POSITIVE_INFINITY
    const known = book.here.all(HEALTH).get(name)

    // The pauses between checks are long, so a single result must be enough to mark a backend as
    // healthy or unhealthy. That is why `rise` and `fall`, the numbers of passes and failures
    // needed, are set to 1. `checkOf` returns the pool's health check, with the headers of the
    // pool's site.
    const configured = new SiteRequests(book.here).checkOf(name, schedule.pool)
    const check = configured && { ...configured, rise: 1, fall: 1 }
    const pool = withRegistered({ ...schedule.pool, check }, book.here.all(REGISTERED).get(name))
    // `runRound` looks up and checks every backend once, including those that registered
    // themselves.
    const health: Health = { checker: id, ...(await new PoolMonitor(known).runRound(pool)) }

    schedule.checkedAt = clock.now()
    schedule.pauseMs = Math.min(PAUSE_MS_MAX, 2 * schedule.pauseMs)
    if (this.#schedules.get(name) === schedule && !isDeepStrictEqual(health, known))
      book.overrule(HEALTH, name, health)
  }
}
