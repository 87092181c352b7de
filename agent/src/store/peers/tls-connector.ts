import { createPublicKey, type X509Certificate } from 'node:crypto'
import type { Socket } from 'node:net'
import {
  connect,
  createSecureContext,
  createServer,
  type SecureContext,
  type SecureContextOptions,
  type TLSSocket,
  type TlsOptions,
  type Server as TlsServer,
} from 'node:tls'
import type { Cancel } from '../../lib/os/clock.ts'
import { fingerprintOf } from '../../lib/os/key-pairs.ts'
import type { HostPort } from '../../lib/os/sockets.ts'
import { NODE_ID } from '../../lib/pure/node-id.ts'
import { asNodeId, type NodeId } from '../../raft/types.ts'
import {
  type Connector,
  type DialOptions,
  describeError,
  type ListenerHandler,
  type ListenerLimits,
  NOT_AN_AGENT,
  type PeerListener,
  type PeerProtocol,
} from './connector.ts'
import { type CredentialOwner, type Credentials, nodeInCertificate } from './credentials.ts'
import { proofOf, Trust } from './trust.ts'

/** Protocol names in TLS's ALPN extension. On the wire: never change them. */
const ALPN_NAMES: Readonly<Record<PeerProtocol, string>> = {
  raft: 'raft-nginx',
  http: 'raft-nginx-http',
  gateway: 'raft-nginx-gateway',
  tree: 'raft-nginx-tree',
}
/** In order of preference: the first one that both ends support is used. */
const PROTOCOLS: readonly PeerProtocol[] = ['raft', 'gateway', 'http', 'tree']

const SECRET_NOT_PROVEN = 'the other side did not prove that it knows the shared secret'
const NO_CERTIFICATE = 'the other side sent no certificate'
const UNKNOWN_ROLE = 'its certificate names a role that this release does not know'

/** A connection in its TLS handshake. */
interface PendingHandshake {
  readonly socket: Socket
  readonly address: string
  readonly cancelTimeout: Cancel
  /** active when the connection was accepted */
  readonly credentials: Credentials
}

/**
 * The connections of a TLS server that have not finished their handshake. Bounds their number (the oldest is closed) and
 * their time, since any host can open them.
 */
class PendingHandshakes {
  readonly #handler: Pick<ListenerHandler, 'onRejected'>
  readonly #limits: ListenerLimits
  /**
   * By remote address and port, oldest first. Node reports the end of a handshake with another socket object, which has
   * only the address in common with the accepted one.
   */
  readonly #pending = new Map<string, PendingHandshake>()
  /**
   * Addresses of the connections closed in this event-loop tick. Node reports the error of a closed socket without its
   * address, so the log line takes it from here.
   */
  #closed: string[] = []

  constructor(handler: Pick<ListenerHandler, 'onRejected'>, limits: ListenerLimits) {
    this.#handler = handler
    this.#limits = limits
  }

  add(socket: Socket, credentials: Credentials): void {
    const { handshakeMs, unauthenticatedMax, after } = this.#limits
    const address = addressOf(socket)
    const cancelTimeout = after(handshakeMs, () => {
      this.#reject(address, `no TLS handshake within ${handshakeMs / 1000} s`)
    })
    this.#pending.set(address, { socket, address, cancelTimeout, credentials })
    socket.on('close', () => this.#onClose(address, socket))
    const [oldest] = this.#pending.keys()
    if (this.#pending.size > unauthenticatedMax && oldest !== undefined) {
      this.#reject(oldest, 'too many connections without a TLS handshake, so the oldest was closed')
    }
  }

  /** The handshake succeeded. @returns the credentials it began with; null if the connection is already closed */
  complete(socket: TLSSocket): Credentials | null {
    return this.#take(addressOf(socket))?.credentials ?? null
  }

  onError(error: NodeJS.ErrnoException, socket: TLSSocket): void {
    const { authorizationError } = socket
    // A client that just disconnects is not worth a log line: a port scan, or the health check of a load balancer.
    if (error.code === 'ECONNRESET' && !authorizationError) return
    const current = socket.remoteAddress === undefined ? null : addressOf(socket)
    const address = current ?? (this.#closed.length === 1 ? this.#closed[0] : null)
    const code = String(authorizationError)
    const reason = authorizationError
      ? describeError(Object.assign(new Error(code), { code }))
      : describeError(error)
    if (current !== null) this.#take(current)
    this.#handler.onRejected(address ?? 'an unknown address', reason)
  }

  closeAll(): void {
    for (const { socket } of this.#pending.values()) socket.destroy()
  }

  #reject(address: string, reason: string): void {
    const pending = this.#take(address)
    if (pending === undefined) return
    this.#handler.onRejected(address, reason)
    pending.socket.destroy()
  }

  #onClose(address: string, socket: Socket): void {
    if (this.#pending.get(address)?.socket !== socket) return
    this.#take(address)
    this.#closed.push(address)
    if (this.#closed.length === 1)
      setImmediate(() => {
        this.#closed = []
      })
  }

  #take(address: string): PendingHandshake | undefined {
    const pending = this.#pending.get(address)
    pending?.cancelTimeout()
    this.#pending.delete(address)
    return pending
  }
}

function addressOf({ remoteAddress, remotePort }: Socket): string {
  return `${remoteAddress}:${remotePort}`
}

/** How long the keys of one connection are used. */
export interface KeyLimits {
  readonly ms: number
  /** in both directions together */
  readonly bytes: number
}

/**
 * AES-GCM allows 2^24.5 records with one key (RFC 8446, 5.5). 4 GiB stay below that if the records have 180 bytes or more
 * on average. If they are smaller, the key is replaced after an hour, before that many were sent.
 */
const KEY_LIMITS: KeyLimits = { ms: 3_600_000, bytes: 4 * 1024 ** 3 }

/** How a connection was authenticated. */
interface Session {
  /** when the connection was opened, by `performance.now` */
  readonly since: number
  readonly credentials: Credentials
  /** the other end's certificate; kept because Node drops it later */
  readonly peerCertificate: X509Certificate | undefined
}

/**
 * Connects agents by TLS 1.3 with mutual authentication:
 * - with certificates, each end presents one that a common CA signed for a node of this cluster;
 * - with a shared secret, both ends prove that they know it, by TLS pre-shared keys with a Diffie-Hellman exchange
 *   (RFC 8446, 2.2). Recorded traffic does not help to guess the secret.
 *
 * Sessions are never resumed: every connection is authenticated anew. Node has no call for TLS's KeyUpdate message, so a new
 * connection replaces one whose keys have reached `KeyLimits`. The side that has opened it does that.
 */
export class TlsConnector implements Connector {
  readonly trust = new Trust()
  readonly #owner: CredentialOwner
  readonly #keyLimits: KeyLimits
  #credentials: Credentials
  /** The TLS context of outgoing connections. It is reused, because creating one is slow. */
  #dialContext: SecureContext | null = null
  readonly #servers = new Set<TlsServer>()
  readonly #callbacks = new Set<() => void>()
  readonly #sessions = new WeakMap<Socket, Session>()
  /** The id that a client sent with its proof of the shared secret. Any holder of the secret can claim any id. */
  readonly #claimedIds = new WeakMap<Socket, NodeId>()

  constructor(credentials: Credentials, owner: CredentialOwner, keyLimits = KEY_LIMITS) {
    this.#credentials = credentials
    this.#owner = owner
    this.#keyLimits = keyLimits
    this.trust.ownKey = keyOf(credentials)
  }

  get credentials(): Credentials {
    return this.#credentials
  }

  /** Uses these for new connections. `onCredentialsChange` lets others replace those that are no longer trusted. */
  replaceCredentials(credentials: Credentials): void {
    this.#credentials = credentials
    this.#dialContext = null
    this.trust.ownKey = keyOf(credentials)
    for (const server of this.#servers) server.setSecureContext(contextOf(credentials))
    for (const callback of this.#callbacks) callback()
  }

  dial({ to, peer, protocol }: DialOptions, onOpen: () => void): Socket {
    const credentials = this.#credentials
    this.#dialContext ??= createSecureContext(contextOf(credentials))
    const socket = connect({
      ...to,
      secureContext: this.#dialContext,
      ALPNProtocols: [ALPN_NAMES[protocol]],
      rejectUnauthorized: true,
      ...(credentials.kind === 'secret'
        ? { pskCallback: () => ({ psk: credentials.key, identity: this.#owner.nodeId }) }
        : {}),
      checkServerIdentity: (_, { subjectaltname }) =>
        credentials.kind === 'secret' ? undefined : this.#checkServer(peer, subjectaltname),
    })
    socket.setNoDelay(true)
    socket.setKeepAlive(true)
    const since = performance.now()
    this.#sessions.set(socket, { since, credentials, peerCertificate: undefined })
    socket.on('secureConnect', () => {
      const peerCertificate = socket.getPeerX509Certificate()
      this.#sessions.set(socket, { since, credentials, peerCertificate })
      const problem =
        authenticationProblem(socket, credentials) ??
        this.#recordProof(socket) ??
        // Raft's own handshake checks this, and tells the other side why it is refused.
        (protocol === 'raft' ? null : this.trust.refusalOf(socket, to))
      if (socket.alpnProtocol === ALPN_NAMES[protocol] && problem === null) onOpen()
      else socket.destroy(new Error(problem ?? NOT_AN_AGENT))
    })
    return socket
  }

  createListener(handler: ListenerHandler, limits: ListenerLimits): PeerListener {
    const server = createServer(this.#serverOptions())
    this.#servers.add(server)
    server.on('close', () => this.#servers.delete(server))
    const handshakes = new PendingHandshakes(handler, limits)
    server.on('connection', socket => handshakes.add(socket, this.#credentials))
    server.on('tlsClientError', (error, socket) => handshakes.onError(error, socket))
    server.on('secureConnection', socket => {
      const credentials = handshakes.complete(socket)
      if (credentials === null) socket.destroy()
      else this.#onSecure(handler, socket, credentials)
    })
    return { server, closePending: () => handshakes.closeAll() }
  }

  isTrusted(socket: Socket): boolean {
    const session = this.#sessions.get(socket)
    const current = this.#credentials
    if (session === undefined || session.credentials === current) return session !== undefined
    const { credentials: former, peerCertificate } = session
    if (current.kind === 'secret') {
      return former.kind === 'secret' && former.key.equals(current.key)
    }
    // A certificate signed by an intermediate fails this check, since the intermediate is not kept. The connection is
    // then replaced, and the new handshake presents the whole chain.
    return current.authorities.some(
      authority =>
        peerCertificate?.checkIssued(authority) && peerCertificate.verify(authority.publicKey),
    )
  }

  /** Whether a new connection to `to` would show the same credentials, and accept the other end of this one. */
  isCurrent(socket: Socket, to: HostPort): boolean {
    const hasSameCredentials = this.#sessions.get(socket)?.credentials === this.#credentials
    return hasSameCredentials && this.trust.refusalOf(socket, to) === null
  }

  hasOldKeys(socket: Socket): boolean {
    const { ms, bytes } = this.#keyLimits
    const since = this.#sessions.get(socket)?.since ?? performance.now()
    return performance.now() - since >= ms || socket.bytesRead + socket.bytesWritten >= bytes
  }

  onCredentialsChange(callback: () => void): Cancel {
    this.#callbacks.add(callback)
    return () => this.#callbacks.delete(callback)
  }

  #serverOptions(): TlsOptions {
    const options = {
      ...contextOf(this.#credentials),
      ALPNProtocols: PROTOCOLS.map(protocol => ALPN_NAMES[protocol]),
      noDelay: true,
      keepAlive: true,
      // Never reached: `PendingHandshakes` closes slow connections earlier.
      handshakeTimeout: 3_600_000,
    }
    if (this.#credentials.kind === 'certificates') {
      return { ...options, requestCert: true, rejectUnauthorized: true }
    }
    return { ...options, pskCallback: (socket, identity) => this.#keyFor(socket, identity) }
  }

  #keyFor(socket: TLSSocket, identity: string): Buffer | null {
    if (this.#credentials.kind !== 'secret' || !NODE_ID.test(identity)) return null
    this.#claimedIds.set(socket, asNodeId(identity))
    return this.#credentials.key
  }

  #onSecure(handler: ListenerHandler, socket: TLSSocket, credentials: Credentials): void {
    socket.on('error', () => {})
    const protocol = PROTOCOLS.find(each => ALPN_NAMES[each] === socket.alpnProtocol)
    const peer = this.#authenticate(socket, credentials)
    const problem = typeof peer === 'string' ? peer : this.#beginSession(socket, credentials)
    // The credentials may have been replaced since the connection was accepted.
    if (protocol && typeof peer === 'object' && problem === null && this.isTrusted(socket)) {
      handler.onConnection({ socket, authenticatedPeer: peer.id, protocol })
      return
    }
    handler.onRejected(addressOf(socket), problem ?? NOT_AN_AGENT)
    socket.destroy()
  }

  /** @returns why the connection is refused; null if it is not */
  #beginSession(socket: TLSSocket, credentials: Credentials): string | null {
    const peerCertificate = socket.getPeerX509Certificate()
    this.#sessions.set(socket, { since: performance.now(), credentials, peerCertificate })
    return this.#recordProof(socket)
  }

  /** Tells `trust` about the certificate of an authenticated connection. @returns why that is impossible */
  #recordProof(socket: TLSSocket): string | null {
    const { credentials, peerCertificate } = this.#sessions.get(socket) ?? {}
    if (credentials?.kind === 'secret') return null
    const node = nodeInCertificate(this.#owner.clusterId, peerCertificate?.subjectAltName)
    if (!credentials || !peerCertificate || node === null) return NO_CERTIFICATE
    const proof = proofOf(node, peerCertificate, credentials.authorities)
    if (proof === null) return UNKNOWN_ROLE
    this.trust.record(socket, proof)
    return null
  }

  /** The node at the other end, or the reason why it is not authenticated. */
  #authenticate(socket: TLSSocket, { kind }: Credentials): { readonly id: NodeId } | string {
    if (kind === 'secret') {
      const id = this.#claimedIds.get(socket)
      return id === undefined ? SECRET_NOT_PROVEN : { id }
    }
    // `rejectUnauthorized` has closed such connections already; this is a second line of defence.
    if (!socket.authorized || socket.isSessionReused()) return NO_CERTIFICATE
    const { subjectaltname = 'none' } = socket.getPeerCertificate()
    const id = nodeInCertificate(this.#owner.clusterId, subjectaltname)
    return id === null
      ? `its certificate is not for a node of this cluster; alternative names: ${subjectaltname}`
      : { id }
  }

  /** An error unless the server's certificate is for the node that was dialled. */
  #checkServer(peer: NodeId | null, names: string | undefined): Error | undefined {
    const found = nodeInCertificate(this.#owner.clusterId, names)
    if (found !== null && (peer === null || found === peer)) return undefined
    const expected = peer ?? 'a node'
    const actual =
      found ?? `no node of this cluster; alternative names: ${(names ?? 'none').slice(0, 200)}`
    return new Error(
      `its certificate must be for ${expected} of this cluster, but is for ${actual}`,
    )
  }
}

function keyOf(credentials: Credentials): string | null {
  return credentials.kind === 'secret' ? null : fingerprintOf(createPublicKey(credentials.key))
}

function contextOf(credentials: Credentials): SecureContextOptions {
  const version = { minVersion: 'TLSv1.3', maxVersion: 'TLSv1.3' } as const
  if (credentials.kind === 'secret') {
    // A pre-shared key needs ciphers with SHA-256 (RFC 8446, 4.2.11). Without a CA, no certificate can replace the secret.
    return { ...version, ca: [], ciphers: 'TLS_AES_128_GCM_SHA256:TLS_CHACHA20_POLY1305_SHA256' }
  }
  const { ca, cert, key } = credentials
  return { ...version, ca, cert, key }
}

/** Why the server at the other end is not authenticated; null if it is. */
function authenticationProblem(socket: TLSSocket, { kind }: Credentials): string | null {
  // OpenSSL reports a handshake with a pre-shared key as a resumed session.
  const usedSecret = socket.isSessionReused() && socket.getPeerX509Certificate() === undefined
  if (kind === 'secret') return usedSecret ? null : SECRET_NOT_PROVEN
  return socket.authorized && !socket.isSessionReused() ? null : NO_CERTIFICATE
}
