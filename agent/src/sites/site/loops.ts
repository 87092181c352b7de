/**
 * Finds the backends of a TCP or UDP site that lead back to that site: directly, through other
 * sites, or through other gateways. Such a backend passes its health checks. But for each client
 * and each check, nginx connects to itself until the site has no connections left. Pure.
 */
import { isIPv6 } from 'node:net'
import { parseHostPort } from '../../lib/os/sockets.ts'
import { ANY_IPV4, ANY_IPV6, normalAddress } from '../../nginx/config/listen.ts'
import type { StreamPort, Transport } from '../model/sites/streams.ts'

/** Where a gateway listens. */
interface Network {
  /** Equal for the gateways of one host. */
  readonly id: string
  /** The setting `sites.address`. Null: all addresses. */
  readonly address: string | null
  /** Those of the host's interfaces. */
  readonly addresses: readonly string[]
}

/** One site on one gateway. */
export interface Hop {
  readonly site: string
  readonly network: Network
  readonly ports: readonly StreamPort[]
  /** As IP:PORT. Other forms lead nowhere. */
  readonly backends: readonly string[]
}

export interface Loop {
  readonly backend: string
  /** The other site that the backend is a port of. Null if it is a port of the site itself. */
  readonly through: string | null
}

/** @param others the other sites of this gateway, and the sites of other gateways */
export function findLoops(start: Hop, others: readonly Hop[]): Loop[] {
  const hops = [start, ...others]
  return start.backends.flatMap(backend => {
    const first = start.ports
      .flatMap(({ transport }) =>
        receiversOf(backend, transport, start, hops).filter(hop =>
          leadsTo(start.site, hop, transport, hops),
        ),
      )
      .at(0)
    return first ? { backend, through: first.site === start.site ? null : first.site } : []
  })
}

export function loopText({ backend, through }: Loop): string {
  const what =
    through === null
      ? "this site's own port on a gateway"
      : `the port of the site ${through}, which leads back to this site`
  return `the backend ${backend} is ${what}, so nginx would connect to itself`
}

function leadsTo(site: string, first: Hop, transport: Transport, hops: readonly Hop[]): boolean {
  // The loop also visits the hops that it adds to the set.
  const reached = new Set([first])
  for (const hop of reached) {
    if (hop.site === site) return true
    for (const backend of hop.backends)
      for (const next of receiversOf(backend, transport, hop, hops)) reached.add(next)
  }
  return false
}

/** Returns the hops that get what `sender` sends to this backend. */
function receiversOf(
  backend: string,
  transport: Transport,
  sender: Hop,
  hops: readonly Hop[],
): Hop[] {
  const target = parseHostPort(backend)
  if (target === null) return []
  const address = destinationOf(target.host)
  // Several hosts may have one address, such as that of Docker's bridge. The sender's own host wins.
  const staysOnHost = isOn(sender.network, address)
  return hops.filter(
    ({ ports, network }) =>
      ports.some(own => own.port === target.port && own.transport === transport) &&
      (!staysOnHost || network.id === sender.network.id) &&
      listensOn(network, address),
  )
}

/** Linux sends to loopback what is meant for a wildcard, and by IPv4 what is meant for `::ffff:…`. */
function destinationOf(host: string): string {
  const address = normalAddress(host).replace(/^::ffff:(?=.*\.)/, '')
  if (address === ANY_IPV4) return '127.0.0.1'
  return address === ANY_IPV6 ? '::1' : address
}

function isOn({ addresses }: Network, address: string): boolean {
  return address.startsWith('127.') || address === '::1' || addresses.includes(address)
}

function listensOn(network: Network, address: string): boolean {
  const wildcard = isIPv6(address) ? ANY_IPV6 : ANY_IPV4
  const own = network.address === null ? wildcard : normalAddress(network.address)
  return own === address || (own === wildcard && isOn(network, address))
}
