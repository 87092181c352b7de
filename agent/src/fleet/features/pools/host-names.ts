/**
 * Resolves the backends of a pool that are given as `NAME:PORT` or `srv:NAME`. The health checker
 * (sighting.ts) keeps one `HostNameCache` for each pool, and calls `resolve` before each round, in
 * which it checks all backends of the pool once. The addresses are cached and refreshed in the
 * background, so that a slow DNS server does not hold up the checks.
 */
import type { LookupAddress, SrvRecord } from 'node:dns'
import { lookup, Resolver } from 'node:dns/promises'
import { setTimeout as pause } from 'node:timers/promises'
import { DnsRecords } from '../../../shared/os/dns-records.ts'
import { type HostPort, parseHostPort } from '../../../shared/os/sockets.ts'
import { srvNameOf } from './addresses.ts'
import type { Health } from './schema.ts'
import { resolveSrvTargets, type ServiceRecords } from './srv.ts'

/** The time between two lookups of the same name. */
const REFRESH_MS = 4_500
/**
 * How long a round waits for a new lookup of a cached name. If the lookup takes longer, its result
 * is used in the next round.
 */
const WAIT_MS = 500
const SRV_QUERY = { timeout: 1_500, tries: 2 }

/** Each call makes one DNS query. */
export interface Dns {
  addresses(host: string): Promise<readonly LookupAddress[]>
  services(name: string): Promise<readonly SrvRecord[]>
}

const SYSTEM_DNS: Dns = {
  addresses: host => lookup(host, { all: true }),
  // A new resolver follows /etc/resolv.conf, and has no cached answers.
  services: name => new Resolver(SRV_QUERY).resolveSrv(name),
}

/** The addresses of each name, and the weights and priorities from SRV records. */
type ResolvedNames = Pick<Health, 'names' | 'services'>

interface LookupResult {
  readonly addresses: string[]
  /** Only set for `srv:NAME`. */
  readonly records?: ServiceRecords | undefined
}

/** The cache entry of one name. */
interface Entry {
  readonly lookUp: () => Promise<LookupResult>
  answer: LookupResult
  /** Time of the next lookup. Infinite while a lookup is running. */
  dueAt: number
}

export class HostNameCache {
  readonly #dns: Dns
  #entries: Map<string, Entry>

  /** The cache starts with the stored addresses, which stay in use while DNS fails. */
  constructor({ names, services }: ResolvedNames, dns = SYSTEM_DNS) {
    const entries = Object.entries(names).map(([name, addresses]): [string, Entry] => [
      name,
      newEntry(name, { addresses, records: services?.[name] }, dns),
    ])
    this.#dns = dns
    this.#entries = new Map(entries)
  }

  /**
   * Returns the addresses of these names, and forgets all other names.
   * @param names each as `NAME:PORT` or `srv:NAME`
   */
  async resolve(names: readonly string[]): Promise<ResolvedNames> {
    const hasNewName = names.some(name => !this.#entries.has(name))
    const entryOf = (name: string): Entry =>
      this.#entries.get(name) ?? newEntry(name, { addresses: [] }, this.#dns)
    this.#entries = new Map(names.map(name => [name, entryOf(name)]))

    const entries = [...this.#entries]
    const lookups = entries
      .filter(([, { dueAt }]) => dueAt <= performance.now())
      .map(([, entry]) => refresh(entry))

    // A new name has no cached addresses, so the round waits for the lookups without a limit.
    if (hasNewName) await Promise.all(lookups)
    else if (lookups.length > 0) await Promise.race([Promise.all(lookups), pause(WAIT_MS)])

    const services = entries.flatMap(([name, { answer }]) =>
      answer.records ? [[name, answer.records] as const] : [],
    )
    return {
      names: Object.fromEntries(entries.map(([name, { answer }]) => [name, answer.addresses])),
      ...(services.length > 0 && { services: Object.fromEntries(services) }),
    }
  }
}

function newEntry(name: string, answer: LookupResult, dns: Dns): Entry {
  const service = srvNameOf(name)
  const lookUp =
    service === null ? hostLookup(name, answer.addresses, dns) : serviceLookup(service, dns)
  return { lookUp, answer, dueAt: 0 }
}

/**
 * Looks a name up again. If the lookup fails, the name keeps its old addresses, because the DNS
 * server may be at fault.
 */
async function refresh(entry: Entry): Promise<void> {
  entry.dueAt = Number.POSITIVE_INFINITY
  entry.answer = await entry.lookUp().catch(() => entry.answer)
  entry.dueAt = performance.now() + REFRESH_MS
}

/**
 * Returns a function that looks up a `NAME:PORT`. One DNS response may list only some of a name's
 * addresses, so `DnsRecords` combines several responses.
 */
function hostLookup(name: string, known: readonly string[], dns: Dns): Entry['lookUp'] {
  const records = new DnsRecords<string>(address => address, known)
  return async () => {
    const addresses = await records.lookUp(() => resolveHostAndPort(name, dns))
    return { addresses: addresses.sort(byHost) }
  }
}

function serviceLookup(service: string, dns: Dns): Entry['lookUp'] {
  const cache = new DnsRecords<SrvRecord>(({ name, port }) => `${name}:${port}`)
  return async () => {
    const found = await cache.lookUp(() => dns.services(service))
    const records = await resolveSrvTargets(found, target => resolveHostAndPort(target, dns))
    return { addresses: Object.keys(records), records }
  }
}

/** Resolves a name with a single query, which may return only some of its addresses. */
export async function resolveBackendName(name: string): Promise<string[]> {
  const resolveHost = (host: string): Promise<string[]> => resolveHostAndPort(host, SYSTEM_DNS)
  const service = srvNameOf(name)
  if (service === null) return resolveHost(name)
  return Object.keys(await resolveSrvTargets(await SYSTEM_DNS.services(service), resolveHost))
}

/**
 * Resolves `NAME:PORT` to a list of `IP:PORT`. IPv6 addresses are used only if the name has no IPv4
 * address, because many backends, such as those on `localhost`, listen on IPv4 alone.
 */
async function resolveHostAndPort(name: string, dns: Dns): Promise<string[]> {
  const { host, port } = parseHostPort(name) as HostPort
  const found = await dns.addresses(host)
  const ipv4 = found.filter(({ family }) => family === 4).map(({ address }) => address)
  const hosts = ipv4.length > 0 ? ipv4 : found.map(({ address }) => `[${address}]`)
  return [...new Set(hosts)].map(address => `${address}:${port}`).sort(byHost)
}

/**
 * Orders addresses by their host part alone, as release 1.2 did. With another order, an upgrade
 * would change the upstream blocks. That would cause a reload, and could move clients to other
 * backends.
 */
function byHost(a: string, b: string): number {
  const hostOf = (address: string): string => address.slice(0, address.lastIndexOf(':'))
  return hostOf(a) < hostOf(b) ? -1 : 1
}
