/**
 * A site check that tells the user of a new UDP site how its sessions end. nginx cannot tell from a
 * datagram whether a response will follow, so the well-known ports suggest `--udp-responses`.
 */

import { keepsUdpSessions } from '../../../model/sites/streams.ts'
import type { SiteCheck } from './site-check.ts'

/** Protocols with many short-lived clients, and a fixed number of responses to each datagram. */
const PROTOCOLS = [
  { name: 'syslog', ports: [514, 1514, 5140, 5514], responses: 0 },
  { name: 'StatsD', ports: [8125, 9125], responses: 0 },
  { name: 'GELF', ports: [12201], responses: 0 },
  { name: 'Graphite', ports: [2003], responses: 0 },
  { name: 'collectd', ports: [25826], responses: 0 },
  { name: 'NetFlow', ports: [2055, 4739], responses: 0 },
  { name: 'sFlow', ports: [6343], responses: 0 },
  { name: 'SNMP traps', ports: [162], responses: 0 },
  { name: 'DNS', ports: [53, 1053, 5353, 8600], responses: 1 },
  { name: 'Kerberos', ports: [88], responses: 1 },
  { name: 'NTP', ports: [123], responses: 1 },
  { name: 'SNMP', ports: [161], responses: 1 },
  { name: 'RADIUS accounting', ports: [1813], responses: 1 },
]

export const UDP_SESSIONS_CHECK: SiteCheck = {
  reason: 'UDP_SESSIONS',
  severity: 'inform',
  isReportedOnce: true,
  *check({ spec }) {
    if (!keepsUdpSessions(spec) || spec.udpResponses !== undefined) return
    const backendPorts = (spec.to ?? []).map(word => Number(/:(\d+)(?:\*\d+)?$/.exec(word)?.[1]))
    const protocol = [spec.udp ?? 0, ...backendPorts]
      .map(port => PROTOCOLS.find(({ ports }) => ports.includes(port)))
      .find(Boolean)
    if (protocol)
      yield {
        field: 'udp',
        message: `this looks like ${protocol.name}. Each client keeps a session until the timeout, so datagrams are lost when many clients come`,
        remedy: `add --udp-responses ${protocol.responses}`,
      }
    else
      yield {
        field: 'udp',
        message:
          'each reload of nginx ends the UDP sessions, also a reload for another site. The backend then sees the client at a new source port, and cannot reach it until it sends again',
        remedy: 'if each datagram gets a fixed number of responses, give that as --udp-responses',
      }
  },
}
