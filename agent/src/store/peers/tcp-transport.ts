/**
 * Connections between agents.
 *
 * Each node connects to each other one and sends on the connection that it opened, so there are two between any pair:
 *
 *     node0                                                                         node1
 *     OutboundLink        ── messages, snapshot chunks, notices, pings ─────────▶  InboundConnections
 *                         ◀─ pongs, answers to chunks ──────────────────────────
 *     InboundConnections  ◀─ the same, on a connection that node1 opened ───────▶  OutboundLink
 *
 * A message from node0 to node1 passes these files:
 *
 * 1. `tcp-transport.ts` picks the link of the receiver; `outbound-link.ts` collects the messages of one event-loop tick.
 * 2. `payload-codec.ts` and `message-codec.ts` encode them, `frame.ts` adds length and checksum.
 * 3. `outbound-connection.ts` writes them to the socket, which `connector.ts` (plain TCP) or `tls-connector.ts` opened.
 * 4. On node1, `inbound-connections.ts` decodes them and hands them to the node by `TransportHandler.onMessages`.
 *
 * Before the first message, `handshake.ts` exchanges cluster, id and incarnation, and `admission.ts` decides whether the
 * peer is accepted, and `trust.ts` what its certificate is worth. An incarnation is drawn when a data directory is created.
 *
 * What must never happen: a node that lost its disk takes part again under its old id (rule B17 in
 * agent/docs/internals/storage-rules.md). Committed entries could then be lost:
 *
 * 1. node0 and node1 commit an entry; node2 is down.
 * 2. node1 loses its disk and comes back empty with the same id; node0 stops.
 * 3. node2 comes back. node1 and node2 are a majority and elect a leader, and the committed entry is gone.
 *
 * After a change of credentials (SIGHUP), a connection that is no longer trusted is replaced without losing or reordering
 * messages: the sender announces it (`RENEW_FRAME`) and opens a second connection, and the receiver reads the first one to
 * its end before it reads the second.
 *
 * HTTP between agents uses the same port and the same authentication. Requests that nginx forwards to the leader share one
 * connection per pair of nodes: `stream-pool.ts` opens it, `stream-multiplexer.ts` divides it into streams (`stream.ts`).
 */

import type { Socket } from 'node:net'
import type { Cancel, Clock } from '../../lib/os/clock.ts'
import { type HostPort, parseHostPort } from '../../lib/os/sockets.ts'
import { assert } from '../../lib/pure/assert.ts'
import { Prng } from '../../lib/pure/prng.ts'
import type { Message } from '../../raft/messages.ts'
import type { Identity, NodeId } from '../../raft/types.ts'
import { Admission, type PeerIdentities } from './admission.ts'
import { type Connector, describeError, type PeerProtocol, PLAIN_TCP } from './connector.ts'
import { InboundConnections } from './inbound-connections.ts'
import { type LinkHandler, OutboundLink } from './outbound-link.ts'
import { TCP_LIMITS, type TcpContext, type TcpLimits, type TransportLog } from './tcp-context.ts'
import type {
  ChunkAnswer,
  Duplicate,
  KnownPeer,
  Membership,
  NodeAddresses,
  PeerLink,
  SnapshotChunk,
  Transport,
  TransportHandler,
} from './transport.ts'

/** Addresses of one peer that are tried besides the one in the membership. */
const OTHER_ADDRESSES_MAX = 4

/** How a TCP transport is set up. */
export interface TcpTransportOptions {
  readonly identity: Identity
  /** Sent to the peers: how they and their clients reach this node. */
  readonly addresses: NodeAddresses
  /** `host:port` on which to accept peers; `:port` means all interfaces, port 0 any free port. */
  readonly listen: string
  readonly identities: PeerIdentities
  readonly clock: Clock
  readonly log: TransportLog
  /** For the random part of the waits between attempts to connect. */
  readonly seed: number
  /** Default: `PLAIN_TCP`. */
  readonly connector?: Connector
  /** Takes over a connection of an authenticated node that carries HTTP. Default: such connections are closed. */
  readonly onHttp?: (socket: Socket, peer: NodeId, protocol: PeerProtocol) => void
  /** Defaults: `TCP_LIMITS`. */
  readonly limits?: Partial<TcpLimits>
}

/** The transport of real clusters. The comment at the top of this file explains it. */
export class TcpTransport implements Transport {
  readonly #listen: HostPort
  readonly #context: TcpContext
  readonly #admission: Admission
  readonly #inbound: InboundConnections
  readonly #links = new Map<NodeId, OutboundLink>()
  /** see `addAddress`; the newest first */
  readonly #otherAddresses = new Map<NodeId, readonly string[]>()
  readonly #linkHandler: LinkHandler
  readonly #noticeListeners: TransportHandler['onNotice'][] = []
  #handler: TransportHandler | null = null
  #cancelTicks: Cancel = () => {}
  #cancelCredentialChecks: Cancel = () => {}
  #port = 0
  #isClosed = false

  /** @throws Error if an address is not `host:port` */
  constructor(options: TcpTransportOptions) {
    const { identity, addresses } = options
    assert(/^[!-~]{1,255}$/.test(identity.clusterId), 'a cluster id is printable ASCII')
    assert(/^[!-~]{1,255}$/.test(identity.incarnation), 'an incarnation is printable ASCII')
    this.#listen = hostPort(options.listen)
    this.#admission = new Admission(identity.nodeId, options.identities)
    this.#context = {
      self: { ...identity, ...addresses },
      connector: options.connector ?? PLAIN_TCP,
      admission: this.#admission,
      provisionalMembers: () =>
        [...this.#links.keys()].filter(id => !this.#admission.isMember(id)).length,
      clock: options.clock,
      prng: new Prng(options.seed),
      log: options.log,
      limits: { ...TCP_LIMITS, ...options.limits },
    }
    this.#linkHandler = {
      onUnreachable: peer => this.#handler?.onUnreachable(peer),
      onPeerConnected: peer => this.#handler?.onPeerConnected(peer),
      onIncarnationRefused: peer => this.#handler?.onIncarnationRefused(peer),
      onPeerDown: peer => this.#handler?.onPeerDown(peer),
    }
    this.#inbound = new InboundConnections(this.#context, {
      onMessages: (messages, isFromReplica) => this.#handler?.onMessages(messages, isFromReplica),
      onChunk: (from, chunk) => this.#onChunk(from, chunk),
      onNotice: (from, notice, isFromReplica) => {
        this.#handler?.onNotice(from, notice, isFromReplica)
        for (const listener of this.#noticeListeners) listener(from, notice)
      },
      onIncarnationRefused: peer => this.#handler?.onIncarnationRefused(peer),
      onAccepted: peer => this.#onAccepted(peer),
      onHttp: options.onHttp ?? (socket => socket.destroy()),
      onDisconnected: peer => this.#onDisconnected(peer),
    })
  }

  /** The port on which peers are accepted; 0 before `start`. */
  get port(): number {
    return this.#port
  }

  async start(handler: TransportHandler): Promise<void> {
    assert(this.#handler === null, 'a transport is started once')
    this.#handler = handler
    this.#port = await this.#inbound.listen(this.#listen)
    if (this.#isClosed) return
    const { clock, connector, limits } = this.#context
    this.#cancelTicks = clock.every(limits.pingMs, () => this.#tick())
    this.#cancelCredentialChecks = connector.onCredentialsChange(() => this.#recheckCredentials())
    for (const link of this.#links.values()) link.dialNow()
  }

  setMembership(membership: Membership): void {
    if (this.#isClosed) return
    this.#context.connector.trust?.setMembership(membership)
    this.#admission.setMembership(membership, error =>
      this.#context.log('warn', `removed members are not forgotten yet: ${describeError(error)}`),
    )
    this.#recheckConnections()
  }

  withdraw(reason: string): void {
    this.#admission.withdraw(reason)
    if (!this.#isClosed) this.#recheckConnections()
  }

  #recheckConnections(): void {
    for (const [id, link] of this.#links) {
      const reason = this.#admission.rejectionReason(id, 0)
      if (reason === null) link.recheckMembership()
      else this.#closeLink(id, reason)
    }
    for (const { id, raftBind } of this.#admission.members.values()) this.#openLink(id, raftBind)
    this.#inbound.recheckMembership()
  }

  addAddress(peer: NodeId, raftBind: string): void {
    const known = this.#otherAddresses.get(peer) ?? []
    const { host = '', port = 0 } = parseHostPort(raftBind) ?? {}
    if (known[0] === raftBind || host === '' || port === 0) return
    const others = [raftBind, ...known.filter(address => address !== raftBind)]
    this.#otherAddresses.set(peer, others.slice(0, OTHER_ADDRESSES_MAX))
    const member = this.#admission.members.get(peer)
    if (member !== undefined && !this.#isClosed) this.#openLink(peer, member.raftBind)
  }

  send(messages: readonly Message[]): void {
    for (const message of messages) this.#links.get(message.to)?.send(message)
  }

  async sendChunk(to: NodeId, chunk: SnapshotChunk): Promise<ChunkAnswer> {
    const link = this.#links.get(to)
    if (link === undefined) throw new Error(`${to} is not a peer of this node`)
    return link.sendChunk(chunk)
  }

  notify(to: NodeId, notice: Uint8Array): void {
    this.#links.get(to)?.notify(notice)
  }

  /** Passes all notices to a part of the agent outside the node, too. */
  onNotice(listener: TransportHandler['onNotice']): void {
    this.#noticeListeners.push(listener)
  }

  links(): readonly PeerLink[] {
    return [...this.#links.values()].map(link => link.status())
  }

  duplicates(): readonly Duplicate[] {
    return this.#inbound.duplicates.current()
  }

  /** Fingerprints of the keys with which a peer is connected, in either direction. */
  keysOf(peer: NodeId): readonly string[] {
    return [this.#inbound.keyOf(peer), this.#links.get(peer)?.key].flatMap(key => key ?? [])
  }

  /** Closes the port. Connections that are open stay in use. */
  stopAccepting(): void {
    this.#inbound.stopAccepting()
  }

  async close(): Promise<void> {
    this.#isClosed = true
    this.#cancelTicks()
    this.#cancelCredentialChecks()
    for (const link of this.#links.values()) link.close()
    await this.#inbound.close()
  }

  async #onChunk(from: NodeId, chunk: SnapshotChunk): Promise<ChunkAnswer> {
    if (this.#handler === null) throw new Error('this node has not started yet')
    return this.#handler.onChunk(from, chunk)
  }

  #recheckCredentials(): void {
    this.#inbound.recheckCredentials()
    for (const link of this.#links.values()) link.recheckCredentials()
  }

  #tick(): void {
    this.#inbound.tick()
    for (const link of this.#links.values()) link.tick()
  }

  #onAccepted(peer: KnownPeer): void {
    const member = this.#admission.members.get(peer.id)
    // A member may have moved, so the address that it sends is tried too, after the one in the membership.
    if (member === undefined) this.#openLink(peer.id, peer.raftBind)
    else if (peer.raftBind !== member.raftBind) this.addAddress(peer.id, peer.raftBind)
    const link = this.#links.get(peer.id)
    link?.dialNow()
    const raftBind = link?.reachedAt ?? member?.raftBind ?? peer.raftBind
    this.#handler?.onPeerConnected({ ...peer, raftBind })
  }

  /** Closes the link to a provisional member that has disconnected; it would otherwise try to connect for ever. */
  #onDisconnected(peer: NodeId): void {
    if (!this.#isClosed && !this.#admission.isMember(peer)) this.#closeLink(peer, null)
  }

  /** Keeps a link that uses one of the peer's addresses. */
  #openLink(id: NodeId, raftBind: string): void {
    hostPort(raftBind)
    if (this.#admission.hasWithdrawn) return
    const addresses = [...new Set([raftBind, ...(this.#otherAddresses.get(id) ?? [])])]
    if (this.#links.get(id)?.useAddresses(addresses)) return
    this.#closeLink(id, null)
    const link = new OutboundLink({ id, addresses }, this.#context, this.#linkHandler)
    this.#links.set(id, link)
    if (this.#port !== 0) link.dialNow()
  }

  #closeLink(id: NodeId, reason: string | null): void {
    this.#links.get(id)?.close(reason)
    this.#links.delete(id)
  }
}

function hostPort(text: string): HostPort {
  const address = parseHostPort(text)
  if (address === null) throw new Error(`an address must be host:port, not ${text}`)
  return address
}
