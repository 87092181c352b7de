/**
 * A sighting is what one gateway observes of a pool at one moment: the addresses of its host names,
 * and the result of one health check for each address. `PoolObserver` makes sightings. When several
 * edges check the same pool, `majoritySighting` merges their sightings by majority. pool-monitor.ts
 * then decides from successive sightings which backends are healthy.
 */
import { z } from 'zod'
import { parseHostPort } from '../../lib/os/sockets.ts'
import { LINE } from '../model/rules/kind.ts'
import { hasHostName, IP_AND_PORT, socketPathOf, srvNameOf } from './addresses.ts'
import { resolvedBackends } from './backends.ts'
import { HostNameCache, type ResolvedNames } from './host-names.ts'
import { type ProbeResult, probe, type RunProbe } from './probe.ts'
import { findingsSchema, type Pool, type SiteCheck } from './schema.ts'

/** Maximum number of addresses that an edge may report for all names of a pool together. */
const ADDRESSES_MAX = 1_000

export const probeResult = z.object({ passed: z.boolean(), detail: LINE.max(200) })

/**
 * `names` has the addresses of each host name, and `services` has the weights and priorities from
 * SRV records. `results` has the result of the check for each address.
 */
export const sightingSchema = findingsSchema
  .pick({ names: true, services: true, unanswered: true })
  .extend({ results: z.record(IP_AND_PORT, probeResult) })
  .refine(
    ({ names }) => Object.values(names).flat().length <= ADDRESSES_MAX,
    `must have at most ${ADDRESSES_MAX} addresses`,
  )

export type Sighting = z.infer<typeof sightingSchema>

/** The TCP checks in progress, by address and timeout. */
const connecting = new Map<string, Promise<ProbeResult>>()

/**
 * Runs one check of a backend. Many pools may have the same backend, so TCP checks that run at the
 * same time share one connection.
 */
function probeShared(
  run: RunProbe,
  address: string,
  check: SiteCheck,
  name: string,
): Promise<ProbeResult> {
  if (check.path !== 'tcp') return run(address, check, name)
  const key = `${address} ${check.port} ${check.timeoutMs} ${check.isPassive} ${check.mayBeMysql}`
  const result =
    connecting.get(key) ?? run(address, check, name).finally(() => connecting.delete(key))
  connecting.set(key, result)
  return result
}

/** Makes the sightings of one pool, and caches its DNS lookups between them. */
export class PoolObserver {
  readonly #names: HostNameCache
  readonly #run: RunProbe
  /** The backends to check. For a pool without host names, they change only with the pool. */
  #last: {
    readonly pool: Pool
    readonly found: ResolvedNames
    readonly servers: [string, string][]
  } | null = null

  /** @param known addresses that are kept while DNS fails */
  constructor(known: ResolvedNames | undefined, run: RunProbe = probe) {
    this.#names = new HostNameCache(known ?? { names: {} })
    this.#run = run
  }

  /** Looks up all host names and checks all backends, once. Never rejects. */
  async observe(pool: Pool): Promise<Sighting> {
    if (this.#last?.pool !== pool || Object.keys(this.#last.found.names).length > 0) {
      const found = await this.#names.resolve(hostNamesOf(pool))
      this.#last = { pool, found, servers: [...checkedServers(pool, found)] }
    }
    const { found, servers } = this.#last
    const { check } = pool
    if (check === undefined) return { ...found, results: {} }
    const results = servers.map(
      async ([address, name]) =>
        [address, await probeShared(this.#run, address, check, name)] as const,
    )
    return { ...found, results: Object.fromEntries(await Promise.all(results)) }
  }
}

/**
 * Merges the sightings of several edges by majority. So a single edge can neither mark a backend as
 * failed nor add an address. Names and addresses that do not belong to the pool are ignored.
 */
export function majoritySighting(
  pool: Pool,
  sightings: readonly Sighting[],
  stored: ResolvedNames | undefined,
): Sighting {
  const names: Sighting['names'] = {}
  const services: NonNullable<Sighting['services']> = {}
  for (const name of hostNamesOf(pool)) {
    const lists = sightings.map(({ names: reported }) =>
      (reported[name] ?? []).filter(address => canBelongTo(name, address)),
    )
    const addresses = majorityAddresses(lists, stored?.names[name] ?? [])
    names[name] = addresses
    // Only a name of the form `srv:NAME` has SRV records.
    if (srvNameOf(name) === null) continue
    const records = addresses.flatMap(address => {
      const record = majorityValue(
        sightings.flatMap(sighting => sighting.services?.[name]?.[address] ?? []),
      )
      return record === undefined ? [] : [[address, record] as const]
    })
    services[name] = Object.fromEntries(records)
  }

  const unanswered = hostNamesOf(pool).filter(
    name => sightings.filter(each => each.unanswered?.includes(name)).length > sightings.length / 2,
  )
  const found = {
    names,
    ...(Object.keys(services).length > 0 && { services }),
    ...(unanswered.length > 0 && { unanswered }),
  }
  const results = [...(pool.check ? checkedServers(pool, found).keys() : [])].flatMap(address => {
    const result = majorityResult(sightings.flatMap(sighting => sighting.results[address] ?? []))
    return result === undefined ? [] : [[address, result] as const]
  })
  return { ...found, results: Object.fromEntries(results) }
}

/**
 * Merges several results for one backend. The backend fails if more than half of the results are
 * failures. Returns undefined if there are no results.
 */
export function majorityResult<Result extends ProbeResult>(
  results: readonly Result[],
): Result | undefined {
  const failed = results.filter(({ passed }) => !passed)
  return majorityValue(
    failed.length > results.length / 2 ? failed : results.filter(result => result.passed),
  )
}

/**
 * Returns the addresses that a majority of the edges reports for one name. DNS may also give each
 * edge different addresses. Then the stored list is kept if some edge still reports it, and
 * otherwise the first edge's list is used.
 * @param lists the addresses that each edge has found
 */
function majorityAddresses(
  lists: readonly (readonly string[])[],
  stored: readonly string[],
): string[] {
  const holdsForMajority = (has: (list: readonly string[]) => boolean): boolean =>
    lists.filter(has).length > lists.length / 2
  const agreed = [...new Set(lists.flat())].filter(address =>
    holdsForMajority(list => list.includes(address)),
  )
  if (agreed.length > 0 || holdsForMajority(list => list.length === 0)) return agreed.sort()

  // No address has a majority, although most edges have resolved the name.
  const nonEmpty = lists.filter(list => list.length > 0).map(list => [...new Set(list)].sort())
  return nonEmpty.find(list => list.join() === stored.join()) ?? nonEmpty[0] ?? []
}

/** Whether the address can belong to the name. Only SRV records may change the port. */
function canBelongTo(name: string, address: string): boolean {
  return srvNameOf(name) !== null || parseHostPort(name)?.port === parseHostPort(address)?.port
}

/**
 * Returns a value that occurs more than once, or else the first value. There are at most three
 * values, so a repeated value has the majority.
 */
function majorityValue<Value>(values: readonly Value[]): Value | undefined {
  const texts = values.map(value => JSON.stringify(value))
  return values.find((_, index) => texts.lastIndexOf(texts[index] ?? '') !== index) ?? values[0]
}

function hostNamesOf({ servers }: Pool): string[] {
  return servers.map(({ address }) => address).filter(hasHostName)
}

/** Maps the IP address of each backend to be checked to its name in the pool. */
function checkedServers({ servers }: Pool, found: ResolvedNames): Map<string, string> {
  const checked = servers
    .filter(server => server.state !== 'down' && socketPathOf(server.address) === null)
    .flatMap(server =>
      resolvedBackends({ servers: [server] }, found).map(
        ({ address }) => [address, server.address] as const,
      ),
    )
  return new Map(checked)
}
