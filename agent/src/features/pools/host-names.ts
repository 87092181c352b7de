/** Keeps the addresses of a pool's host names up to date, without letting a slow DNS server hold up the checks. */
import { lookup } from 'node:dns/promises'
import { setTimeout as pause } from 'node:timers/promises'
import { type HostPort, parseHostPort } from '../../os/sockets.ts'
import { serviceOf } from './addresses.ts'
import type { Health } from './schema.ts'
import { type ServiceRecords, serviceRecords } from './srv.ts'

const REFRESH_MS = 4_500
/** A later response for a known name is used in the next round. */
const WAIT_MS = 500

type Found = Pick<Health, 'names' | 'services'>

interface Answer {
  readonly addresses: string[]
  /** only for `srv:NAME` */
  readonly records?: ServiceRecords | undefined
}

interface Entry {
  answer: Answer
  /** infinite while a lookup runs */
  dueAt: number
}

export class HostNames {
  #entries: Map<string, Entry>

  constructor({ names, services }: Found) {
    const entries = Object.entries(names).map(([name, addresses]): [string, Entry] => [
      name,
      { answer: { addresses, records: services?.[name] }, dueAt: 0 },
    ])
    this.#entries = new Map(entries)
  }

  /** @param names each with its port, or `srv:NAME` */
  async resolve(names: readonly string[]): Promise<Found> {
    const hasNewName = names.some(name => !this.#entries.has(name))
    this.#entries = new Map(
      names.map(name => [name, this.#entries.get(name) ?? { answer: { addresses: [] }, dueAt: 0 }]),
    )
    const entries = [...this.#entries]
    const lookups = entries
      .filter(([, { dueAt }]) => dueAt <= performance.now())
      .map(([name, entry]) => refresh(name, entry))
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

/** A name that is gone keeps its addresses: DNS may be what has failed. */
async function refresh(name: string, entry: Entry): Promise<void> {
  entry.dueAt = Number.POSITIVE_INFINITY
  entry.answer = await answerFor(name).catch(() => entry.answer)
  entry.dueAt = performance.now() + REFRESH_MS
}

async function answerFor(name: string): Promise<Answer> {
  const service = serviceOf(name)
  if (service === null) return { addresses: await addressesOfHost(name) }
  const records = await serviceRecords(service, addressesOfHost)
  return { addresses: Object.keys(records), records }
}

export async function addressesOf(name: string): Promise<string[]> {
  return (await answerFor(name)).addresses
}

/** IPv6 only for a name without IPv4: many servers, such as those on `localhost`, listen on IPv4 alone. */
async function addressesOfHost(name: string): Promise<string[]> {
  const { host, port } = parseHostPort(name) as HostPort
  const found = await lookup(host, { all: true })
  const ipv4 = found.filter(({ family }) => family === 4).map(({ address }) => address)
  const hosts = ipv4.length > 0 ? ipv4 : found.map(({ address }) => `[${address}]`)
  return [...new Set(hosts)].sort().map(address => `${address}:${port}`)
}
