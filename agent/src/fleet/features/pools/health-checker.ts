/**
 * Schedules the active health checks and the DNS lookups of all pools' backends, and stores the
 * results. It runs on one member at a time, as a job of platform/cluster-job.ts. A round checks all
 * backends of one pool once. A verdict says whether one backend is healthy.
 *
 *     this file ─► rounds.ts ─► pool-monitor.ts ─► a rule of the kind `health` ─► every gateway
 *
 * The `health` rule is written only when it changes. Verdicts do not expire. So a gateway that is
 * cut off keeps the last verdicts, and the next member that runs the job continues from them.
 *
 * While a rollout tries a change on some gateways, a pool has two versions: the stored one, and the
 * staged one with the change. Each version has its own results. So a wrong health check in the
 * staged version does not take backends out on the gateways that still use the stored version.
 *
 * `REGISTERED` is the kind of rule that has the backends that have registered themselves in a pool.
 */
import { isDeepStrictEqual } from 'node:util'
import type { Logger } from '../../../shared/lib/logger.ts'
import type { Cancel } from '../../../shared/os/clock.ts'
import { WakeableTimer } from '../../../shared/os/wakeable-timer.ts'
import {
  type ClusterJobOptions,
  type JobLease,
  startClusterJob,
} from '../../../store/platform/cluster-job.ts'
import type { RuleBook } from '../../changes/rule-book.ts'
import { HEALTH, POOL, REGISTERED } from './kinds.ts'
import { needsRounds, type Round, type Rounds, stagedPool } from './rounds.ts'
import type { Health, Pool, RegisteredServers } from './schema.ts'

/** Minimum pause between two searches for pools that are due. */
const PAUSE_MS_MIN = 50
/** Time between two lookups of host names in a pool without a check. */
const LOOKUP_MS = 5_000

export interface HealthCheckerOptions extends Pick<ClusterJobOptions, 'node' | 'clock' | 'logger'> {
  /** The rule book, through which rules are read and written. */
  readonly book: RuleBook
  readonly rounds: Pick<Rounds, 'run'>
}

/** The two versions of a pool, and the registered backends that both versions share. */
interface PoolVersions {
  readonly stored: Pool | undefined
  readonly staged: Pool | undefined
  readonly registered: RegisteredServers | undefined
}

/** The schedule of one pool. */
interface Schedule {
  /**
   * The pool's rules at the start of the last round. If they change, a new round is due at once.
   */
  readonly versions: PoolVersions
  dueAt: number
  /** True while a round is running. */
  isBusy: boolean
  /** True if no gateway of the pool's group responded in the last round. */
  isUnchecked: boolean
}

/**
 * Starts the job of health checks. Every member calls this function, and the cluster lets one
 * member run the job.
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

/** Returns the pools that need rounds, and those whose outdated `health` rule must be removed. */
function poolsToWatch(book: RuleBook): Set<string> {
  const names = [...book.all(POOL).keys(), ...book.staged.idsOf(POOL.name)].filter(name => {
    const { stored, staged, registered } = versionsOf(book, name)
    // A pool needs rounds if it has a health check, a slow start, or a backend with a host name.
    return [stored, staged].some(pool => pool && needsRounds(pool, registered))
  })
  return new Set([...names, ...book.all(HEALTH).keys()])
}

function versionsOf(book: RuleBook, name: string): PoolVersions {
  const stored = book.all(POOL).get(name)
  const registered = book.all(REGISTERED).get(name)
  return { stored, staged: stagedPool(book, name), registered }
}

/** Whether the pool's rules are unchanged since its last round began. */
function hasSameRules(book: RuleBook, name: string, { versions }: Schedule): boolean {
  const { stored, staged, registered } = versionsOf(book, name)
  return (
    stored === versions.stored && staged === versions.staged && registered === versions.registered
  )
}

/**
 * Starts each pool's rounds when they are due, until no pool needs them or `lease` ends. The lease
 * is this member's right to run the job.
 */
async function checkPools(options: HealthCheckerOptions, lease: JobLease): Promise<void> {
  const { book, clock } = options
  const schedules = new Map<string, Schedule>()
  const failed = new AbortController()
  const timer = new WakeableTimer(clock)

  /** Starts a round of the pool if one is due, and returns the time of its next round. */
  const startIfDue = (name: string, now: number): number => {
    const last = schedules.get(name)
    const dueAt = last?.dueAt ?? Number.NEGATIVE_INFINITY
    if (last?.isBusy || now < dueAt) return dueAt
    const versions = versionsOf(book, name)
    const { intervalMs = LOOKUP_MS } = versions.stored?.check ?? versions.staged?.check ?? {}
    const isUnchecked = last?.isUnchecked ?? false
    const schedule = { versions, dueAt: now + intervalMs, isBusy: true, isUnchecked }
    schedules.set(name, schedule)
    runRound(options, lease, name, schedule).catch(error => failed.abort(error))
    return schedule.dueAt
  }

  /**
   * The pools to watch, or null after the rules have changed. The list is cached, because the loop
   * below runs often if thousands of pools are due at different times.
   */
  let names: readonly string[] | null = null
  const readRules = (): readonly string[] => {
    const watched = poolsToWatch(book)
    for (const [name, schedule] of schedules) {
      if (!watched.has(name)) schedules.delete(name)
      else if (!hasSameRules(book, name, schedule)) schedule.dueAt = Number.NEGATIVE_INFINITY
    }
    return [...watched]
  }

  const stopSignals = [lease.signal, failed.signal]
  for (const signal of stopSignals) signal.addEventListener('abort', () => timer.wake())
  const unsubscribe = book.onChange(() => {
    names = null
    timer.wake()
  })

  try {
    for (names = readRules(); names.length > 0; names ??= readRules()) {
      for (const signal of stopSignals) signal.throwIfAborted()
      const now = clock.now()
      const dueAt = names.reduce(
        (earliest, name) => Math.min(earliest, startIfDue(name, now)),
        Infinity,
      )
      await timer.pause({ minMs: PAUSE_MS_MIN, maxMs: Math.ceil(dueAt - clock.now()) })
    }
  } finally {
    unsubscribe()
  }
}

/** Checks both versions of a pool once, and writes its `health` rule if the results differ. */
async function runRound(
  { book, rounds, logger }: HealthCheckerOptions,
  { signal, guard }: JobLease,
  name: string,
  schedule: Schedule,
): Promise<void> {
  const { versions } = schedule
  const check = (pool: Pool | undefined, isStaged: boolean) =>
    pool && needsRounds(pool, versions.registered) ? rounds.run(name, pool, isStaged) : undefined
  // A result is undefined if that version needs no round, and null if no gateway has responded.
  const [storedRound, stagedRound] = await Promise.all([
    check(versions.stored, false),
    check(versions.staged, true),
  ])

  const isUnchecked = storedRound === null || stagedRound === null
  if (isUnchecked && !schedule.isUnchecked)
    logger.warn(
      { pool: name },
      "no gateway of the pool's group answers, so the last health results are kept",
    )
  schedule.isUnchecked = isUnchecked

  const stored = book.all(HEALTH).get(name) ?? null
  const health =
    storedRound === null
      ? stored
      : buildHealthRule(storedRound, stagedRound, versions.staged !== undefined)
  if (!signal.aborted && hasSameRules(book, name, schedule) && !isDeepStrictEqual(health, stored)) {
    // `writeBehind` lets the operators' pending writes go first. `guard` makes the write fail if
    // another member has taken over the job.
    const { kind } = await book.writeBehind({ kind: HEALTH.name, id: name, rule: health }, guard)
    if (kind !== 'changed') throw new Error(`cannot store the health of the pool ${name} (${kind})`)
    logVerdicts(logger, name, health, stored)
  }
  schedule.isBusy = false
}

/**
 * Builds the `health` rule from the rounds of both versions. Returns null if neither had a round.
 * The addresses of the staged version's host names are also added to the stored version's `names`.
 * So every gateway already has these addresses when the staged change is committed.
 */
function buildHealthRule(
  storedRound: Round | undefined,
  stagedRound: Round | null | undefined,
  isStaged: boolean,
): Health | null {
  // `checker` names who has run the checks. A round's `findings` are its results: the verdict on
  // each backend (`servers`), and the addresses of each host name (`names`).
  const checker = (storedRound ?? stagedRound)?.checker
  if (checker === undefined) return null
  const noResults = { servers: {}, names: {} }
  const health = { checker, ...(storedRound?.findings ?? noResults) }
  if (!isStaged) return health
  const findings = stagedRound?.findings ?? noResults
  return { ...health, names: { ...findings.names, ...health.names }, staged: findings }
}

/** Logs each backend whose verdict differs from the stored one. */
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
