/**
 * Recognizes the backends to which only an admin may send visitors, because a gateway can reach
 * them and visitors normally cannot: unix sockets, the gateway's own host, link-local addresses,
 * and the cluster's own ports. rights.ts uses this to restrict tokens that may write only certain
 * rules.
 */
import { BlockList, isIP } from 'node:net'
import { parseHostPort } from '../../../lib/os/sockets.ts'
import { parsedOrNull } from '../../../lib/pure/parsed-or-null.ts'

/**
 * A member's addresses: its agent's HTTP port (`address`) and Raft port (`raftBind`), and the URL
 * at which its gateway serves the store.
 */
export interface MemberAddresses {
  readonly address: string
  readonly raftBind: string
  readonly gateway: string | null
}

const OWN_HOST = new BlockList()
OWN_HOST.addSubnet('0.0.0.0', 8)
OWN_HOST.addSubnet('127.0.0.0', 8)
OWN_HOST.addSubnet('::', 127, 'ipv6')
/** Cloud providers serve a host's credentials at link-local addresses. */
const LINK_LOCAL = new BlockList()
LINK_LOCAL.addSubnet('169.254.0.0', 16)
LINK_LOCAL.addSubnet('fe80::', 10, 'ipv6')
const LOCALHOST = /(?:^|\.)(?:localhost|localhost\.localdomain|ip6-localhost|ip6-loopback)\.?$/i

/**
 * Returns why only an admin may use this backend, as a clause for an error message, or null if
 * anyone may. The ports of the agents and of the store are reserved whatever the backend's host is,
 * because any host name could resolve to a member.
 */
export function whyAdminOnly(backend: string, members: readonly MemberAddresses[]): string | null {
  const address = parseHostPort(backend)
  // A backend without `HOST:PORT` is either a DNS SRV name (`srv:…`) or a unix socket.
  if (address === null)
    return backend.startsWith('srv:') ? 'whose port is not known in advance' : 'on a unix socket'

  const { host, port } = address
  const isOnPortOf = (address: string): boolean => parseHostPort(address)?.port === port
  if (members.some(({ address, raftBind }) => isOnPortOf(address) || isOnPortOf(raftBind)))
    return 'on a port that the agents use'
  if (members.some(({ gateway }) => storePortOf(gateway) === port))
    return 'on the port of the store'

  const family = isIP(host) === 6 ? 'ipv6' : 'ipv4'
  if (LOCALHOST.test(host) || OWN_HOST.check(host, family)) return "on the gateway's own host"
  return LINK_LOCAL.check(host, family) ? 'at a link-local address' : null
}

/**
 * Returns the port of a member's store URL, or null if it has none. It also returns null for ports
 * 80 and 443: most backends listen on them, so they cannot be reserved for admins.
 */
function storePortOf(gateway: string | null): number | null {
  const port = Number(parsedOrNull(() => new URL(gateway ?? '').port))
  return [0, 80, 443].includes(port) ? null : port
}
