/**
 * The HTTP server on the unix socket by which the compiler process talks to its agent. The compiler
 * sends three kinds of request: a long poll for changes, a report on the rules that nginx runs, and
 * a report on the certificates that nginx runs (the "part"). This file parses them for
 * `CompilerService`. Only the agent's user and root can connect, so requests need no token.
 */
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http'
import { readResponse } from '../../../lib/os/http-request.ts'
import { clearSocketPath, listen } from '../../../lib/os/sockets.ts'
import { messageOf } from '../../../lib/pure/error-message.ts'
import { PART_PATH, POLL_PATH, poll, REPORT_PATH, report, runningPart } from '../protocol.ts'
import type { CompilerService } from './service.ts'

const BODY_BYTES_MAX = 2 * 1024 * 1024
const CONNECTIONS_MAX = 8

/**
 * Listens on the compiler's socket.
 * @returns a function that closes the socket
 * @throws Error if the path cannot be used
 */
export async function serveCompiler(path: string, service: CompilerService): Promise<() => void> {
  const server = createServer({ keepAliveTimeout: 0 }, (incoming, outgoing) => {
    respond(service, incoming, outgoing).then(
      body => outgoing.end(body),
      (error: unknown) => outgoing.writeHead(400).end(messageOf(error)),
    )
  })
  server.maxConnections = CONNECTIONS_MAX

  // When the last connection closes, the compiler has stopped, and its report is out of date.
  let connections = 0
  server.on('connection', socket => {
    connections++
    socket.once('close', () => --connections === 0 && service.forgetReport())
  })

  await clearSocketPath(path)
  await listen(server, { path }, 0o600)
  return () => {
    server.close()
    server.closeAllConnections()
  }
}

async function respond(
  service: CompilerService,
  incoming: IncomingMessage,
  outgoing: ServerResponse,
): Promise<string> {
  const disconnected = new AbortController()
  outgoing.once('close', () => outgoing.writableEnded || disconnected.abort())

  // Despite its name, `readResponse` reads the body of any incoming message.
  const { body } = await readResponse(incoming, BODY_BYTES_MAX)
  const json: unknown = JSON.parse(body.toString())
  if (incoming.url === POLL_PATH) {
    return JSON.stringify(await service.poll(poll.parse(json), disconnected.signal))
  }
  if (incoming.url === REPORT_PATH) service.recordReport(report.parse(json))
  else if (incoming.url === PART_PATH) service.recordRunningCertificates(runningPart.parse(json))
  else throw new Error(`unknown request ${incoming.url}`)
  return ''
}
