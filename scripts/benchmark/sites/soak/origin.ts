/** The servers of the soak's pool: a page, a slow download, and a WebSocket that sends back what it gets. */

import { once } from 'node:events'
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http'
import type { Duplex } from 'node:stream'
import type { Session } from '../../session.ts'
import { DOWNLOAD, PAGE } from '../visitors.ts'

/** Two minutes: longer than an old worker would get with the usual `worker_shutdown_timeout`. */
const SLOW = { pieces: 600, pauseMs: 200 }
export const SLOW_BYTES = SLOW.pieces * PAGE.length
export const CLIENT_HEADER = 'x-client'
export const TURN_HEADER = 'x-turn'

export interface SoakOrigin {
  readonly servers: readonly string[]
  /** by client: the number of its last request that has arrived */
  readonly arrived: ReadonlyMap<string, string>
  /** Ends the downloads as fast as it can. */
  hurry(): void
}

export async function startSoakOrigin(
  session: Session,
  ports: readonly number[],
): Promise<SoakOrigin> {
  const arrived = new Map<string, string>()
  let isHurried = false
  const sendSlowly = (response: ServerResponse): void => {
    let left = SLOW.pieces
    const timer = setInterval(() => {
      if (isHurried || left === 1) response.end(PAGE.repeat(left))
      else response.write(PAGE)
      left--
      if (response.writableEnded) clearInterval(timer)
    }, SLOW.pauseMs)
    response
      .on('close', () => clearInterval(timer))
      .writeHead(200, { 'Content-Length': SLOW_BYTES })
  }
  const answer = ({ url, headers }: IncomingMessage, response: ServerResponse): void => {
    arrived.set(String(headers[CLIENT_HEADER]), String(headers[TURN_HEADER]))
    if (url === DOWNLOAD.path) sendSlowly(response)
    else response.end(PAGE)
  }
  const echo = (_: IncomingMessage, socket: Duplex): void => {
    socket.write(
      'HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n\r\n',
    )
    socket.on('error', () => socket.destroy()).pipe(socket)
  }
  for (const port of ports) {
    // It never closes an idle connection, which would be a race of its own.
    const server = createServer({ keepAliveTimeout: 0 }, answer).on('upgrade', echo)
    session.teardown(async () => server.close().closeAllConnections())
    await once(server.listen(port, '127.0.0.1'), 'listening')
  }
  const hurry = (): void => {
    isHurried = true
  }
  return { servers: ports.map(port => `127.0.0.1:${port}`), arrived, hurry }
}
