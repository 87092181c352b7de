/** Error responses to requests that Node's parser rejects, written to the socket directly. */
import { type IncomingMessage, type Server, STATUS_CODES } from 'node:http'
import type { Socket } from 'node:net'
import type { Duplex } from 'node:stream'
import { discardInput } from '../../platform/http/body.ts'
import { type Api, statusOrNull } from '../../platform/http/exchange.ts'
import { type Refusal, type Reply, refusalReply, refuse } from '../../platform/http/reply.ts'
import type { Connections } from './connections.ts'

/** Node's error code for a request that arrives too slowly. */
export const REQUEST_TIMEOUT = 'ERR_HTTP_REQUEST_TIMEOUT'

export function answerMalformedRequests(server: Server, api: Api, connections: Connections): void {
  server.on('clientError', (error: NodeJS.ErrnoException, duplex: Duplex) => {
    const socket = duplex as Socket
    // After its first error the parser reports every further chunk of the connection as well.
    if (connections.wasRefused(socket) && error.code !== REQUEST_TIMEOUT) return
    if (!socket.writable || error.code === 'ECONNRESET' || !connections.mayAnswerError(socket)) {
      socket.destroy()
      return
    }
    connections.markRefused(socket)
    const refusal = refusalOf(error)
    api.metrics.malformedRequest(refusal.status)
    socket.write(responseText(refusalReply(refusal, statusOrNull(api), true)))
    if (error.code === REQUEST_TIMEOUT) {
      socket.destroySoon()
      return
    }
    // Closing now would reset the connection before the client has read the response. A client that keeps sending
    // is ended by the head timeout.
    socket.end()
    discardInput(socket, socket)
  })
  server.on('connect', (_request: IncomingMessage, duplex: Duplex) => {
    const refused = refuse(
      405,
      'METHOD_NOT_ALLOWED',
      'this server is not a proxy: CONNECT is not supported',
    )
    const refusal = { ...refused, allow: 'GET, HEAD, POST' }
    duplex.end(responseText(refusalReply(refusal, statusOrNull(api), true)), () => duplex.destroy())
  })
}

function refusalOf(error: NodeJS.ErrnoException): Refusal {
  switch (error.code) {
    case 'HPE_HEADER_OVERFLOW':
      return refuse(431, 'HEADER_TOO_LARGE', 'the request headers are too large')
    case REQUEST_TIMEOUT:
      return refuse(408, 'REQUEST_TIMEOUT', 'the request arrived too slowly')
    default:
      return refuse(400, 'BAD_REQUEST', 'the request is not valid HTTP/1.1')
  }
}

function responseText(reply: Reply): string {
  const headers = Object.entries(reply.headers).map(([name, value]) => `${name}: ${value}\r\n`)
  return `HTTP/1.1 ${reply.status} ${STATUS_CODES[reply.status]}\r\n${headers.join('')}\r\n${reply.body}`
}
