/** Which sockets listen on this host, and whether they are nginx's. */

import { readFileSync } from 'node:fs'
import { isIPv6 } from 'node:net'
import { parsedOrNull } from '../lib/parsed-or-null.ts'
import { endpointIn, listeningRows } from '../os/socket-tables.ts'
import { ANY_IPV4, ANY_IPV6, type Listen } from './config/listen.ts'
import { socketsOf } from './nginx-processes.ts'

export interface HostListener {
  readonly address: string
  readonly port: number
  readonly isUdp?: true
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

export function isWildcard(address: string): boolean {
  return address === ANY_IPV4 || address === ANY_IPV6
}

function boundRows(table: string): string[][] {
  const text = parsedOrNull(() => readFileSync(`/proc/net/${table}`, 'utf8')) ?? ''
  const rows = text.split('\n').map(line => line.trim().split(/\s+/))
  return rows.filter(row => row[3] === UNCONNECTED_STATE)
}
