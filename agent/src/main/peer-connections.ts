/** Connects this agent to the others: credentials, HTTP on the port for peers, and forwarding of nginx's writes. */

import type { Socket } from 'node:net'
import type { Duplex } from 'node:stream'
import type { Logger } from 'pino'
import { Gauge } from 'prom-client'
import type { Clock } from '../lib/os/clock.ts'
import { fingerprintOf } from '../lib/os/key-pairs.ts'
import {
  forwarderSocketPath,
  type HostPort,
  misdirect,
  parseHostPort,
  waitUntilEmpty,
} from '../lib/os/sockets.ts'
import { NODE_ID } from '../lib/pure/node-id.ts'
import { parsedOrNull } from '../lib/pure/parsed-or-null.ts'
import { type SendToAgent, sendToPeerPort } from '../platform/agent-client.ts'
import type { Config } from '../platform/settings/config.ts'
import { asNodeId, type NodeId } from '../raft/types.ts'
import type { Links } from '../server/edges/links/links.ts'
import type { DialMember } from '../server/edges/links/members.ts'
import { type Forwarder, startForwarder } from '../server/forwarder/forwarder.ts'
import type { HttpServer } from '../server/http/server.ts'
import { keepMemberFile, memberFileOf } from '../server/relay/member-file.ts'
import type { NodeApi, NodeStatus } from '../store/api/node-api.ts'
import type { KeySource } from '../store/node/key-keeper.ts'
import {
  type Connector,
  OWN_USER_TCP,
  type PeerProtocol,
  PLAIN_TCP,
} from '../store/peers/connector.ts'
import { type Credentials, readCredentials } from '../store/peers/credentials.ts'
import { asSocket, HTTP_STREAM } from '../store/peers/stream.ts'
import { StreamMultiplexer } from '../store/peers/stream-multiplexer.ts'
import { StreamPool } from '../store/peers/stream-pool.ts'
import type { TcpTransport } from '../store/peers/tcp-transport.ts'
import { TlsConnector } from '../store/peers/tls-connector.ts'
import { errorMessage } from './process.ts'

interface Shared {
  readonly clock: Clock
  readonly logger: Logger
}

const DAY_MS = 86_400_000
/** An expiring certificate is reported this long before, once a day. */
const EXPIRY_WARNING_MS = 14 * DAY_MS

/**
 * Reads the credentials of this agent; null if the configuration has none. SIGHUP reads them again. If the new ones are
 * invalid, the current ones stay in use.
 * @throws Error for the operator if they are invalid at start
 */
function createTlsConnector(config: Config, { logger, clock }: Shared): TlsConnector | null {
  const { peers: files, clusterName: clusterId, nodeId } = config
  if (files === null) {
    process.on('SIGHUP', () => logger.info('SIGHUP: no peer_tls or peer_secret_file to reload'))
    return null
  }
  const owner = { clusterId, nodeId }
  const connector = new TlsConnector(readCredentials(files, owner), owner)
  const warn = () => warnOfExpiry(connector.credentials, { logger, nowMs: clock.wallMs() })
  process.on('SIGHUP', () => {
    try {
      connector.replaceCredentials(readCredentials(files, owner))
      const expires = expiryOf(connector.credentials)
      logger.info({ peers: files.kind, expires }, 'SIGHUP: reloaded the credentials for peers')
      warn()
    } catch (error) {
      const message = `SIGHUP: cannot reload the credentials for peers, so the old credentials stay in use: ${errorMessage(error)}`
      logger.error({ err: error }, message)
    }
  })
  warn()
  clock.every(DAY_MS, warn)
  publishExpiry(connector)
  return connector
}

function warnOfExpiry(
  credentials: Credentials,
  { logger, nowMs }: { readonly logger: Logger; readonly nowMs: number },
): void {
  const expires = expiryOf(credentials)
  if (expires === null || expires.getTime() > nowMs + EXPIRY_WARNING_MS) return
  const hasExpired = expires.getTime() <= nowMs
  const problem = hasExpired ? 'has expired: peers refuse new connections' : 'expires soon'
  const line = `a certificate in peer_tls ${problem}; replace it and send SIGHUP`
  logger[hasExpired ? 'error' : 'warn']({ expires }, line)
}

function publishExpiry(connector: TlsConnector): void {
  if (expiryOf(connector.credentials) === null) return
  new Gauge({
    name: 'raft_nginx_peer_certificate_expiry_timestamp_seconds',
    help: 'Unix time at which the certificate of this node for its peers, or that of its CA, expires.',
    collect() {
      this.set((expiryOf(connector.credentials)?.getTime() ?? 0) / 1000)
    },
  })
}

function expiryOf(credentials: Credentials): Date | null {
  return credentials.kind === 'certificates' ? credentials.expires : null
}

/** The connections between this agent and the others. */
export interface PeerConnections {
  readonly connector: Connector
  /** Sends an HTTP request to another agent on its port for peers. Null if agents do not authenticate each other. */
  readonly sendToAgent: SendToAgent | null
  /** Reads the files of the credentials again. @throws Error if they are invalid */
  readonly reloadCredentials: () => void
  /**
   * Handles a connection of another agent that carries HTTP. Before `attachHttp`, forwarded requests get 421: gateways cache
   * the leader's name for longer than a leader needs to restart.
   */
  onHttp(socket: Socket, peer: NodeId, protocol: PeerProtocol): void
  /** Undefined if agents have no certificates. */
  keySource(transport: Pick<TcpTransport, 'keysOf'>): KeySource | undefined
  /** Connects to another member, for questions to its edges and tunnels. Undefined if agents do not authenticate each other. */
  dialTree(node: StatusSource): DialMember | undefined
  /** Accepts such connections from now on. */
  attachTree(tree: Pick<Links, 'acceptMember'>): void
  /** Serves HTTP to other agents from now on. */
  attachHttp(http: PeerHttp): void
  /**
   * Asks the other hosts to forward no more requests on their connections to this agent, and resolves when they have closed
   * them, or after `graceMs`. Only the sender can know that none of its requests is under way.
   */
  finishStreams(graceMs: number): Promise<void>
  /**
   * Creates the pool of streams on which requests are forwarded to other nodes. Null if agents do not authenticate each
   * other.
   */
  createStreamPool(node: StatusSource): StreamPool | null
}

type PeerHttp = Pick<HttpServer, 'acceptPeer' | 'acceptForwarded' | 'acceptPeerStream'>

/** @throws Error for the operator if the certificates or the secret are invalid */
export function createPeerConnections(config: Config, { clock, logger }: Shared): PeerConnections {
  const tls = createTlsConnector(config, { clock, logger })
  const connector = tls ?? (config.peersOpen ? PLAIN_TCP : OWN_USER_TCP)
  let http: PeerHttp | null = null
  let tree: Pick<Links, 'acceptMember'> | null = null
  const accepted = new Set<StreamMultiplexer>()
  let isFinishing = false
  /** Serves the requests that another agent forwards, each on a stream of this connection. */
  const serveStreams = (socket: Socket, peer: NodeId): void => {
    const onStream = (stream: Duplex, label: string): void => {
      if (http === null) misdirect(stream)
      else if (label === HTTP_STREAM)
        http.acceptPeerStream(asSocket(stream, peer), { socket, peer, judge: connector })
      else http.acceptForwarded(stream)
    }
    const multiplexer = new StreamMultiplexer(socket, { clock, onStream })
    const cancel = connector.onCredentialsChange(() => {
      if (!connector.isTrusted(socket)) multiplexer.renew()
    })
    accepted.add(multiplexer)
    socket.once('close', cancel).once('close', () => accepted.delete(multiplexer))
    if (isFinishing) multiplexer.renew()
  }
  return {
    connector,
    sendToAgent: tls === null ? null : sendToPeerPort(tls, config.nodes),
    reloadCredentials: () => {
      const { peers: files, clusterName: clusterId, nodeId } = config
      if (files !== null) tls?.replaceCredentials(readCredentials(files, { clusterId, nodeId }))
    },
    onHttp: (socket, peer, protocol) => {
      if (protocol === 'gateway') serveStreams(socket, peer)
      else if (protocol === 'tree' && tree !== null) tree.acceptMember(socket, peer)
      else if (protocol === 'tree' || http === null) socket.destroy()
      else http.acceptPeer(socket, peer, connector)
    },
    finishStreams: graceMs => {
      isFinishing = true
      for (const multiplexer of accepted) multiplexer.renew()
      return waitUntilEmpty(accepted, graceMs)
    },
    keySource: transport =>
      tls?.credentials.kind === 'certificates' ? keySourceOf(config, tls, transport) : undefined,
    dialTree: node =>
      tls === null
        ? undefined
        : (name, onOpen) => {
            const peer = asNodeId(name)
            const to = raftAddressOf(config, node, peer)
            if (to === null) throw new Error(`${name} is not a member`)
            return connector.dial({ to, peer, protocol: 'tree' }, onOpen)
          },
    attachTree: links => {
      tree = links
    },
    attachHttp: server => {
      http = server
    },
    createStreamPool: node => {
      if (tls === null) return null
      return new StreamPool({
        connector,
        clock,
        addressOf: peer => raftAddressOf(config, node, peer),
        isReplaced: peer => (clusterOf(node).leader ?? peer) !== peer,
        log: (level, line) => logger[level](line),
      })
    },
  }
}

function raftAddressOf({ nodes }: Config, node: StatusSource, peer: NodeId): HostPort | null {
  const known = [...clusterOf(node).members, ...nodes].find(
    ({ id, raftBind }) => id === peer && raftBind !== '',
  )
  return parseHostPort(known?.raftBind ?? '')
}

function keySourceOf(
  { nodeId, caKey }: Config,
  tls: TlsConnector,
  transport: Pick<TcpTransport, 'keysOf'>,
): KeySource {
  return {
    inUse: id => (id === nodeId ? [tls.trust.ownKey ?? []].flat() : transport.keysOf(id)),
    sharedAuthorities: () =>
      caKey !== undefined && tls.credentials.kind === 'certificates'
        ? tls.credentials.authorities.map(({ publicKey }) => fingerprintOf(publicKey))
        : [],
  }
}

/** Lists the members for the relay of this host, if the node has an nginx. */
export function publishMembers(config: Config, node: StatusSource, shared: Shared): void {
  if (config.server.socket === null) return
  keepMemberFile(memberFileOf(config), () => clusterOf(node).members, shared)
}

type StatusSource = Pick<NodeApi<never, unknown>, 'status'>

/**
 * Starts to forward requests of this host's nginx to the agents of other nodes. Null if nginx has no socket here, or if
 * agents do not authenticate each other: nginx then sends them there itself.
 */
export async function startForwarding(
  { server: { socket, socketMode } }: Config,
  node: StatusSource,
  pool: Pick<StreamPool, 'openStream'> | null,
): Promise<Forwarder | null> {
  if (socket === null || pool === null) return null
  return startForwarder({
    path: forwarderSocketPath(socket),
    mode: socketMode,
    leader: () => {
      const { id, leader } = node.status()
      return leader === id ? null : leader
    },
    openStream: (to, onStream) => {
      if (NODE_ID.test(to)) pool.openStream(asNodeId(to), onStream)
      else onStream(null)
    },
  })
}

/** No members while the node has no status yet; addresses are then taken from the configuration. */
function clusterOf(node: StatusSource): Pick<NodeStatus, 'members' | 'leader'> {
  return parsedOrNull(() => node.status()) ?? { members: [], leader: null }
}
