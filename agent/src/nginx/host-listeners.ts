/** Which sockets listen on this host, and whether they are nginx's. */

import { createSocket } from 'node:dgram'
import { once } from 'node:events'
import { createServer, isIPv6 } from 'node:net'
import { socketsOf } from '../lib/os/process-sockets.ts'
import { readOrEmpty } from '../lib/os/quiet-reads.ts'
import { endpointIn, listeningRows } from '../lib/os/socket-tables.ts'
import { ANY_IPV4, ANY_IPV6, type Listen } from './config/listen.ts'

export interface BoundAddress {
  readonly address: string
  readonly port: number
  readonly isUdp?: true
}

/** A socket that listens on this host now. */
export interface HostListener extends BoundAddress {
  readonly isOfNginx: boolean
}

const UNCONNECTED_STATE = '07'

/** @param master process id; null: nginx does not run */
export async function listenersOfHost(master: number | null): Promise<HostListener[]> {
  const rows = [...['tcp', 'tcp6'].flatMap(listeningRows), ...['udp', 'udp6'].flatMap(boundRows)]
  const inodes = master === null ? new Set() : await socketsOf(master)
  const all = rows.map(row => {
    const isOfNginx = inodes?.has(Number(row[9])) ?? true
    const transport = row[3] === UNCONNECTED_STATE && { isUdp: true }
    return JSON.stringify({ ...endpointIn(row[1] ?? ''), ...transport, isOfNginx })
  })
  return [...new Set(all)].sort().map(text => JSON.parse(text))
}

/** The listeners that share an address with this socket. One on `::` may take IPv4 too, unless it is nginx's. */
export function listenersAt(
  { transport, address, port }: Pick<Listen, 'transport' | 'address' | 'port'>,
  listeners: readonly HostListener[],
): HostListener[] {
  return listeners.filter(other => {
    if (other.port !== port || (other.isUdp ? 'udp' : 'tcp') !== transport) return false
    if (isIPv6(other.address) !== isIPv6(address))
      return other.address === ANY_IPV6 && !other.isOfNginx
    return other.address === address || isWildcard(address) || isWildcard(other.address)
  })
}

/**
 * Whether Linux would give nginx this socket now. Beside another program, that depends on options of its socket which /proc
 * does not show. So this function binds as nginx does, with SO_REUSEADDR and IPV6_V6ONLY, and closes the socket at once.
 */
export async function couldNginxBind({ address, port, isUdp }: BoundAddress): Promise<boolean> {
  const ipv6Only = isIPv6(address)
  const type = ipv6Only ? 'udp6' : 'udp4'
  const socket = isUdp
    ? createSocket({ type, ipv6Only, reuseAddr: true }).bind(port, address)
    : createServer(connection => connection.destroy()).listen({ host: address, port, ipv6Only })
  try {
    await once(socket, 'listening')
    return true
  } catch {
    return false
  } finally {
    socket.close()
  }
}

export function isWildcard(address: string): boolean {
  return address === ANY_IPV4 || address === ANY_IPV6
}

function boundRows(table: string): string[][] {
  const lines = readOrEmpty(`/proc/net/${table}`).split('\n')
  const rows = lines.map(line => line.trim().split(/\s+/))
  return rows.filter(row => row[3] === UNCONNECTED_STATE)
}
