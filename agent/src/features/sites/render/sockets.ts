/**
 * Decides on which sockets sites listen. Pure.
 *
 * nginx gives a connection to the servers of its most exact address, and makes the first server of
 * a socket its default. Options such as `proxy_protocol` hold for all servers of a socket, so our
 * lines have none of the operator's.
 *
 * A client whose connection is refused tries the next address of the name. So where the operator's
 * servers use a port with only one of IPv4 and IPv6, sites do not open the other: it would end the
 * requests of those clients at our default server.
 */

import { isIPv6 } from 'node:net'
import type { OperatorListen, OperatorSockets } from '../../../compiler/operator/neighbours.ts'
import type { Listener } from '../../../compiler/site-renderer.ts'
import { ANY_IPV4, ANY_IPV6, normalAddress } from '../../../nginx/config/listen.ts'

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
  /** The operator's line that keeps sites from using IPv6. */
  readonly ipv4Only?: OperatorListen | undefined
}

interface PortWish {
  readonly port: number
  readonly isTls: boolean
  /** Null means all addresses. */
  readonly address: string | null
  readonly hasIpv6: boolean
  readonly listeners: readonly Listener[]
  /** Advice on how to get another port, such as `change the setting sites.http`. */
  readonly remedy: string
}

/**
 * With these parameters, nginx opens a separate socket for an address, beside which no wildcard
 * socket can be bound.
 */
const BINDS = /^(?:bind|reuseport|deferred|(?:backlog|rcvbuf|sndbuf|fastopen|so_keepalive)=)/

/** nginx accepts these parameters and those of `BINDS` on only one line for each socket. */
const OTHER_OPTIONS = /^(?:ipv6only|setfib|accept_filter)=/

/** @param addresses defaults to what the settings and the operator's server blocks allow */
export function planPort(
  wish: PortWish,
  neighbours: OperatorSockets,
  addresses?: readonly string[],
): PortPlan {
  const { port, remedy } = wish
  const own = neighbours.listens.filter(each => each.port === port)
  const other = neighbours.otherListens.find(each => each.port === port)
  if (other && own.length === 0)
    return {
      sockets: [],
      problem: `${other.position} uses port ${port}: ${remedy}`,
    }
  const wanted = (addresses ?? addressesFor(wish, own, other)).map(address => {
    return { address, port, shared: own.filter(each => each.address === address) }
  })
  const dualStack = own.find(isDualStack)
  if (dualStack && wish.address !== null && wanted.some(({ shared }) => shared.length === 0))
    return {
      sockets: [],
      problem: `${dualStack.position} has "ipv6only=off", so sites cannot listen on ${wish.address}: remove either that parameter or the setting sites.address`,
    }
  const judged = wanted.map(socket => ({ socket, fault: faultOf(socket, wish) }))
  const sockets = judged.flatMap(({ socket, fault }) => (fault === '' ? socket : []))
  const fault = judged.find(({ fault }) => fault !== '')?.fault
  if (fault !== undefined || dualStack || wish.address !== null)
    return { sockets, problem: fault ?? '' }
  const lacksIpv6 = wish.hasIpv6 && !sockets.some(({ address }) => isIPv6(address))
  return { sockets, problem: ipv4Problem(sockets), ipv4Only: lacksIpv6 ? own[0] : undefined }
}

/** Returns an empty string unless IPv4 visitors can reach none of these sockets. */
function ipv4Problem(sockets: readonly Socket[]): string {
  const [line] = sockets.flatMap(({ shared }) => shared)
  const isClosed = ({ address }: Socket) => isIPv6(address) || address.startsWith('127.')
  if (line === undefined || !sockets.every(isClosed)) return ''
  const { address, port, position, isTls } = line
  const remedy = `add "listen ${port}${isTls ? ' ssl' : ''};" there`
  return isIPv6(address)
    ? `nginx listens on port ${port} only for IPv6 (${position}): ${remedy}`
    : `nginx listens on port ${port} only at ${address} for IPv4 (${position}): ${remedy}, and restart nginx`
}

/** Unless the operator has HTTP/3 on the port, it is offered on the same addresses as HTTPS. */
export function planQuic(wish: PortWish, udp: OperatorSockets, https: PortPlan): PortPlan {
  const quic = { ...udp, listens: udp.listens.map(each => ({ ...each, isTls: true })) }
  if (udp.listens.some(({ port }) => port === wish.port)) return planPort(wish, quic)
  const addresses = https.sockets.flatMap(socket => {
    if (socket.shared.some(isDualStack)) return [ANY_IPV4, ANY_IPV6]
    return isCovered(socket, https) ? [] : socket.address
  })
  return planPort(wish, quic, addresses)
}

/**
 * Whether our line may set an option on this socket: nginx binds the socket separately, and none of
 * the operator's lines sets one.
 */
export function takesOptions(socket: Socket, plan: PortPlan): boolean {
  const given = socket.shared.flatMap(({ parameters }) => parameters)
  return (
    !isCovered(socket, plan) && !given.some(each => BINDS.test(each) || OTHER_OPTIONS.test(each))
  )
}

/** Whether the plan also has the socket for all addresses. */
function isCovered({ address }: Socket, { sockets }: PortPlan): boolean {
  return address !== allOf(address) && sockets.some(each => each.address === allOf(address))
}

function isDualStack({ address, parameters }: OperatorListen): boolean {
  return address === ANY_IPV6 && parameters.includes('ipv6only=off')
}

function allOf(address: string): string {
  return isIPv6(address) ? ANY_IPV6 : ANY_IPV4
}

/** @param other a line of `stream {}` or `mail {}` for the port */
function addressesFor(
  wish: PortWish,
  own: readonly OperatorListen[],
  other: OperatorListen | undefined,
): string[] {
  const has = (address: string) => own.some(each => each.address === address)
  if (wish.address !== null) {
    // A separate socket would take that address away from the operator's server blocks.
    const address = normalAddress(wish.address)
    return [!has(address) && has(allOf(address)) ? allOf(address) : address]
  }
  const families = [ANY_IPV4, ...(wish.hasIpv6 ? [ANY_IPV6] : [])]
  if (own.length === 0) return families
  return families.flatMap(all => {
    const lines = own.filter(({ address }) => allOf(address) === all)
    // Sites keep a socket that they had before the operator's server blocks were added, because a
    // reload cannot switch from all addresses to one.
    const isOpen = wish.listeners.some(
      each => each.isOfNginx && each.port === wish.port && each.address === all,
    )
    const mayKeep =
      isOpen &&
      other === undefined &&
      !own.some(isDualStack) &&
      !lines.some(({ parameters }) => parameters.some(each => BINDS.test(each)))
    return [...new Set([...(mayKeep ? [all] : []), ...lines.map(({ address }) => address)])]
  })
}

function faultOf({ address, port, shared }: Socket, wish: PortWish): string {
  const [first] = shared
  if (first === undefined) {
    const near = wish.listeners.filter(each => each.port === port)
    const isOpen = near.some(each => each.isOfNginx && each.address === address)
    const isInTheWay = (each: Listener) =>
      !each.isOfNginx &&
      (wish.address === null || [address, ANY_IPV4, ANY_IPV6].includes(each.address))
    return !isOpen && near.some(isInTheWay)
      ? `another program listens on port ${port}: stop it, or ${wish.remedy}`
      : ''
  }
  if (shared.some(({ isTls }) => isTls) !== wish.isTls)
    return `${first.position} uses port ${port} ${wish.isTls ? 'without' : 'with'} TLS: ${wish.remedy}`
  return first.isEarly || shared.some(({ isDefault }) => isDefault)
    ? ''
    : `sites would replace your server in ${first.position} as the default of port ${port}: add "default_server" to that line`
}

export function listenText({ address, port }: Pick<Socket, 'address' | 'port'>): string {
  if (address === ANY_IPV4) return `${port}`
  return `${isIPv6(address) ? `[${address}]` : address}:${port}`
}
