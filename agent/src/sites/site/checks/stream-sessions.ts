/**
 * A site check that tells the user of a new UDP site how its sessions end. nginx cannot tell from a
 * datagram whether a response will follow, so the well-known ports suggest `--udp-responses`, and
 * question another number.
 */

import { keepsUdpSessions } from '../../model/sites/streams.ts'
import { isServing, type Remark, type SiteCheck } from './site-check.ts'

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
  isLoss: (change, { field }) => isServing(change) && field === 'udpResponses',
  isReportedOnce: true,
  *check({ spec }) {
    const { udp, udpResponses } = spec
    if (udp === undefined || udpResponses === 'any') return
    const backendPorts = (spec.to ?? []).map(word => Number(/:(\d+)(?:\*\d+)?$/.exec(word)?.[1]))
    const protocol = [udp, ...backendPorts]
      .map(port => PROTOCOLS.find(({ ports }) => ports.includes(port)))
      .find(Boolean)
    if (!keepsUdpSessions(spec)) {
      if (protocol && udpResponses !== undefined) yield* wrongCount(protocol, udpResponses)
    } else if (protocol)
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

function wrongCount({ name, responses }: (typeof PROTOCOLS)[number], given: number): Remark[] {
  if (given === responses) return []
  const effect =
    given < responses
      ? 'nginx ends each session before the response, so clients get none'
      : 'nginx waits for responses that never come, and counts that as a failure of the backend'
  return [
    {
      field: 'udpResponses',
      message: `this looks like ${name}. With --udp-responses ${given}, ${effect}`,
      remedy: `use --udp-responses ${responses}`,
    },
  ]
}
