/**
 * Ends the connections of the HTTP server so that no request of a gateway is left without a response:
 *
 *     nginx connects                  the socket file is gone: nginx knows that it has sent nothing
 *     a request is running            it is answered, with `Connection: close`
 *     a keepalive connection is idle  nginx is made to close it: see `dismiss` in lib/os/sockets.ts
 *     a watch or blocking query waits it ends, and is continued at another agent
 *
 * Streams from other hosts are closed by those hosts: see `finishStreams` in main/peer-connections.ts.
 */
import type { Server } from 'node:http'
import type { Socket } from 'node:net'
import type { Duplex } from 'node:stream'
import { setTimeout as pause } from 'node:timers/promises'
import { acceptBacklog, dismiss, waitUntilEmpty, withdrawSocket } from '../../lib/os/sockets.ts'
import type { HttpLimits } from '../../platform/http/limits.ts'
import type { Connections } from './connections.ts'
import type { FastPath } from './fast/fast-path.ts'

export interface Listening {
  readonly server: Server
  /** null: Node's HTTP server reads all connections */
  readonly fastPath: FastPath | null
}

interface ServerParts {
  readonly listeners: readonly Listening[]
  readonly connections: Connections
  /** on which other hosts forward requests */
  readonly streams: ReadonlySet<Duplex>
  readonly limits: Pick<HttpLimits, 'closeDrainMs' | 'closeGraceMs'>
  readonly endBlockingQueries: () => void
}

/** A response that began before the shutdown leaves its connection open, which is found at this interval. */
const IDLE_CHECK_MS = 10

/** The caller sees to it that all responses say `Connection: close` from now on. */
export async function shutDown(parts: ServerParts): Promise<void> {
  const { listeners, connections, streams, limits } = parts
  if (listeners.length === 0) return
  for (const { server } of listeners) {
    const address = server.address()
    if (typeof address === 'string') await withdrawSocket(address)
  }
  const dismissed = new Set<Socket>()
  const dismissIdle = (): void => {
    const fast = listeners.flatMap(({ fastPath }) => fastPath?.takeIdleGateways() ?? [])
    for (const socket of [...fast, ...connections.takeIdleGateways()]) {
      dismissed.add(socket)
      socket.once('close', () => dismissed.delete(socket))
      dismiss(socket)
    }
  }
  dismissIdle()
  const checks = setInterval(dismissIdle, IDLE_CHECK_MS)
  // Other clients than nginx expect no response without a request. The busy ones leave by themselves in this time.
  await pause(limits.closeDrainMs)
  const deadline = performance.now() + limits.closeGraceMs
  const remainingMs = (): number => Math.max(0, deadline - performance.now())
  await waitUntilEmpty(dismissed, remainingMs())
  parts.endBlockingQueries()
  // `stopListening` closes idle streams too. A slow peer may still be sending a write on one, which would then get 504.
  await waitUntilEmpty(streams, remainingMs() / 2)
  const stopped = listeners.map(listening => stopListening(listening, remainingMs()))
  // Node's server waits only for the connections that it has accepted itself.
  await Promise.all([...stopped, waitUntilEmpty(streams, remainingMs())])
  clearInterval(checks)
}

async function stopListening({ server, fastPath }: Listening, graceMs: number): Promise<void> {
  await acceptBacklog(server)
  const timer = setTimeout(() => {
    server.closeAllConnections()
    fastPath?.closeAll()
  }, graceMs)
  const closed = new Promise(resolve => server.close(resolve))
  server.closeIdleConnections()
  fastPath?.closeIdle()
  await closed
  clearTimeout(timer)
}
