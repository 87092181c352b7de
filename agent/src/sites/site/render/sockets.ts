/**
 * Decides on which addresses sites listen for a given port, so that they never disturb the
 * operator's own server blocks or another program. listeners.ts turns the plan into `listen` lines.
 * This file does no I/O.
 *
 * nginx gives a connection only to the servers whose `listen` address matches most exactly. A new
 * socket could therefore take connections away from the operator's servers. So if the operator
 * already uses the port, sites listen on the same addresses. Options such as `proxy_protocol` apply
 * to all servers of a socket, so our `listen` lines do not repeat them.
 *
 * The operator's servers may use a port with IPv4 only. A client that tries IPv6 is then refused,
 * and falls back to IPv4. If sites opened the port for IPv6, that client would reach our default
 * server instead, and get an error. So sites use only the IP versions that the operator uses on the
 * port.
 *
 * In this file, a "server" is a `server` block. An `OperatorListen` is one of the operator's
 * `listen` lines, and its `position` is the file and line number. `OperatorSockets` has the lines
 * of `http {}` in `listens`, and all others in `otherListens`.
 */

import { isIPv6 } from 'node:net'
import { addressText } from '../../../lib/os/sockets.ts'
import { ANY_IPV4, ANY_IPV6, normalAddress } from '../../../nginx/config/listen.ts'
import type { HostListener } from '../../../nginx/host-listeners.ts'
import type { OperatorListen, OperatorSockets } from '../../compiler/operator/neighbours.ts'

export interface Socket {
  readonly address: string
  readonly port: number
  /** The operator's `listen` lines for this socket. */
  readonly shared: readonly OperatorListen[]
}

export interface PortPlan {
  readonly sockets: readonly Socket[]
  /** Why some or all sockets are missing. Empty if none is. */
  readonly problem: string
  /**
   * Set if sites cannot use IPv6 because the operator does not. It is the operator's `listen` line.
   */
  readonly ipv4Only?: OperatorListen | undefined
}

/** The port that sites want, and the facts about the host. */
interface PortRequest {
  readonly port: number
  readonly isTls: boolean
  /** The setting `sites.address`. Null means all addresses. */
  readonly address: string | null
  readonly hasIpv6: boolean
  /** The sockets that are open on this host now, whether by nginx or by another program. */
  readonly listeners: readonly HostListener[]
  /** Advice on how to get another port, such as `change the setting sites.http`. */
  readonly remedy: string
}

/**
 * With one of these `listen` parameters, nginx binds a separate socket to the address. A wildcard
 * socket cannot be bound to the same port then.
 */
const BINDING_OPTIONS =
  /^(?:bind|reuseport|deferred|(?:backlog|rcvbuf|sndbuf|fastopen|so_keepalive)=)/

/**
 * Further socket options. nginx accepts these, and those in `BINDING_OPTIONS`, on only one `listen`
 * line for each socket.
 */
const OTHER_OPTIONS = /^(?:ipv6only|setfib|accept_filter)=/

/**
 * Returns the sockets that sites can use on a port, and why any are missing.
 * @param addresses defaults to what the settings and the operator's server blocks allow
 */
export function planPort(
  request: PortRequest,
  neighbours: OperatorSockets,
  addresses?: readonly string[],
): PortPlan {
  const { port, remedy } = request
  const operatorLines = neighbours.listens.filter(line => line.port === port)

  // A port that only `stream {}` or `mail {}` uses is not available.
  const nonHttpLine = neighbours.otherListens.find(line => line.port === port)
  if (nonHttpLine && operatorLines.length === 0)
    return unavailable(`${nonHttpLine.position} uses port ${port}: ${remedy}`)

  const candidates = (addresses ?? addressesFor(request, operatorLines, nonHttpLine)).map(
    address => ({ address, port, shared: operatorLines.filter(line => line.address === address) }),
  )
  const dualStack = operatorLines.find(isDualStack)
  if (dualStack && request.address !== null && candidates.some(({ shared }) => shared.length === 0))
    return unavailable(
      `${dualStack.position} has "ipv6only=off", so sites cannot listen on ${request.address}: remove either that parameter or the setting sites.address`,
    )

  const checked = candidates.map(socket => ({ socket, fault: faultOf(socket, request) }))
  const sockets = checked.flatMap(({ socket, fault }) => (fault === '' ? socket : []))
  const fault = checked.find(({ fault }) => fault !== '')?.fault
  if (fault !== undefined || dualStack || request.address !== null)
    return { sockets, problem: fault ?? '' }

  const lacksIpv6 = request.hasIpv6 && !sockets.some(({ address }) => isIPv6(address))
  return {
    sockets,
    problem: ipv4Problem(sockets),
    ipv4Only: lacksIpv6 ? operatorLines[0] : undefined,
  }
}

/**
 * Returns a message if all sockets are IPv6 or loopback, so that no IPv4 visitor can reach the
 * sites. Returns an empty string otherwise.
 */
function ipv4Problem(sockets: readonly Socket[]): string {
  const [line] = sockets.flatMap(({ shared }) => shared)
  const isUnreachableByIpv4 = ({ address }: Socket) => isIPv6(address) || address.startsWith('127.')
  if (line === undefined || !sockets.every(isUnreachableByIpv4)) return ''
  const { address, port, position, isTls } = line
  const remedy = `add "listen ${port}${isTls ? ' ssl' : ''};" there`
  return isIPv6(address)
    ? `nginx listens on port ${port} only for IPv6 (${position}): ${remedy}`
    : `nginx listens on port ${port} only at ${address} for IPv4 (${position}): ${remedy}, and restart nginx`
}

/**
 * Plans the UDP sockets for HTTP/3. If the operator has HTTP/3 on the port, sites use the
 * operator's addresses. Otherwise they use the same addresses as for HTTPS.
 */
export function planQuic(request: PortRequest, udp: OperatorSockets, https: PortPlan): PortPlan {
  const quic = { ...udp, listens: udp.listens.map(line => ({ ...line, isTls: true })) }
  if (udp.listens.some(({ port }) => port === request.port)) return planPort(request, quic)
  const addresses = https.sockets.flatMap(socket => {
    if (socket.shared.some(isDualStack)) return [ANY_IPV4, ANY_IPV6]
    return isCoveredByWildcard(socket, https) ? [] : socket.address
  })
  return planPort(request, quic, addresses)
}

/**
 * Whether our `listen` line may set a socket option such as `reuseport`. That is allowed only if no
 * wildcard socket covers this address, and none of the operator's lines for the socket sets a
 * socket option.
 */
export function maySetSocketOptions(socket: Socket, plan: PortPlan): boolean {
  const given = socket.shared.flatMap(({ parameters }) => parameters)
  return (
    !isCoveredByWildcard(socket, plan) &&
    !given.some(parameter => BINDING_OPTIONS.test(parameter) || OTHER_OPTIONS.test(parameter))
  )
}

/**
 * Returns true if the socket is for a single address, and the plan also has the wildcard socket.
 * nginx then binds only the wildcard socket.
 */
function isCoveredByWildcard({ address }: Socket, { sockets }: PortPlan): boolean {
  return (
    address !== wildcardOf(address) && sockets.some(other => other.address === wildcardOf(address))
  )
}

/** Whether the line opens one socket for both IPv6 and IPv4. */
function isDualStack({ address, parameters }: OperatorListen): boolean {
  return address === ANY_IPV6 && parameters.includes('ipv6only=off')
}

function wildcardOf(address: string): string {
  return isIPv6(address) ? ANY_IPV6 : ANY_IPV4
}

/**
 * Returns the addresses on which sites should listen: the setting `sites.address`, or the addresses
 * that the operator uses on the port, or else the wildcards.
 * @param nonHttpLine a `listen` line of `stream {}` or `mail {}` for the port
 */
function addressesFor(
  request: PortRequest,
  operatorLines: readonly OperatorListen[],
  nonHttpLine: OperatorListen | undefined,
): string[] {
  const operatorUses = (address: string) => operatorLines.some(line => line.address === address)
  if (request.address !== null) {
    // If the operator listens on the wildcard address, sites do so too. A `listen` line for the
    // single address would take its connections away from the operator's server blocks.
    const address = normalAddress(request.address)
    return [
      !operatorUses(address) && operatorUses(wildcardOf(address)) ? wildcardOf(address) : address,
    ]
  }

  const families = [ANY_IPV4, ...(request.hasIpv6 ? [ANY_IPV6] : [])]
  if (operatorLines.length === 0) return families
  return families.flatMap(wildcard => {
    const lines = operatorLines.filter(({ address }) => wildcardOf(address) === wildcard)
    // nginx may already listen on the wildcard address for the sites when the operator adds a
    // server for a single address. Sites then keep the wildcard socket, because a reload cannot
    // replace a wildcard socket by a socket for one address.
    const isOpen = request.listeners.some(
      listener =>
        listener.isOfNginx && listener.port === request.port && listener.address === wildcard,
    )
    const mayKeep =
      isOpen &&
      nonHttpLine === undefined &&
      !operatorLines.some(isDualStack) &&
      !lines.some(({ parameters }) => parameters.some(parameter => BINDING_OPTIONS.test(parameter)))
    return [...new Set([...(mayKeep ? [wildcard] : []), ...lines.map(({ address }) => address)])]
  })
}

/** Returns why sites cannot use this socket, or an empty string if they can. */
function faultOf({ address, port, shared }: Socket, request: PortRequest): string {
  const [first] = shared

  // If the operator does not use the socket, the only possible fault is that another program has
  // the port.
  if (first === undefined) {
    const onSamePort = request.listeners.filter(listener => listener.port === port)
    const isOpen = onSamePort.some(listener => listener.isOfNginx && listener.address === address)
    const isInTheWay = (listener: HostListener) =>
      !listener.isOfNginx &&
      (request.address === null || [address, ANY_IPV4, ANY_IPV6].includes(listener.address))
    return !isOpen && onSamePort.some(isInTheWay)
      ? `another program listens on port ${port}: stop it, or ${request.remedy}`
      : ''
  }

  // On a shared socket, either all servers have TLS or none has. And the operator's server must
  // stay the default server: its line must come before ours (`isEarly`), or have `default_server`.
  if (shared.some(({ isTls }) => isTls) !== request.isTls)
    return `${first.position} uses port ${port} ${request.isTls ? 'without' : 'with'} TLS: ${request.remedy}`
  return first.isEarly || shared.some(({ isDefault }) => isDefault)
    ? ''
    : `sites would replace your server in ${first.position} as the default of port ${port}: add "default_server" to that line`
}

/** Returns the first argument of `listen`, such as `80`, `10.0.0.1:80` or `[::]:80`. */
export function listenText({ address, port }: Pick<Socket, 'address' | 'port'>): string {
  if (address === ANY_IPV4) return `${port}`
  return addressText({ host: address, port })
}

export function unavailable(problem: string): PortPlan {
  return { sockets: [], problem }
}
