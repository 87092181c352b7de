/**
 * Active health checks. One member coordinates the checks and the DNS lookups of all pools'
 * backends (`cluster-job.ts`).
 *
 *     pool ─▶ rounds.ts ─▶ pool-monitor.ts ─▶ rule of the kind `health` ─▶ every agent: kinds.ts ─▶
 * its nginx
 *
 * Only a changed verdict is written. Verdicts do not expire, so a gateway that is cut off keeps the
 * last ones, and the next checker continues from them. A staged version of a pool has findings of
 * its own, so a wrong check in it takes no backend from the other gateways.
 */
import { isDeepStrictEqual } from 'node:util'
import type { RuleBook } from '../../changes/rule-book.ts'
import type { Logger } from '../../lib/logger.ts'
import type { Cancel } from '../../os/clock.ts'
import { WakeableTimer } from '../../os/wakeable-timer.ts'
import {
  type ClusterJobOptions,
  type JobLease,
  startClusterJob,
} from '../../platform/cluster-job.ts'
import { HEALTH, POOL, REGISTERED } from './kinds.ts'
import { needsMonitor, type Round, type Rounds, stagedPool } from './rounds.ts'
import type { Health, Pool, RegisteredServers } from './schema.ts'

/** Minimum pause between two searches for pools that are due. */
const PAUSE_MS_MIN = 50
/** Time between two lookups of host names in a pool without a check. */
const LOOKUP_MS = 5_000

export interface HealthCheckerOptions extends Pick<ClusterJobOptions, 'node' | 'clock' | 'logger'> {
  readonly book: RuleBook
  readonly rounds: Pick<Rounds, 'run'>
}

/** The rules on which the findings about one pool depend. */
interface Versions {
  readonly stored: Pool | undefined
  readonly staged: Pool | undefined
  readonly registered: RegisteredServers | undefined
}

interface Watch {
  /** The rules as of the last round. A change makes the next round due at once. */
  readonly versions: Versions
  dueAt: number
  isBusy: boolean
  /** Whether no gateway of the pool's group has responded. */
  isUnchecked: boolean
}

/**
 * Call this on every member.
 * @returns a function that stops the checks
 */
export function startHealthChecks(options: HealthCheckerOptions): Cancel {
  return startClusterJob({
    ...options,
    name: 'health-checks',
    isWanted: () => poolsToWatch(options.book).size > 0,
    run: lease => checkPools(options, lease),
  })
}

/** The result includes pools whose findings still have to be removed. */
function poolsToWatch(book: RuleBook): Set<string> {
  const names = [...book.all(POOL).keys(), ...book.staged.idsOf(POOL.name)].filter(name => {
    const { stored, staged, registered } = versionsOf(book, name)
    return [stored, staged].some(pool => pool && needsMonitor(pool, registered))
  })
  return new Set([...names, ...book.all(HEALTH).keys()])
}

function versionsOf(book: RuleBook, name: string): Versions {
  const stored = book.all(POOL).get(name)
  const registered = book.all(REGISTERED).get(name)
  return { stored, staged: stagedPool(book, name), registered }
}

function isCurrent(book: RuleBook, name: string, { versions }: Watch): boolean {
  const { stored, staged, registered } = versionsOf(book, name)
  return (
    stored === versions.stored && staged === versions.staged && registered === versions.registered
  )
}

async function checkPools(options: HealthCheckerOptions, lease: JobLease): Promise<void> {
  const { book, clock } = options
  const watches = new Map<string, Watch>()
  const failed = new AbortController()
  const timer = new WakeableTimer(clock)
  /** @returns when the pool's next round is due */
  const startIfDue = (name: string, now: number): number => {
    const last = watches.get(name)
    const dueAt = last?.dueAt ?? Number.NEGATIVE_INFINITY
    if (last?.isBusy || now < dueAt) return dueAt
    const versions = versionsOf(book, name)
    const { intervalMs = LOOKUP_MS } = versions.stored?.check ?? versions.staged?.check ?? {}
    const isUnchecked = last?.isUnchecked ?? false
    const watch = { versions, dueAt: now + intervalMs, isBusy: true, isUnchecked }
    watches.set(name, watch)
    runRound(options, lease, name, watch).catch(error => failed.abort(error))
    return watch.dueAt
  }
  /**
   * Null after the rules have changed. The names are cached because thousands of pools may each be
   * due at a different time.
   */
  let names: readonly string[] | null = null
  const readRules = (): readonly string[] => {
    const wanted = poolsToWatch(book)
    for (const [name, watch] of watches) {
      if (!wanted.has(name)) watches.delete(name)
      else if (!isCurrent(book, name, watch)) watch.dueAt = Number.NEGATIVE_INFINITY
    }
    return [...wanted]
  }
  const ends = [lease.signal, failed.signal]
  for (const end of ends) end.addEventListener('abort', () => timer.wake())
  const stopFollowing = book.onChange(() => {
    names = null
    timer.wake()
  })
  try {
    for (names = readRules(); names.length > 0; names ??= readRules()) {
      for (const end of ends) end.throwIfAborted()
      const now = clock.now()
      const dueAt = names.reduce((first, name) => Math.min(first, startIfDue(name, now)), Infinity)
      await timer.pause({ minMs: PAUSE_MS_MIN, maxMs: Math.ceil(dueAt - clock.now()) })
    }
  } finally {
    stopFollowing()
  }
}

async function runRound(
  { book, rounds, logger }: HealthCheckerOptions,
  { signal, guard }: JobLease,
  name: string,
  watch: Watch,
): Promise<void> {
  const { versions } = watch
  const [own, staged] = await Promise.all(
    [versions.stored, versions.staged].map((pool, at) =>
      pool && needsMonitor(pool, versions.registered)
        ? rounds.run(name, pool, at === 1)
        : undefined,
    ),
  )
  const isUnchecked = own === null || staged === null
  if (isUnchecked && !watch.isUnchecked)
    logger.warn(
      { pool: name },
      "no gateway of the pool's group answers, so the last health results are kept",
    )
  watch.isUnchecked = isUnchecked
  const stored = book.all(HEALTH).get(name) ?? null
  const health = own === null ? stored : healthOf(own, staged, versions.staged !== undefined)
  if (!signal.aborted && isCurrent(book, name, watch) && !isDeepStrictEqual(health, stored)) {
    const { kind } = await book.writeBehind({ kind: HEALTH.name, id: name, rule: health }, guard)
    if (kind !== 'changed') throw new Error(`cannot store the health of the pool ${name} (${kind})`)
    logVerdicts(logger, name, health, stored)
  }
  watch.isBusy = false
}

/**
 * The addresses of staged host names are also stored with the others, so that every gateway has
 * them when the change is committed.
 */
function healthOf(
  own: Round | undefined,
  staged: Round | null | undefined,
  isStaged: boolean,
): Health | null {
  const checker = (own ?? staged)?.checker
  if (checker === undefined) return null
  const nothing = { servers: {}, names: {} }
  const health = { checker, ...(own?.findings ?? nothing) }
  if (!isStaged) return health
  const findings = staged?.findings ?? nothing
  return { ...health, names: { ...findings.names, ...health.names }, staged: findings }
}

function logVerdicts(
  logger: Logger,
  name: string,
  health: Health | null,
  stored: Health | null,
): void {
  for (const [server, { healthy, detail }] of Object.entries(health?.servers ?? {})) {
    if (healthy === stored?.servers[server]?.healthy) continue
    if (healthy) logger.info({ pool: name, server }, 'a backend passes its health check')
    else logger.warn({ pool: name, server }, `a backend fails its health check: ${detail}`)
  }
}
