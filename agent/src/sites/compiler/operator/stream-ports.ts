/** Whether a gateway can open a port for a TCP or UDP site. The renderer asks that, and the leader before it stores a site. Pure. */

import { isIPv6 } from 'node:net'
import { z } from 'zod'
import { ANY_IPV4, ANY_IPV6, normalAddress } from '../../../nginx/config/listen.ts'
import { type HostListener, isWildcard } from '../../../nginx/host-listeners.ts'
import { STREAM_BLOCK_LINE, STREAM_SITES_LINE } from '../../../nginx/sites-line.ts'
import { portText, type StreamPort } from '../../model/sites/streams.ts'
import type { Gateway, HostFacts } from '../site-renderer.ts'

export type PortFacts = Pick<Gateway, 'settings' | 'neighbours'> & {
  readonly host: Pick<HostFacts, 'listeners' | 'agentPorts' | 'streamModule'>
}

const TAKEN_MAX = 10_000
const ADDRESSES_MAX = 1_000
const OTHER_PORT = 'give the site another port'

export const streamChances = z.object({
  obstacle: z.string().max(2_000).nullable().describe('Why it can serve no such site.'),
  taken: z
    .array(
      z.object({ transport: z.enum(['tcp', 'udp']), port: z.int(), fault: z.string().max(2_000) }),
    )
    .max(TAKEN_MAX),
  address: z.string().max(50).nullable().describe('The setting sites.address.'),
  network: z.string().max(200).describe('Equal for gateways that share the ports of one host.'),
  addresses: z
    .array(z.string().max(50))
    .max(ADDRESSES_MAX)
    .optional()
    .describe('Those of its host.'),
})
export type StreamChances = z.infer<typeof streamChances>

/** @param facts with all listeners of the host */
export function streamChancesOf(
  facts: PortFacts,
  network: string,
  addresses: readonly string[] = [],
): StreamChances {
  const { settings, neighbours, host } = facts
  const lines = [neighbours.tcp, neighbours.udp].flatMap(each => [
    ...each.listens,
    ...each.otherListens,
  ])
  const ports = new Set([
    ...[settings.http, settings.https, ...host.agentPorts],
    ...[...host.listeners, ...lines].map(({ port }) => port),
  ])
  const taken = [...ports].slice(0, TAKEN_MAX / 2).flatMap(port =>
    (['tcp', 'udp'] as const).flatMap(transport => {
      const fault = portFault({ transport, port }, facts)
      return fault === null ? [] : { transport, port, fault }
    }),
  )
  const obstacle = moduleFault(facts) ?? (mayGetLine(facts) ? null : lineFault(facts))
  const { address } = settings
  return { obstacle, taken, address, network, addresses: addresses.slice(0, ADDRESSES_MAX) }
}

export function moduleFault({ neighbours, host }: PortFacts): string | null {
  if (host.streamModule !== null || neighbours.stream.loadsModule) return null
  return "nginx lacks the stream module: install the package libnginx-mod-stream for Debian's nginx, or an nginx that has it"
}

export function lineFault({ neighbours }: PortFacts): string | null {
  const { ownBlock, isIncluded } = neighbours.stream
  if (isIncluded) return null
  return ownBlock
    ? `add this line at the end of the stream block in ${ownBlock.file}, and reload nginx: ${STREAM_SITES_LINE}`
    : `add this line before the events block of nginx.conf, and reload nginx: ${STREAM_BLOCK_LINE}`
}

/** The compiler then adds the line itself. */
function mayGetLine({ neighbours }: PortFacts): boolean {
  return neighbours.stream.ownBlock === undefined && neighbours.stream.folder !== undefined
}

/** Null if the port is free, or only sites use it. `nginx -t` does not notice a port that is in use. */
export function portFault(wanted: StreamPort, facts: PortFacts): string | null {
  const { settings, neighbours, host } = facts
  const { transport, port } = wanted
  const isInTheWay = (other: { readonly address: string; readonly port: number }): boolean =>
    other.port === port && overlap(settings.address, other.address)
  const usedBy = (user: string, remedy = OTHER_PORT): string =>
    `${portText(wanted)} is used by ${user}: ${remedy}`
  if (port === settings.https || (port === settings.http && transport === 'tcp'))
    return usedBy('the HTTP sites')
  if (transport === 'tcp' && host.agentPorts.includes(port))
    return usedBy('the agent of raft-nginx')
  const { listens, otherListens } = neighbours[transport]
  const line = [...listens, ...otherListens].find(isInTheWay)
  if (line) return usedBy(`the server in ${line.position}`)
  const onPort = host.listeners.filter(
    each => each.port === port && (each.isUdp ? 'udp' : 'tcp') === transport,
  )
  const stranger = onPort.find(
    each => !each.isOfNginx && isInTheWay(each) && !servesBeside(each, onPort, settings.address),
  )
  if (stranger === undefined) return null
  const isOnOneAddress = settings.address === null && !isWildcard(stranger.address)
  if (!isOnOneAddress) return usedBy('another program', `stop it, or ${OTHER_PORT}`)
  const remedy = `stop it, set sites.address, or ${OTHER_PORT}`
  return usedBy(`another program, at ${stranger.address}`, remedy)
}

/**
 * Whether nginx has the site's socket although this program has the port too, as Linux allows for UDP. A reload keeps
 * that socket. Only a program on the very same address takes its datagrams away.
 * @param own null: all addresses
 */
function servesBeside(
  stranger: HostListener,
  onPort: readonly HostListener[],
  own: string | null,
): boolean {
  const address = normalAddress(own ?? (isIPv6(stranger.address) ? ANY_IPV6 : ANY_IPV4))
  const isOpen = onPort.some(each => each.isOfNginx && each.address === address)
  return isOpen && stranger.address !== address
}

/** Whether two sockets with these addresses cannot have the same port. @param own null: all addresses */
export function overlap(own: string | null, other: string | null): boolean {
  if (own === null || other === null || other === ANY_IPV6) return true
  const address = normalAddress(own)
  const isSameFamily = isIPv6(address) === isIPv6(other)
  return (
    address === normalAddress(other) || (isSameFamily && (isWildcard(address) || isWildcard(other)))
  )
}
