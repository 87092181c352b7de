import { connect, createServer, type Server, type Socket } from 'node:net'
import type { Cancel } from '../../lib/os/clock.ts'
import type { HostPort } from '../../lib/os/sockets.ts'
import { mayRunAgents, TcpOwners } from '../../lib/os/tcp-owner.ts'
import type { NodeId } from '../../raft/types.ts'
import type { Trust } from './trust.ts'

/**
 * What a connection between agents carries:
 * - `raft`: the frames of `frame.ts`
 * - `http`: HTTP requests of one agent to another, such as a join
 * - `gateway`: many streams (`stream-multiplexer.ts`), each with HTTP requests that nginx or the agent forwards to the leader
 * - `tree`: questions for edges and their tunnels (`edges/links/`)
 */
export type PeerProtocol = 'raft' | 'http' | 'gateway' | 'tree'

/** Where to connect to, and what to speak there. */
export interface DialOptions {
  readonly to: HostPort
  /** the node expected there; null: any node of the cluster */
  readonly peer: NodeId | null
  readonly protocol: PeerProtocol
}

/** A connection that another agent opened to this one. */
export interface AcceptedConnection {
  readonly socket: Socket
  /** the node that TLS authenticated; null without TLS */
  readonly authenticatedPeer: NodeId | null
  readonly protocol: PeerProtocol
}

/** Callbacks of a listener. */
export interface ListenerHandler {
  onConnection(connection: AcceptedConnection): void
  /** A connection was closed before `onConnection`; `reason` is for the log. */
  onRejected(address: string, reason: string): void
}

/** Bounds on connections that are not authenticated yet; see `TcpLimits`. */
export interface ListenerLimits {
  readonly after: (ms: number, task: () => void) => Cancel
  readonly handshakeMs: number
  readonly unauthenticatedMax: number
}

/** A server for connections from other agents. */
export interface PeerListener {
  readonly server: Server
  /** Closes connections that `onConnection` has not reported yet. */
  closePending(): void
}

/** Opens and accepts connections between agents: in plain TCP (`PLAIN_TCP`) or with mutual TLS (`TlsConnector`). */
export interface Connector {
  /** Judges the certificates of its connections. Missing without TLS. */
  readonly trust?: Trust
  /**
   * Connects to another agent. Errors are emitted by the returned socket.
   * @param onOpen called once, when the connection is open and, with TLS, both ends are authenticated
   */
  dial(options: DialOptions, onOpen: () => void): Socket
  /** Creates a server that does not listen yet. */
  createListener(handler: ListenerHandler, limits: ListenerLimits): PeerListener
  /** Whether the current credentials would still accept the other end of this connection. */
  isTrusted(socket: Socket): boolean
  /** Whether a new connection should replace this one, because its TLS keys have been used for long. */
  hasOldKeys(socket: Socket): boolean
  /** Calls `callback` each time after the credentials were replaced; `isTrusted` may answer differently from then on. */
  onCredentialsChange(callback: () => void): Cancel
}

/** Plain TCP: nobody is authenticated, and anybody on the network path can read and change the data. */
export const PLAIN_TCP: Connector = {
  dial: ({ to }, onOpen) => {
    const socket = connect({ ...to, noDelay: true, keepAlive: true })
    socket.on('connect', onOpen)
    return socket
  },
  createListener: handler => ({
    server: createServer({ noDelay: true, keepAlive: true }, socket =>
      handler.onConnection({ socket, authenticatedPeer: null, protocol: 'raft' }),
    ),
    closePending: () => {},
  }),
  isTrusted: () => true,
  hasOldKeys: () => false,
  onCredentialsChange: () => () => {},
}

const UNKNOWN_CA = 'the certificate of the other side was signed by a CA that is not in peer_tls.ca'
const OTHER_SECRET = 'the other side has a different secret or cluster name'
export const NOT_AN_AGENT = 'the other side is not a raft-nginx agent'
const NO_TLS = 'the other side does not speak TLS'
const OLD_TLS = 'the other side does not support TLS 1.3'

const ERROR_TEXTS: Readonly<Record<string, string>> = {
  EACCES: 'permission denied',
  EADDRINUSE: 'the address is in use by another process',
  EADDRNOTAVAIL: 'this host has no such address',
  EAI_AGAIN: 'the host name cannot be resolved at the moment',
  ECONNREFUSED: 'connection refused',
  ECONNRESET: 'connection reset',
  EHOSTUNREACH: 'no route to host',
  ENETUNREACH: 'no route to network',
  ENOTFOUND: 'unknown host name',
  EPIPE: 'connection closed',
  ETIMEDOUT: 'connection timed out',
  CERT_HAS_EXPIRED: 'the certificate of the other side, or of its CA, has expired',
  CERT_NOT_YET_VALID:
    'the certificate of the other side is not valid yet: compare the clocks of both hosts',
  CERT_SIGNATURE_FAILURE: 'the certificate of the other side has an invalid signature',
  DEPTH_ZERO_SELF_SIGNED_CERT: UNKNOWN_CA,
  INVALID_PURPOSE:
    'the certificate of the other side is not valid for both client and server authentication',
  SELF_SIGNED_CERT_IN_CHAIN: UNKNOWN_CA,
  UNABLE_TO_GET_ISSUER_CERT: UNKNOWN_CA,
  UNABLE_TO_GET_ISSUER_CERT_LOCALLY: UNKNOWN_CA,
  UNABLE_TO_VERIFY_LEAF_SIGNATURE: UNKNOWN_CA,
  ERR_SSL_BINDER_DOES_NOT_VERIFY: OTHER_SECRET,
  ERR_SSL_HTTP_REQUEST: 'the other side speaks plain HTTP, but this port needs TLS',
  ERR_SSL_NO_APPLICATION_PROTOCOL: NOT_AN_AGENT,
  ERR_SSL_NO_SUITABLE_SIGNATURE_ALGORITHM:
    'the other side did not prove that it knows the shared secret (peer_secret_file)',
  ERR_SSL_PEER_DID_NOT_RETURN_A_CERTIFICATE: 'the other side sent no certificate',
  ERR_SSL_PACKET_LENGTH_TOO_LONG: NO_TLS,
  ERR_SSL_UNSUPPORTED_PROTOCOL: OLD_TLS,
  ERR_SSL_WRONG_VERSION_NUMBER: NO_TLS,
  ALERT_CERTIFICATE_REQUIRED: 'the other side requires a certificate (peer_tls)',
  // A wrong pre-shared key: OpenSSL 3.5 sends the first of these alerts, 3.0 the second.
  ALERT_DECRYPT_ERROR: OTHER_SECRET,
  ALERT_ILLEGAL_PARAMETER: OTHER_SECRET,
  ALERT_HANDSHAKE_FAILURE:
    'the other side refused the handshake: both nodes must use the same authentication, either peer_tls or a shared secret (peer_secret_file)',
  ALERT_NO_APPLICATION_PROTOCOL: NOT_AN_AGENT,
  ALERT_PROTOCOL_VERSION: OLD_TLS,
}

/** The code of an alert from the other side names a protocol version, which differs between releases of OpenSSL. */
const ALERT_PREFIX = /^ERR_SSL_[A-Z0-9/]+_(?=ALERT_)/

/** Describes an error of a socket, of TLS or of a file for the log, with its code. */
export function describeError(error: unknown): string {
  if (!(error instanceof Error)) return String(error)
  if (error.cause !== undefined) return `${error.message}: ${describeError(error.cause)}`
  const { code, message, reason } = error as NodeJS.ErrnoException & { reason?: string }
  const text = code === undefined ? undefined : ERROR_TEXTS[code.replace(ALERT_PREFIX, '')]
  // `reason` is OpenSSL's own text; its `message` also has memory addresses and source lines.
  return text === undefined ? (reason ?? message) : `${text} (${code})`
}

const OTHER_USER =
  'the connection belongs to another user of this host, a deployed state machine or nginx: run all agents as one user, or set peer_secret_file'

/** Plain TCP for agents that share a host and have no credentials. They know each other by their user, who has all their data. */
export const OWN_USER_TCP: Connector = {
  ...PLAIN_TCP,
  createListener(handler) {
    const owners = new TcpOwners()
    const pending = new Set<Socket>()
    const server = createServer({ noDelay: true, keepAlive: true }, async socket => {
      const address = socket.remoteAddress ?? ''
      const close = (): void => void socket.destroy()
      pending.add(socket.on('error', close))
      const owner = await owners.ofOtherEnd(socket)
      pending.delete(socket)
      if (socket.destroyed || owner === null) return close()
      if (!mayRunAgents(owner)) {
        close()
        return handler.onRejected(address, OTHER_USER)
      }
      handler.onConnection({ socket, authenticatedPeer: null, protocol: 'raft' })
    })
    return {
      server,
      closePending() {
        for (const socket of pending) socket.destroy()
      },
    }
  },
}
