/**
 * Active health checks. One member checks the servers of all pools and looks up their host names (`cluster-job.ts`).
 *
 *     pool ─▶ pool-monitor.ts ─▶ rule of the kind `health` ─▶ every agent: kinds.ts ─▶ its nginx
 *
 * Only a changed verdict is written. Verdicts do not expire, so a gateway that is cut off keeps the last ones, and the
 * next checker continues from them.
 */
import { setTimeout as pause } from 'node:timers/promises'
import { isDeepStrictEqual } from 'node:util'
import type { Logger } from '../../lib/logger.ts'
import type { Cancel } from '../../os/clock.ts'
import {
  type ClusterJobOptions,
  type JobLease,
  startClusterJob,
} from '../../platform/cluster-job.ts'
import type { RuleBook } from '../rules/feature.ts'
import { hasHostName } from './addresses.ts'
import { HEALTH, POOL, REGISTERED } from './kinds.ts'
import { PoolMonitor } from './pool-monitor.ts'
import type { Health, Pool, RegisteredServers } from './schema.ts'
import { withRegistered } from './servers.ts'

const TICK_MS = 50
/** Time between two lookups of host names in a pool without a check. */
const LOOKUP_MS = 5_000

export interface HealthCheckerOptions extends Pick<ClusterJobOptions, 'node' | 'clock' | 'logger'> {
  readonly book: RuleBook
}

interface Watch {
  readonly monitor: PoolMonitor
  /** as it was in the last round; a change makes the next one due */
  pool: Pool | undefined
  registered: RegisteredServers | undefined
  dueAt: number
  isBusy: boolean
}

/** Call it on every member. @returns stops it */
export function startHealthChecks(options: HealthCheckerOptions): Cancel {
  return startClusterJob({
    ...options,
    name: 'health-checks',
    isWanted: () => poolsToWatch(options.book).size > 0,
    run: lease => checkPools(options, lease),
  })
}

/** Includes pools whose findings are left to be removed. */
function poolsToWatch(book: RuleBook): Set<string> {
  const registered = book.all(REGISTERED)
  const watched = [...book.all(POOL)].filter(([name, pool]) =>
    needsMonitor(pool, registered.get(name)),
  )
  return new Set([...watched.map(([name]) => name), ...book.all(HEALTH).keys()])
}

function needsMonitor(pool: Pool, registered: RegisteredServers | undefined): boolean {
  if ((pool.check ?? pool.slowStartMs) !== undefined) return true
  return withRegistered(pool, registered).servers.some(server => hasHostName(server.address))
}

async function checkPools(options: HealthCheckerOptions, lease: JobLease): Promise<void> {
  const { book, clock } = options
  const watches = new Map<string, Watch>()
  const failed = new AbortController()
  const startIfDue = (name: string): void => {
    const pool = book.all(POOL).get(name)
    const watch = watches.get(name) ?? newWatch(book.all(HEALTH).get(name))
    watches.set(name, watch)
    if (watch.isBusy || (isCurrent(book, name, watch) && clock.now() < watch.dueAt)) return
    watch.pool = pool
    watch.registered = book.all(REGISTERED).get(name)
    watch.dueAt = clock.now() + (pool?.check?.intervalMs ?? LOOKUP_MS)
    watch.isBusy = true
    runRound(options, lease, name, watch).catch(error => failed.abort(error))
  }
  for (let names = poolsToWatch(book); names.size > 0; names = poolsToWatch(book)) {
    failed.signal.throwIfAborted()
    for (const name of watches.keys()) if (!names.has(name)) watches.delete(name)
    for (const name of names) startIfDue(name)
    await pause(TICK_MS, null, { signal: lease.signal })
  }
}

function newWatch(stored: Health | undefined): Watch {
  const monitor = new PoolMonitor(stored)
  return { monitor, pool: undefined, registered: undefined, dueAt: 0, isBusy: false }
}

function isCurrent(book: RuleBook, name: string, { pool, registered }: Watch): boolean {
  return book.all(POOL).get(name) === pool && book.all(REGISTERED).get(name) === registered
}

async function runRound(
  { book, node, logger }: HealthCheckerOptions,
  { signal, guard }: JobLease,
  name: string,
  watch: Watch,
): Promise<void> {
  const { pool, registered, monitor } = watch
  const isNeeded = pool !== undefined && needsMonitor(pool, registered)
  const findings = isNeeded ? await monitor.round(withRegistered(pool, registered)) : null
  const health = findings && { checker: node.status().id, ...findings }
  const stored = book.all(HEALTH).get(name) ?? null
  if (!signal.aborted && isCurrent(book, name, watch) && !isDeepStrictEqual(health, stored)) {
    const { kind } = await book.writeBehind({ kind: HEALTH.name, id: name, rule: health }, guard)
    if (kind !== 'changed') throw new Error(`cannot store the health of the pool ${name} (${kind})`)
    logVerdicts(logger, name, health, stored)
  }
  watch.isBusy = false
}

function logVerdicts(
  logger: Logger,
  name: string,
  health: Health | null,
  stored: Health | null,
): void {
  for (const [server, { healthy, detail }] of Object.entries(health?.servers ?? {})) {
    if (healthy === stored?.servers[server]?.healthy) continue
    if (healthy) logger.info({ pool: name, server }, 'a server passes its health check')
    else logger.warn({ pool: name, server }, `a server fails its health check: ${detail}`)
  }
}
