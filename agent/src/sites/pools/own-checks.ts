/**
 * Lets an edge run health checks by itself while it is cut off from the core, that is, while it
 * reaches no voter. A cut-off edge
 * gets no new results of health checks and DNS lookups. It keeps using the old results as long as
 * requests succeed. When requests to a pool fail, the edge checks that pool's backends. Until the
 * edge reaches the core again, its nginx uses these results instead of the replicated ones in the
 * pool's `health` rule.
 *
 * A thousand edges may check the same backends at once. So the pause between two checks doubles for
 * as long as no request fails.
 */

import { isDeepStrictEqual } from 'node:util'
import type { Cancel, Clock } from '../../lib/os/clock.ts'
import type { Logger } from '../../lib/pure/logger.ts'
import type { RuleBook } from '../changes/rule-book.ts'
import { withRegistered } from './backends.ts'
import type { Probe, ProbeScheduler } from './checks/scheduler.ts'
import { HEALTH, POOL, REGISTERED } from './kinds.ts'
import { PoolMonitor } from './pool-monitor.ts'
import type { RunProbe } from './probe.ts'
import { needsRounds } from './rounds.ts'
import type { Health, Pool } from './schema.ts'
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
  readonly scheduler: Pick<ProbeScheduler, 'planner'>
  readonly probe: RunProbe
  readonly logger: Logger
}

/** @returns a function that ends the planning */
export function startCutOffEdgeChecks(options: CutOffEdgeChecksOptions): Cancel {
  const { id, book, clock, scheduler, logger } = options
  const setProbes = scheduler.planner()
  const probes = new Map<string, Probe & { readonly pool: Pool }>()
  let failing = new Set<string>()
  let lastCutOffAt = Number.NEGATIVE_INFINITY
  const isCutOff = (): boolean => options.stalenessMs() > STALE_MS

  const probeOf = (name: string, pool: Pool): Probe => {
    const intervalMs = Math.max(PAUSE_MS_MIN, pool.check?.intervalMs ?? 0)
    let pauseMs = intervalMs / 2
    let pausedMs = pauseMs
    const run = async (): Promise<void> => {
      pausedMs += intervalMs
      if (failing.has(name)) pauseMs = intervalMs / 2
      if (!isCutOff() || pausedMs < pauseMs) return
      pausedMs = 0
      pauseMs = Math.min(PAUSE_MS_MAX, Math.max(2 * intervalMs, 2 * pauseMs))

      const known = book.here.all(HEALTH).get(name)
      const monitor = new PoolMonitor(known, options.probe)
      const findings = await monitor.runRound(checkedPool(book, name, pool))
      const health: Health = { checker: id, ...findings }
      if (probes.get(name)?.pool === pool && !isDeepStrictEqual(health, known))
        book.overrule(HEALTH, name, health)
    }
    return { intervalMs, version: [pool], run }
  }

  /** The edge drops its own results when the core has taken over, or when the pool has changed. */
  const dropOutdated = (): void => {
    const isHandedOver = clock.now() - lastCutOffAt >= HANDOVER_MS
    for (const [name, { pool }] of probes) {
      if (!isHandedOver && book.here.all(POOL).get(name) === pool) continue
      probes.delete(name)
      book.overrule(HEALTH, name, null)
    }
  }

  return clock.every(TICK_MS, () => {
    if (isCutOff()) lastCutOffAt = clock.now()
    dropOutdated()
    // A pool is not checked unless it has a health check, a slow start or host names.
    failing = new Set(isCutOff() ? book.failingPools() : [])
    for (const name of failing) {
      const pool = book.here.all(POOL).get(name)
      if (probes.has(name) || !pool || !needsRounds(pool, book.here.all(REGISTERED).get(name)))
        continue
      logger.warn(
        { pool: name },
        'requests fail and no voter is reachable, so this edge checks the pool itself',
      )
      probes.set(name, { ...probeOf(name, pool), pool })
    }
    setProbes(probes)
  })
}

/**
 * Returns the pool with its registered backends, and with its site's headers in the check. The
 * pauses between checks are long, so a single result changes a verdict: `rise` and `fall` are 1.
 */
function checkedPool({ here }: CutOffEdgeChecksOptions['book'], name: string, pool: Pool): Pool {
  const configured = new SiteRequests(here).periodicCheckOf(name, pool)
  const check = configured && { ...configured, rise: 1, fall: 1 }
  return withRegistered({ ...pool, check }, here.all(REGISTERED).get(name))
}
