/**
 * Plans the active health checks and the DNS lookups of all pools' backends, and stores the
 * results. It runs on one member at a time, as a job of platform/cluster-job.ts. A round checks all
 * backends of one pool once. A verdict says whether one backend is healthy.
 *
 *     checks/scheduler.ts ─► rounds.ts ─► pool-monitor.ts ─► a rule of the kind `health` ─► every gateway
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
import type { Cancel } from '../../lib/os/clock.ts'
import type { Logger } from '../../lib/pure/logger.ts'
import {
  type ClusterJobOptions,
  type JobLease,
  startClusterJob,
} from '../../platform/cluster-job.ts'
import type { RuleBook } from '../changes/rule-book.ts'
import type { Probe, ProbeScheduler } from './checks/scheduler.ts'
import { HEALTH, POOL, REGISTERED } from './kinds.ts'
import { needsRounds, type Round, type Rounds, stagedPool } from './rounds.ts'
import type { Health, Pool, RegisteredBackends } from './schema.ts'

/** Time between two lookups of host names in a pool without a check. */
const LOOKUP_MS = 5_000

export interface HealthCheckerOptions extends Pick<ClusterJobOptions, 'node' | 'clock' | 'logger'> {
  /** The rule book, through which rules are read and written. */
  readonly book: RuleBook
  readonly rounds: Pick<Rounds, 'run'>
  readonly scheduler: ProbeScheduler
}

/** The two versions of a pool, and the registered backends that both versions share. */
interface PoolVersions {
  readonly stored: Pool | undefined
  readonly staged: Pool | undefined
  readonly registered: RegisteredBackends | undefined
}

/**
 * Starts the job of health checks. Every member calls this function, and the cluster lets one
 * member run the job.
 * @returns a function that stops the checks
 */
export function startHealthChecks(options: HealthCheckerOptions): Cancel {
  const { book } = options
  let mayHaveWork = true
  const stopListening = book.onChange(() => {
    mayHaveWork = true
  })
  const stopJob = startClusterJob({
    ...options,
    name: 'health-checks',
    isWanted() {
      // `index` is 0 until the book has read all rules. A site manager that has restarted on the leader may
      // have read only the `health` rules so far, and would remove them as outdated.
      if (book.index === 0) return false
      mayHaveWork &&= poolsToWatch(book).size > 0
      return mayHaveWork
    },
    run: lease => checkPools(options, lease),
  })
  return () => {
    stopListening()
    stopJob()
  }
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
function hasSameRules(book: RuleBook, name: string, versions: PoolVersions): boolean {
  const before = Object.values(versions)
  return Object.values(versionsOf(book, name)).every((rule, at) => rule === before[at])
}

/**
 * Keeps a probe in the scheduler for each pool, until no pool needs rounds or `lease` ends. The
 * lease is this member's right to run the job.
 */
async function checkPools(options: HealthCheckerOptions, lease: JobLease): Promise<void> {
  const { book, scheduler } = options
  const setProbes = scheduler.planner()
  /** The pools for which no gateway of their group has responded in the last round. */
  const unchecked = new Set<string>()
  let unsubscribe: Cancel | undefined

  await new Promise<void>((resolve, reject) => {
    const probeOf = (name: string): Probe => {
      const versions = versionsOf(book, name)
      const { stored, staged } = versions
      const check = stored?.check ?? staged?.check
      return {
        intervalMs: check?.intervalMs ?? LOOKUP_MS,
        version: Object.values(versions),
        // TCP checks of one backend share a connection if they run at the same time.
        spreadBy: (check?.path === 'tcp' && stored?.servers[0]?.address) || name,
        run: () => runRound({ ...options, unchecked }, lease, name, versions).catch(reject),
      }
    }
    const plan = (): void => {
      const names = poolsToWatch(book)
      setProbes(new Map(Array.from(names, name => [name, probeOf(name)])))
      if (names.size === 0) resolve()
    }
    lease.signal.addEventListener('abort', () => reject(lease.signal.reason))
    unsubscribe = book.onChange(plan)
    plan()
  }).finally(() => {
    unsubscribe?.()
    setProbes(new Map())
  })
}

/** Checks both versions of a pool once, and writes its `health` rule if the results differ. */
async function runRound(
  { book, rounds, logger, unchecked }: HealthCheckerOptions & { readonly unchecked: Set<string> },
  { signal, guard }: JobLease,
  name: string,
  versions: PoolVersions,
): Promise<void> {
  const check = (pool: Pool | undefined, isStaged: boolean) =>
    pool && needsRounds(pool, versions.registered) ? rounds.run(name, pool, isStaged) : undefined
  // A result is undefined if that version needs no round, and null if no gateway has responded.
  const [storedRound, stagedRound] = await Promise.all([
    check(versions.stored, false),
    check(versions.staged, true),
  ])

  const isUnchecked = storedRound === null || stagedRound === null
  if (isUnchecked && !unchecked.has(name))
    logger.warn(
      { pool: name },
      "no gateway of the pool's group answers, so the last health results are kept",
    )
  if (isUnchecked) unchecked.add(name)
  else unchecked.delete(name)

  const stored = book.all(HEALTH).get(name) ?? null
  const health =
    storedRound === null
      ? stored
      : buildHealthRule(storedRound, stagedRound, versions.staged !== undefined)
  if (!signal.aborted && hasSameRules(book, name, versions) && !isDeepStrictEqual(health, stored)) {
    // `writeBehind` lets the operators' pending writes go first. `guard` makes the write fail if
    // another member has taken over the job.
    const { kind } = await book.writeBehind({ kind: HEALTH.name, id: name, rule: health }, guard)
    if (kind !== 'changed') throw new Error(`cannot store the health of the pool ${name} (${kind})`)
    logVerdicts(logger, name, health, stored)
  }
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
  for (const [backend, { healthy, detail }] of Object.entries(health?.servers ?? {})) {
    if (healthy === stored?.servers[backend]?.healthy) continue
    if (healthy) logger.info({ pool: name, server: backend }, 'a backend passes its health check')
    else logger.warn({ pool: name, server: backend }, `a backend fails its health check: ${detail}`)
  }
}
