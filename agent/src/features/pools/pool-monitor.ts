/** Finds out the health of one pool, round after round. */

import { hasHostName, socketPathOf } from './addresses.ts'
import { HostNames } from './host-names.ts'
import { type ProbeResult, probe } from './probe.ts'
import type { Check, Findings, Health, Pool, Verdict } from './schema.ts'
import { resolvedServers, servingServers } from './servers.ts'

export class PoolMonitor {
  readonly #names: HostNames
  #verdicts: Health['servers']
  #started: Health['started']
  /** by address: checks in a row that have contradicted the verdict */
  #streaks = new Map<string, number>()

  /** @param stored what the previous checker has found */
  constructor(stored: Findings | undefined) {
    this.#names = new HostNames(stored ?? { names: {} })
    this.#started = stored?.started
    this.#verdicts = stored?.servers ?? {}
  }

  /** Looks up all host names and checks all servers, once. Never rejects. */
  async round(pool: Pool): Promise<Findings> {
    const named = pool.servers.map(server => server.address).filter(hasHostName)
    const found = await this.#names.resolve(named)
    const checked = pool.servers
      .filter(server => server.state !== 'down' && socketPathOf(server.address) === null)
      .flatMap(server =>
        resolvedServers({ servers: [server] }, found).map(
          ({ address }) => [address, server.address] as const,
        ),
      )
    const servers = pool.check === undefined ? {} : await this.#check(new Map(checked), pool.check)
    this.#streaks = new Map([...this.#streaks].filter(([address]) => address in servers))
    this.#verdicts = servers
    this.#started = this.#startsOf(pool, { checker: '', servers, ...found })
    return { servers, ...found, ...(this.#started && { started: this.#started }) }
  }

  /** A server starts when it begins to get requests. Those that the pool has when slow start is turned on have started. */
  #startsOf(pool: Pool, health: Health): Health['started'] {
    const { slowStartMs } = pool
    if (slowStartMs === undefined) return undefined
    const [known, now] = [this.#started, Date.now()]
    const starts = servingServers(pool, health).flatMap(({ address }) => {
      // While all fail, all get requests. The first to recover has not started by that.
      if (health.servers[address]?.healthy === false) return []
      const since = known === undefined ? 0 : (known[address] ?? now)
      return [[address, now - since < slowStartMs ? since : 0] as const]
    })
    return Object.fromEntries(starts)
  }

  /** @param servers by IP address, as the pool names them */
  async #check(servers: ReadonlyMap<string, string>, check: Check): Promise<Health['servers']> {
    const verdicts = [...servers].map(
      async ([address, name]) =>
        [address, this.#judge(address, await probe(address, check, name), check)] as const,
    )
    return Object.fromEntries(await Promise.all(verdicts))
  }

  /** The first check decides by itself. After that it takes `fall` failures or `rise` passes in a row. */
  #judge(address: string, { passed, detail }: ProbeResult, { rise, fall }: Check): Verdict {
    const verdict = this.#verdicts[address]
    const streak = verdict?.healthy === passed ? 0 : (this.#streaks.get(address) ?? 0) + 1
    const stands = verdict !== undefined && streak < (passed ? rise : fall)
    this.#streaks.set(address, stands ? streak : 0)
    return stands ? verdict : { healthy: passed, since: new Date().toISOString(), detail }
  }
}
