/**
 * Runs the health checks of local backends, which are on a unix socket or a loopback port. Such an
 * address means a different backend on each gateway. So each gateway runs these checks itself, even
 * if the cluster has no leader. Only pools that a site uses are checked.
 *
 * A verdict says whether one backend is healthy. These verdicts stay in this agent's memory, and do
 * not change where requests go. features/traffic/health reports them in the status of a site.
 */
import { isDeepStrictEqual } from 'node:util'
import type { Cancel, Clock } from '../../../../shared/os/clock.ts'
import type { RuleBook } from '../../../changes/rule-book.ts'
import { hasHostName, isLocal } from '../addresses.ts'
import { isPoolServing, upAddresses } from '../backend-guard.ts'
import { POOL, REGISTERED } from '../kinds.ts'
import { PoolMonitor } from '../pool-monitor.ts'
import { ONE_OFF_CHECK_MS_MAX, type ProbeResult } from '../probe.ts'
import {
  checkSchema,
  type Findings,
  type Pool,
  type SiteCheck,
  sendsRequest,
  type Verdict,
} from '../schema.ts'
import { withRegistered } from '../servers.ts'
import { SiteRequests } from '../site-requests.ts'
import type { ThisHost } from './this-host.ts'

const TICK_MS = 1_000
/**
 * The longest interval of a check that only connects. Such a check costs the application nothing,
 * so it may run more often than the interval that is configured for the pool.
 */
const CONNECT_INTERVAL_MS_MAX = 2_000
/** The maximum number of checks in one tick. The pools that have waited longest go first. */
const CHECKS_MAX = 50
/** A check with the path `tcp` only opens a connection. */
const CONNECT_CHECK = checkSchema.parse({ path: 'tcp' })
/** A request for `/`, with the longest timeout that a one-off check may have. */
const START_PAGE_CHECK = checkSchema.parse({ path: '/', timeoutMs: ONE_OFF_CHECK_MS_MAX })

export interface LocalChecksOptions {
  /** `book.here` has the rules that apply on this gateway. */
  readonly book: Pick<RuleBook, 'here' | 'onChange'>
  readonly host: Pick<ThisHost, 'checkBackend' | 'responds'>
  readonly clock: Pick<Clock, 'now' | 'every'>
  /** False if this host has no nginx, or its nginx is stopped. */
  isServing(): boolean
}

/** The checks of one pool's local backends. */
interface PoolChecks {
  readonly pool: Pool
  readonly check: SiteCheck
  readonly servers: readonly string[]
  /** Turns successive results into verdicts, which change only after several contrary results. */
  readonly monitor: PoolMonitor
  verdicts: Findings['servers']
  /** The time of the next checks. It is infinite while checks are running. */
  dueAt: number
}

export class LocalChecks {
  readonly #options: LocalChecksOptions
  #checksByPool = new Map<string, PoolChecks>()
  /**
   * Adds the sites' headers to the checks. It is null after the rules have changed, until
   * `#syncWithRules` rebuilds it.
   */
  #siteRequests: SiteRequests | null = null

  constructor(options: LocalChecksOptions) {
    this.#options = options
  }

  start(): Cancel {
    const { book, clock } = this.#options
    const stopTicking = clock.every(TICK_MS, () => void this.tick())
    const unsubscribe = book.onChange(kinds => {
      if (['site', POOL.name, REGISTERED.name].some(kind => kinds.has(kind)))
        this.#siteRequests = null
    })
    return () => {
      stopTicking()
      unsubscribe()
    }
  }

  /** Returns the verdict on a backend, or undefined if this gateway does not or cannot check it. */
  verdictOf(pool: string, address: string): Verdict | undefined {
    return this.#checksByPool.get(pool)?.verdicts[address]
  }

  /**
   * Checks whether a backend, which need not be local, accepts a connection from this gateway.
   * Returns null if the agent cannot tell.
   */
  connect(address: string): Promise<ProbeResult | null> {
    return this.#options.host.checkBackend(address, CONNECT_CHECK)
  }

  /**
   * Sends a backend of the pool `name` the request for `/` that the pool's site would send. Returns
   * whether the backend responds with a status below `statusLimit`, or null if no such request can
   * be sent.
   */
  async askStartPage(name: string, address: string, statusLimit = 500): Promise<boolean | null> {
    const { book, host } = this.#options
    const pool = book.here.all(POOL).get(name)
    const check =
      pool && this.#syncWithRules().pageCheckOf(name, { ...pool, check: START_PAGE_CHECK })
    return check ? host.responds(address, check, address, statusLimit) : null
  }

  /** Runs the checks that are due, and resolves when they are done. Never rejects. */
  async tick(): Promise<void> {
    const { clock, host, isServing } = this.#options
    this.#syncWithRules()
    if (this.#checksByPool.size === 0 || !isServing()) return

    // Timers fire a little early or late, so a check that is due within half a tick runs now.
    const now = clock.now() + TICK_MS / 2
    const due = [...this.#checksByPool.values()].filter(({ dueAt }) => dueAt <= now)

    // Many sites may have the same backend. Identical checks of it run only once.
    const started = new Map<string, Promise<ProbeResult | null>>()
    const updates: Promise<void>[] = []
    for (const poolChecks of due.sort((a, b) => a.dueAt - b.dueAt)) {
      if (started.size >= CHECKS_MAX) break
      const results = poolChecks.servers.map(address => {
        const key = JSON.stringify([address, poolChecks.check])
        const result = started.get(key) ?? host.checkBackend(address, poolChecks.check)
        started.set(key, result)
        return result
      })
      updates.push(this.#updateVerdicts(poolChecks, Promise.all(results)))
    }
    await Promise.all(updates)
  }

  async #updateVerdicts(
    poolChecks: PoolChecks,
    pendingResults: Promise<(ProbeResult | null)[]>,
  ): Promise<void> {
    const { pool, check, servers, monitor } = poolChecks
    const startedAt = this.#options.clock.now()
    poolChecks.dueAt = Number.POSITIVE_INFINITY

    const results: Record<string, ProbeResult> = {}
    for (const [index, result] of (await pendingResults).entries())
      if (result !== null) results[servers[index] ?? ''] = result
    // `names` is for resolved host names, and stays empty because these backends have none.
    poolChecks.verdicts = monitor.judge(pool, { results, names: {} }).servers

    const onlyConnects = !sendsRequest(check)
    poolChecks.dueAt =
      startedAt +
      (onlyConnects ? Math.min(CONNECT_INTERVAL_MS_MAX, check.intervalMs) : check.intervalMs)
  }

  /**
   * If the rules have changed, rebuilds `#checksByPool` and `#siteRequests`. Returns
   * `#siteRequests`. A backend keeps its verdict across a rebuild, until new checks contradict the
   * verdict.
   */
  #syncWithRules(): SiteRequests {
    if (this.#siteRequests !== null) return this.#siteRequests
    const { here } = this.#options.book
    const requests = new SiteRequests(here)
    const oldChecksByPool = this.#checksByPool
    this.#siteRequests = requests
    this.#checksByPool = new Map()

    for (const [name, listed] of here.all(POOL)) {
      // A pool also has the backends that have registered themselves. Backends that an operator has
      // drained or taken down are not checked.
      const pool = withRegistered(listed, here.all(REGISTERED).get(name))
      const servers = upAddresses(pool).filter(address => isLocal(address) && !hasHostName(address))
      const isChecked = servers.length > 0 && isPoolServing(pool) && requests.hasSite(name)
      const check = isChecked && requests.checkOf(name, pool)
      if (!check) continue

      const oldChecks = oldChecksByPool.get(name)
      const isSame =
        oldChecks !== undefined &&
        isDeepStrictEqual([oldChecks.check, oldChecks.servers], [check, servers])
      const verdicts = oldChecks?.verdicts ?? {}
      const monitor = new PoolMonitor({ servers: verdicts, names: {} })
      this.#checksByPool.set(
        name,
        isSame ? oldChecks : { pool, check, servers, monitor, verdicts, dueAt: 0 },
      )
    }
    return requests
  }
}
