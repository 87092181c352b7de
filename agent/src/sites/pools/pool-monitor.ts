/**
 * Decides which backends of one pool are healthy, from the results of successive health checks. A
 * round checks each backend once. A verdict (healthy or not) changes only after several contrary
 * results in a row. The monitor also notes when each backend's slow start began. During a slow
 * start, the backend's weight rises gradually to its full value.
 *
 * rounds.ts keeps one monitor for each pool. Each round returns `Findings`: the verdicts
 * (`servers`), the addresses of host names (`names`) and the slow start times (`started`). They are
 * stored in the pool's `health` rule.
 */

import { isDeepStrictEqual } from 'node:util'
import { isRedirectDetail, isResponseDetail } from '../model/pools/check-details.ts'
import { servingBackends } from './backends.ts'
import { OWN_FAULTS, type ProbeResult, type RunProbe } from './probe.ts'
import type { Check, Findings, Health, Pool, Verdict } from './schema.ts'
import { PoolObserver, type Sighting } from './sighting.ts'

/** Counts, for each backend, the checks in a row that have contradicted its verdict. */
export class Streaks {
  readonly #counts = new Map<string, number>()

  /**
   * Adds one check, and returns whether its result becomes the verdict. The very first result does.
   * After that, a change takes `fall` failures or `rise` passes in a row.
   */
  changesVerdict(
    backend: string,
    isHealthy: boolean | undefined,
    { passed, detail }: ProbeResult,
    { rise, fall }: Check,
  ): boolean {
    if (OWN_FAULTS.has(detail)) return false
    const count = isHealthy === passed ? 0 : (this.#counts.get(backend) ?? 0) + 1
    const changes = isHealthy === undefined || count >= (passed ? rise : fall)
    if (changes || count === 0) this.#counts.delete(backend)
    else this.#counts.set(backend, count)
    return changes
  }

  keepOnly(isKept: (backend: string) => boolean): void {
    for (const backend of this.#counts.keys()) if (!isKept(backend)) this.#counts.delete(backend)
  }
}

export class PoolMonitor {
  /** Runs the DNS lookups and the checks. Their raw results are called a `Sighting`. */
  readonly #observer: PoolObserver
  #verdicts: Health['servers']
  /** The time at which the slow start of each backend began, or 0 if it is over. */
  #started: Health['started']
  readonly #streaks = new Streaks()

  /** @param stored the findings to continue from, which another node may have made */
  constructor(stored: Findings | undefined, run?: RunProbe) {
    this.#observer = new PoolObserver(stored, run)
    this.#started = stored?.started
    this.#verdicts = stored?.servers ?? {}
  }

  /** Looks up all host names and checks all backends, once. Never rejects. */
  async runRound(pool: Pool): Promise<Findings> {
    return this.judge(pool, await this.#observer.observe(pool))
  }

  /** Whether these are the findings of this monitor's last round. */
  matchesLastRound(findings: Findings | undefined): boolean {
    return isDeepStrictEqual(
      [this.#verdicts, this.#started],
      [findings?.servers, findings?.started],
    )
  }

  /**
   * Updates the verdicts from the results of one round, and returns the new findings. The results
   * may come from this node or from edges.
   */
  judge(pool: Pool, { results, ...addresses }: Sighting): Findings {
    const { check } = pool
    const servers: Findings['servers'] = {}
    for (const [address, result] of Object.entries(results)) {
      const verdict = check && this.#nextVerdict(address, result, check)
      if (verdict !== undefined) servers[address] = verdict
    }

    this.#streaks.keepOnly(address => address in servers)
    this.#verdicts = servers
    // The type `Health` requires the name of the checking node, `checker`, which is not used here.
    this.#started = this.#slowStartTimes(pool, { checker: '', servers, ...addresses })
    return { servers, ...addresses, ...(this.#started && { started: this.#started }) }
  }

  /**
   * Returns the time at which each backend's slow start began, or 0 if its slow start is over. A
   * slow start begins when the backend first gets requests. When slow start is turned on for a
   * pool, the existing backends get 0.
   */
  #slowStartTimes(pool: Pool, health: Health): Health['started'] {
    const { slowStartMs } = pool
    if (slowStartMs === undefined) return undefined
    const previous = this.#started
    const now = Date.now()
    const starts = servingBackends(pool, health).flatMap(({ address }) => {
      // If all backends fail their checks, nginx sends requests to all of them. These requests do
      // not begin a slow start. So the first backend that recovers still starts slowly.
      if (health.servers[address]?.healthy === false) return []
      const since = previous === undefined ? 0 : (previous[address] ?? now)
      return [[address, now - since < slowStartMs ? since : 0] as const]
    })
    return Object.fromEntries(starts)
  }

  /** Returns a backend's verdict after one more check. */
  #nextVerdict(address: string, result: ProbeResult, check: Check): Verdict | undefined {
    const { passed, detail } = result
    const verdict = this.#verdicts[address]
    if (this.#streaks.changesVerdict(address, verdict?.healthy, result, check))
      return { healthy: passed, since: new Date().toISOString(), detail }

    // An unchanged verdict keeps its `detail`, a text such as `status 302`, with two exceptions. If
    // a healthy backend's `detail` has a redirect status, probe.ts lets redirects pass in this
    // pool, as release 1.2.0 did. When the backend stops redirecting, `detail` is updated, so that
    // redirects no longer pass.
    const hasLeftRedirect =
      verdict?.healthy && passed && isRedirectDetail(verdict.detail) && !isRedirectDetail(detail)
    // A failing backend that begins to respond with an error closes its TCP site: see `isDeclining`.
    const beginsToRespond =
      verdict?.healthy === false &&
      !passed &&
      isResponseDetail(detail) &&
      !isResponseDetail(verdict.detail)
    return verdict && (hasLeftRedirect || beginsToRespond) ? { ...verdict, detail } : verdict
  }
}
