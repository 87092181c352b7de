/**
 * TLS on the agent's own port, beside plain HTTP: for the command line on a laptop or in a pipeline.
 *
 *     first byte 0x16 ─► handshake ─► Node's HTTP server ─► checkTlsRequest ─► the checks that all requests pass
 *
 * What must never happen: a request over TLS is served without a token. Its address proves nothing, since a tunnel makes a
 * laptop look like this host.
 */
import { Socket } from 'node:net'
import { type SecureContext, TLSSocket } from 'node:tls'
import type { Api, Exchange } from '../../platform/http/exchange.ts'
import { callerOf, checkPermission } from '../../platform/http/permissions.ts'
import { type Refusal, refuse } from '../../platform/http/reply.ts'

/** The type of TLS's first record (RFC 8446, 5.1). No HTTP request begins with this byte. */
const HANDSHAKE = 0x16

/** What this agent shows in a handshake. Rejects if it has nothing to show. */
export type OperatorCertificate = () => Promise<SecureContext>

/**
 * Takes a new connection if it begins with a handshake.
 * @param first the bytes that have been read from it
 * @param serve gets the encrypted connection
 * @returns false if it is not TLS
 */
export type AcceptTls = (socket: Socket, first: Buffer, serve: (secure: Socket) => void) => boolean

const overTls = new WeakSet<Socket>()

/** False for connections between agents, which are TLS too. */
export function isOverTls(socket: Socket): boolean {
  return overTls.has(socket)
}

export function tlsAcceptor(
  { limits, closing }: Pick<Api, 'limits' | 'closing'>,
  certificate: OperatorCertificate,
): AcceptTls {
  return (socket, first, serve) => {
    if (first[0] !== HANDSHAKE || !isPlainTcp(socket)) return false
    const drop = (): void => void socket.destroy()
    const timer = setTimeout(drop, limits.headTimeoutMs)
    const stopWaiting = (): void => {
      clearTimeout(timer)
      closing.removeEventListener('abort', drop)
    }
    closing.addEventListener('abort', drop)
    socket.on('error', drop).once('close', stopWaiting).pause().unshift(first)
    const shakeHands = (secureContext: SecureContext): void => {
      if (socket.destroyed) return
      const secure = new TLSSocket(socket, { isServer: true, secureContext })
      // Node's HTTP server ends a connection whose client has left, but it does not have this one yet.
      secure.on('error', drop).once('end', drop)
      secure.once('secure', () => {
        stopWaiting()
        overTls.add(secure.off('end', drop))
        serve(secure)
      })
    }
    certificate().then(shakeHands).catch(drop)
    return true
  }
}

/** Not the unix socket of nginx, and nothing that another agent has opened. */
function isPlainTcp(socket: Socket): boolean {
  return (
    socket instanceof Socket && !(socket instanceof TLSSocket) && socket.remoteAddress !== undefined
  )
}

const TOKEN_NEEDED: Refusal = {
  ...refuse(
    401,
    'TOKEN_NEEDED',
    'over TLS every request needs a token. To create a token, run on a voter: sudo raft-nginx acl add --role admin',
  ),
  challenge: true,
}
const NO_TOKENS = refuse(
  403,
  'TOKENS_OFF',
  'over TLS every request needs a token, but the engine of this cluster does not support tokens. Run the command on a member',
)

/** Runs before the checks that all requests pass. It holds whatever `anonymous` may do. */
export function checkTlsRequest(
  api: Api,
  { head, target }: Pick<Exchange, 'head' | 'target'>,
): Refusal | null {
  if (api.engine !== null) return NO_TOKENS
  return head.token === null
    ? TOKEN_NEEDED
    : checkPermission(callerOf(api.acl, head, target), 'token')
}
