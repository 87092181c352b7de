/**
 * Where a request comes from decides what it may do, before any token is checked:
 *
 *     through a gateway: nginx beside this agent (unix socket), or another node's   clients' routes only
 *     the agent's own port, from an operator of this host (`host-users.ts`)         everything
 *     the agent's own port, from modules, other users and other hosts               changes, backups and the keys of
 *                                                                                   config sync need a token
 *     a connection of an authenticated agent of this cluster, or of an edge         by its role: `agent-rights.ts`
 */
import type { Socket } from 'node:net'
import type { Duplex } from 'node:stream'
import { shellWord } from '../../shared/lib/shell-word.ts'
import type { Connector } from '../../store/peers/connector.ts'
import type { NodeId } from '../../store/raft/types.ts'
import { type SendToAgent, sendToOperatorPort } from '../platform/agent-client.ts'
import type { Ledger } from '../platform/ledger.ts'
import { isClosed } from '../platform/openings.ts'
import type { Host as Agent } from '../store-api/node-api.ts'
import type { IncomingRequest } from './body.ts'
import { type HostUser, type HostUsers, MODULE_USER } from './host-users.ts'
import { accessorOf, type Caller, checkPermission } from './permissions.ts'
import { type Refusal, refuse } from './reply.ts'

/** Tells what the credentials of a connection are worth now. */
export type PeerJudge = Pick<Connector, 'trust' | 'isTrusted'>

/** A connection to the agents' port. The role of the other end may change while it is open. */
export interface AgentConnection {
  readonly socket: Socket
  readonly peer: NodeId
  readonly judge: PeerJudge | undefined
}

/** By the connection's socket, or by one of its streams. */
const agentSockets = new WeakMap<Duplex, AgentConnection>()

/** Streams from the tunnels of edges, with the name of the edge. */
const edgeStreams = new WeakMap<Duplex, string>()

/** Knows which HTTP connections belong to authenticated agents of this cluster, and sends requests to such agents. */
export class PeerSockets {
  readonly send: SendToAgent
  /** Setting `peer_insecure`: everybody who reaches the agent's own port may change the cluster. */
  readonly insecure: boolean
  readonly authenticates: boolean

  /** @param send null: agents do not authenticate each other, and use the operators' port */
  constructor(send: SendToAgent | null, insecure: boolean) {
    this.send = send ?? sendToOperatorPort
    this.insecure = insecure
    this.authenticates = send !== null
  }

  /** Records that the other end of this connection has authenticated as `peer`. */
  authenticate(socket: Socket, peer: NodeId, judge?: PeerJudge): void {
    agentSockets.set(socket, { socket, peer, judge })
  }

  /** Gives a stream the rights of the connection that carries it. */
  authenticateStream(stream: Duplex, connection: AgentConnection): void {
    agentSockets.set(stream, connection)
  }

  /** Whether this agent has replaced the CA or the secret by which the other end has authenticated. */
  isDistrusted(socket: Socket): boolean {
    const agent = agentSockets.get(socket)
    return agent?.judge?.isTrusted(agent.socket) === false
  }

  markAsEdge(stream: Duplex, edge: string): void {
    edgeStreams.set(stream, edge)
  }

  /** The edge at the other end. An edge is neither a peer nor a host: `peerOf` and `hostOf` return null for it. */
  edgeOf(socket: Socket): string | null {
    return edgeStreams.get(socket) ?? null
  }

  /** The agent at the other end, if it has the rights of a voter. With a shared secret, every agent has them. */
  peerOf(socket: Socket): NodeId | null {
    const agent = agentSockets.get(socket)
    return agent !== undefined && (this.hostOf(socket)?.role ?? 'voter') === 'voter'
      ? agent.peer
      : null
  }

  /** The agent at the other end, whatever its role; null unless it has sent a certificate. */
  hostOf(socket: Socket): Agent | null {
    const agent = agentSockets.get(socket)
    return agent?.judge?.trust?.hostOf(agent.socket) ?? null
  }
}

/**
 * Whether nginx sent the request. The nginx on this host uses the unix socket, which has no remote address. The nginx of
 * another node adds `X-Raft-Hop`; clients cannot remove that header, only add it.
 */
export function cameThroughGateway(incoming: IncomingRequest): boolean {
  const { socket, headers } = incoming
  const isFromNginx = socket.remoteAddress === undefined || headers['x-raft-hop'] !== undefined
  return isFromNginx && !isTreatedAsOperator(incoming)
}

const operatorRequests = new WeakSet<IncomingRequest>()

/** Lets a request through a gateway count as one to the agent's own port: see `page-requests.ts`. */
export function treatAsOperator(incoming: IncomingRequest): void {
  operatorRequests.add(incoming)
}

export function isTreatedAsOperator(incoming: IncomingRequest): boolean {
  return operatorRequests.has(incoming)
}

interface Sender {
  readonly incoming: IncomingRequest
  readonly caller: Caller
}

interface Host {
  readonly peers: PeerSockets
  readonly hostUsers: HostUsers
  readonly ledger: Pick<Ledger, 'get'>
}

/** Who has sent a request, as far as that is verified. */
type Author =
  | { readonly kind: 'token'; readonly accessor: string }
  | { readonly kind: 'agent'; readonly node: NodeId }
  /** on this host; null: not identified, see `needsUser` in `admission.ts` */
  | { readonly kind: 'user'; readonly user: HostUser | null }
  | { readonly kind: 'stranger' }

function authorOf({ peers, hostUsers }: Host, { incoming, caller }: Sender): Author {
  const accessor = accessorOf({ caller })
  if (accessor !== null) return { kind: 'token', accessor }
  const node = peers.peerOf(incoming.socket)
  if (node !== null) return { kind: 'agent', node }
  const isUser = isLocal(incoming.socket) && !cameThroughGateway(incoming)
  return isUser ? { kind: 'user', user: hostUsers.of(incoming.socket) } : { kind: 'stranger' }
}

/**
 * For requests that change the cluster or copy its secrets: allows authenticated agents, operators of this host, and callers
 * with a token. Whether the token suffices is checked later.
 * @param what the subject of the refusal's sentence
 */
export function checkOperator(
  api: Host,
  sender: Sender,
  what = 'changing the cluster or taking a backup',
): Refusal | null {
  if (isProvenOperator(api, sender)) return null
  const author = authorOf(api, sender)
  if (author.kind !== 'user') {
    const detail = `${what} from another host needs a token (X-Consul-Token) or the certificate of an agent`
    return refuse(401, 'PROVE_PEER', detail)
  }
  const { user } = author
  if (user === null) return UNIDENTIFIED
  if ((user === 'untold' || user.canLogIn) && !isClosed(api.ledger, 'login-users')) return null
  // Where tokens are required, being an operator would not help.
  const tokenNeeded = checkPermission(sender.caller, 'admin', new Map())
  if (tokenNeeded !== null) return tokenNeeded
  return refuse(403, 'NOT_AN_OPERATOR', whyNoOperator(user, what))
}

function whyNoOperator(user: HostUser, what: string): string {
  if (user === 'untold')
    return `${what} needs a token: without /proc/net/tcp the agent cannot tell the users of this host apart`
  if (user.uid === MODULE_USER.uid)
    return `${what} needs a token, because a deployed module is not an operator. Make one with "raft-nginx acl add", and send it in X-Consul-Token`
  return `${what} needs a token or an operator, and the user ${user.name} is not an operator on this host. Use sudo, or run: sudo raft-nginx operators add ${shellWord(user.name)}`
}

const UNIDENTIFIED = refuse(
  503,
  'NOT_SERVING',
  'the agent could not find out which user of this host has connected; nothing was changed. Try again, or send a token',
)

/** Whether `checkOperator` allows the sender also when all openings are closed. */
export function isProvenOperator(api: Host, sender: Sender): boolean {
  if (api.peers.insecure && api.peers.edgeOf(sender.incoming.socket) === null) return true
  const author = authorOf(api, sender)
  if (author.kind !== 'user') return author.kind !== 'stranger'
  return author.user !== null && author.user !== 'untold' && api.hostUsers.isOperator(author.user)
}

export function hasToken(caller: Caller): boolean {
  return accessorOf({ caller }) !== null
}

/** `127.0.0.0/8` and `::1`, also in the notation of IPv6 sockets: `::ffff:127.0.0.1`. */
const LOOPBACK = /^(?:::ffff:)?127\.|^::1$/

/** Not with TLS: that is another agent, or a laptop behind a tunnel. */
export function isLocal(socket: Socket): boolean {
  const { remoteAddress = '', localAddress } = socket
  if ('encrypted' in socket) return false
  return LOOPBACK.test(remoteAddress) || remoteAddress === localAddress
}
