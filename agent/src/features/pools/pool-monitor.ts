/** Tracks the health of one pool over successive rounds of checks. */

import { isDeepStrictEqual } from 'node:util'
import { isRedirectDetail } from '../../legacy/model/check-details.ts'
import type { ProbeResult } from './probe.ts'
import type { Check, Findings, Health, Pool, Verdict } from './schema.ts'
import { servingServers } from './servers.ts'
import { Lookout, type Sighting } from './sighting.ts'

export class PoolMonitor {
  readonly #lookout: Lookout
  #verdicts: Health['servers']
  #started: Health['started']
  /** For each address, the number of consecutive checks that have contradicted the verdict. */
  #streaks = new Map<string, number>()

  /** @param stored the findings of the previous checker */
  constructor(stored: Findings | undefined) {
    this.#lookout = new Lookout(stored)
    this.#started = stored?.started
    this.#verdicts = stored?.servers ?? {}
  }

  /** Looks up all host names and checks all backends, once. Never rejects. */
  async round(pool: Pool): Promise<Findings> {
    return this.judge(pool, await this.#lookout.look(pool))
  }

  /** Whether these are the findings of this monitor's last round. */
  hasFound(findings: Findings | undefined): boolean {
    return isDeepStrictEqual(
      [this.#verdicts, this.#started],
      [findings?.servers, findings?.started],
    )
  }

  /** Updates the verdicts from the results of one round, which other gateways may have run. */
  judge(pool: Pool, { results, ...found }: Sighting): Findings {
    const { check } = pool
    const verdicts = Object.entries(results).flatMap(([address, result]) =>
      check === undefined ? [] : [[address, this.#judge(address, result, check)] as const],
    )
    const servers = Object.fromEntries(verdicts)
    this.#streaks = new Map([...this.#streaks].filter(([address]) => address in servers))
    this.#verdicts = servers
    this.#started = this.#startsOf(pool, { checker: '', servers, ...found })
    return { servers, ...found, ...(this.#started && { started: this.#started }) }
  }

  /**
   * Returns when each backend's slow start began, which is when it first gets requests. Backends
   * that the pool already has when slow start is turned on count as started.
   */
  #startsOf(pool: Pool, health: Health): Health['started'] {
    const { slowStartMs } = pool
    if (slowStartMs === undefined) return undefined
    const known = this.#started
    const now = Date.now()
    const starts = servingServers(pool, health).flatMap(({ address }) => {
      // While all backends fail, all get requests. That does not count as a start, so the first to
      // recover still starts slowly.
      if (health.servers[address]?.healthy === false) return []
      const since = known === undefined ? 0 : (known[address] ?? now)
      return [[address, now - since < slowStartMs ? since : 0] as const]
    })
    return Object.fromEntries(starts)
  }

  /**
   * The first check decides by itself. After that, changing the verdict takes `fall` failures or
   * `rise` passes in a row.
   */
  #judge(address: string, { passed, detail }: ProbeResult, { rise, fall }: Check): Verdict {
    const verdict = this.#verdicts[address]
    const streak = verdict?.healthy === passed ? 0 : (this.#streaks.get(address) ?? 0) + 1
    const stands = verdict !== undefined && streak < (passed ? rise : fall)
    this.#streaks.set(address, stands ? streak : 0)
    if (!stands) return { healthy: passed, since: new Date().toISOString(), detail }
    // The detail is updated because a pool's check is lenient while a verdict names a redirect: see
    // probe.ts.
    const hasLeftRedirect =
      verdict.healthy && passed && isRedirectDetail(verdict.detail) && !isRedirectDetail(detail)
    return hasLeftRedirect ? { ...verdict, detail } : verdict
  }
}
