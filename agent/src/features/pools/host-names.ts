/** Keeps the addresses of a pool's host names up to date, without letting a slow DNS server hold up the checks. */
import type { LookupAddress, SrvRecord } from 'node:dns'
import { lookup, Resolver } from 'node:dns/promises'
import { setTimeout as pause } from 'node:timers/promises'
import { DnsRecords } from '../../os/dns-records.ts'
import { type HostPort, parseHostPort } from '../../os/sockets.ts'
import { serviceOf } from './addresses.ts'
import type { Health } from './schema.ts'
import { type ServiceRecords, serviceRecords } from './srv.ts'

const REFRESH_MS = 4_500
/** Time to wait for the lookup of a known name. A later response is used in the next round. */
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

type Found = Pick<Health, 'names' | 'services'>

interface Answer {
  readonly addresses: string[]
  /** Only set for `srv:NAME`. */
  readonly records?: ServiceRecords | undefined
}

interface Entry {
  readonly lookUp: () => Promise<Answer>
  answer: Answer
  /** Time of the next lookup. Infinite while a lookup is running. */
  dueAt: number
}

export class HostNames {
  readonly #dns: Dns
  #entries: Map<string, Entry>

  constructor({ names, services }: Found, dns = SYSTEM_DNS) {
    const entries = Object.entries(names).map(([name, addresses]): [string, Entry] => [
      name,
      newEntry(name, { addresses, records: services?.[name] }, dns),
    ])
    this.#dns = dns
    this.#entries = new Map(entries)
  }

  /** @param names each as `NAME:PORT` or `srv:NAME` */
  async resolve(names: readonly string[]): Promise<Found> {
    const hasNewName = names.some(name => !this.#entries.has(name))
    const entryOf = (name: string): Entry =>
      this.#entries.get(name) ?? newEntry(name, { addresses: [] }, this.#dns)
    this.#entries = new Map(names.map(name => [name, entryOf(name)]))
    const entries = [...this.#entries]
    const lookups = entries
      .filter(([, { dueAt }]) => dueAt <= performance.now())
      .map(([, entry]) => refresh(entry))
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

function newEntry(name: string, answer: Answer, dns: Dns): Entry {
  const service = serviceOf(name)
  const lookUp =
    service === null ? hostLookup(name, answer.addresses, dns) : serviceLookup(service, dns)
  return { lookUp, answer, dueAt: 0 }
}

/** A name that no longer resolves keeps its addresses, because DNS itself may have failed. */
async function refresh(entry: Entry): Promise<void> {
  entry.dueAt = Number.POSITIVE_INFINITY
  entry.answer = await entry.lookUp().catch(() => entry.answer)
  entry.dueAt = performance.now() + REFRESH_MS
}

function hostLookup(name: string, known: readonly string[], dns: Dns): Entry['lookUp'] {
  const records = new DnsRecords<string>(address => address, known)
  return async () => {
    const addresses = await records.lookUp(() => addressesOfHost(name, dns))
    return { addresses: addresses.sort(byHost) }
  }
}

function serviceLookup(service: string, dns: Dns): Entry['lookUp'] {
  const listed = new DnsRecords<SrvRecord>(({ name, port }) => `${name}:${port}`)
  return async () => {
    const found = await listed.lookUp(() => dns.services(service))
    const records = await serviceRecords(found, target => addressesOfHost(target, dns))
    return { addresses: Object.keys(records), records }
  }
}

/** Resolves a name with a single query, which may return only some of its addresses. */
export async function addressesOf(name: string): Promise<string[]> {
  const ofHost = (host: string): Promise<string[]> => addressesOfHost(host, SYSTEM_DNS)
  const service = serviceOf(name)
  if (service === null) return ofHost(name)
  return Object.keys(await serviceRecords(await SYSTEM_DNS.services(service), ofHost))
}

/**
 * IPv6 addresses are used only if the name has no IPv4 address, because many backends, such as
 * those on `localhost`, listen on IPv4 alone.
 */
async function addressesOfHost(name: string, dns: Dns): Promise<string[]> {
  const { host, port } = parseHostPort(name) as HostPort
  const found = await dns.addresses(host)
  const ipv4 = found.filter(({ family }) => family === 4).map(({ address }) => address)
  const hosts = ipv4.length > 0 ? ipv4 : found.map(({ address }) => `[${address}]`)
  return [...new Set(hosts)].map(address => `${address}:${port}`).sort(byHost)
}

/**
 * Compares without the port, as version 1.2 did. Another order would reload nginx, and could move
 * clients to other backends.
 */
function byHost(one: string, other: string): number {
  const hostOf = (address: string): string => address.slice(0, address.lastIndexOf(':'))
  return hostOf(one) < hostOf(other) ? -1 : 1
}
