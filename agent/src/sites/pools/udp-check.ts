/**
 * The health check of a UDP backend (`--check udp`), which probe.ts calls. The check sends an empty
 * datagram, and fails only if the backend's host reports that nothing listens on the port. A
 * backend that stays silent passes, because most services ignore such a datagram. So the check does
 * not notice a host that is down.
 */
import { createSocket } from 'node:dgram'
import { once } from 'node:events'
import { isIPv6 } from 'node:net'
import { setTimeout as pause } from 'node:timers/promises'
import type { HostPort } from '../../lib/os/sockets.ts'
import { UDP_SILENCE } from '../model/health/backend.ts'

/** How long to wait for an ICMP "port unreachable", which arrives within one round trip. */
const REFUSAL_MS_MAX = 500

/**
 * @returns the text that operators see as the result of the check
 * @throws the socket's error, such as ECONNREFUSED
 */
export async function probeUdp({ host, port }: HostPort, timeoutMs: number): Promise<string> {
  const socket = createSocket(isIPv6(host) ? 'udp6' : 'udp4')
  try {
    socket.connect(port, host)
    await once(socket, 'connect')
    const response = once(socket, 'message').then(() => 'responds')
    socket.send(Buffer.alloc(0))
    const silence = pause(Math.min(REFUSAL_MS_MAX, timeoutMs / 2), UDP_SILENCE)
    return await Promise.race([response, silence])
  } finally {
    socket.close()
  }
}
