import type { MemberRole } from '../../raft/configuration.ts'
import type { LedgerLines } from '../../raft/ledger.ts'
import type { Message } from '../../raft/messages.ts'
import type { NodeId, SnapshotHeader } from '../../raft/types.ts'

/** The addresses of a node; `address` (HTTP API) and `raftBind` (other agents) are `host:port`. */
export interface NodeAddresses {
  readonly address: string
  readonly raftBind: string
  /** Base URL of the nginx of this node; null if it has none. */
  readonly gateway: string | null
}

/**
 * A peer whose handshake succeeded, as it described itself. For a member, `raftBind` is the address at which this node
 * reaches it: the one that it claims may be unknown here, as behind address translation.
 */
export interface KnownPeer extends NodeAddresses {
  readonly id: NodeId
  readonly incarnation: string
}

/** What the transport needs to know about a member of the cluster. */
export interface TransportMember {
  readonly id: NodeId
  /** `host:port` */
  readonly raftBind: string
  /** Incarnation in the cluster's configuration. Empty if none is recorded: the first node with this id is then accepted. */
  readonly incarnation: string
  /** Default: not a replica. */
  readonly role?: MemberRole
}

/** The nodes that this one connects to and accepts connections from. */
export interface Membership {
  /** May include this node. */
  readonly members: readonly TransportMember[]
  /**
   * True while this node may have missed membership changes. Nodes of the same cluster that are not listed are then
   * accepted as provisional members, since one of them may be the leader by now. Once the list is current they are
   * refused and their connections are closed.
   */
  readonly mayBeStale: boolean
  /**
   * Nodes removed since the last list that was current, even if they have been added again. Their recorded incarnations
   * are forgotten, so that a removed node may come back with a new data directory.
   */
  readonly removed?: ReadonlySet<NodeId>
  /** Has the keys of the members, and those that are revoked. */
  readonly ledger?: LedgerLines | undefined
  /** The present voters by their keys, as a known voter has named them. They count while the list may be stale. */
  readonly vouched?: ReadonlyMap<string, NodeId>
  /** Likewise the leader, which may have been removed and added again with another incarnation. */
  readonly vouchedLeader?: VouchedLeader
}

export type VouchedLeader = Pick<TransportMember, 'id' | 'incarnation'>

/** Longest piece of a snapshot, bytes. A heartbeat waits behind one piece at most. */
export const CHUNK_BYTES_MAX = 256 * 1024

/** One piece of a snapshot file. With no bytes it only asks how much of the file the receiver has. */
export interface SnapshotChunk {
  readonly header: SnapshotHeader
  /** Position of the first byte in the file. */
  readonly offset: number
  /** At most `CHUNK_BYTES_MAX`. */
  readonly bytes: Uint8Array
}

/**
 * The receiver's response to a chunk.
 * - `held`: it has the first `bytes` bytes of this snapshot file.
 * - `complete`: it has the whole file, verified and durable.
 * - `refused`: it will not take this snapshot; `why` is for the log.
 */
export type ChunkAnswer =
  | { readonly kind: 'held'; readonly bytes: number }
  | { readonly kind: 'complete' }
  | { readonly kind: 'refused'; readonly why: string }

/** Callbacks from the transport to its node. They run from the event loop, never inside `send`. */
export interface TransportHandler {
  /** Messages that arrived together, in the order sent. `from` is always the peer that the handshake verified. */
  onMessages(messages: readonly Message[], isFromReplica?: boolean): void
  /** Messages to this peer were dropped, or the connection to it broke. Called at most once per outage. */
  onUnreachable(peer: NodeId): void
  /** A connection to or from this peer was established and verified. */
  onPeerConnected(peer: KnownPeer): void
  /** The process of this peer has ended: the connection broke and its port refuses new ones. Not called for a slow peer. */
  onPeerDown(peer: NodeId): void
  /** This peer has refused this node, because it knows another data directory under its id. Called for each refusal. */
  onIncarnationRefused(peer: NodeId): void
  /**
   * A piece of a snapshot arrived; the peer sends the next one after the response. Its numbers are consistent with each
   * other, nothing else has been checked. A rejected promise is sent to the peer as `refused`.
   */
  onChunk(from: NodeId, chunk: SnapshotChunk): Promise<ChunkAnswer>
  /** A notice arrived, of at most `NOTICE_BYTES_MAX` bytes. */
  onNotice(from: NodeId, notice: Uint8Array, isFromReplica?: boolean): void
}

/** State of the connection that this node opens to one peer. Part of the node's status. */
export interface PeerLink {
  readonly peer: NodeId
  readonly connected: boolean
  /** Why the connection failed; null while connected and before the first attempt. */
  readonly lastError: string | null
  /** The peer refused this node. */
  readonly refused: boolean
  /** The peer refused this node because it knows another data directory (incarnation) under this node's id (rule B17). */
  readonly stranger: boolean
}

/** A second agent that has lately connected under the name of a member. */
export interface Duplicate {
  readonly id: NodeId
  /**
   * - `clone`: both have the member's incarnation, so each connection displaces the other's.
   * - `other-data`: it has another incarnation.
   * - `same-id`: it uses the name of this node.
   */
  readonly kind: 'clone' | 'other-data' | 'same-id'
  /** from where the connections came */
  readonly hosts: readonly string[]
}

/**
 * Carries messages between the nodes of a cluster. Delivery is not guaranteed: a message arrives at most once, and Raft
 * repeats what was lost. A slow peer cannot use up memory: its queue is bounded, and messages that do not fit are dropped
 * and reported by `onUnreachable`. `TcpTransport` is the implementation; tests also have one in memory.
 */
export interface Transport {
  /** Listens and starts to connect to the members. Rejects if the address cannot be bound. */
  start(handler: TransportHandler): Promise<void>
  /** Replaces the membership. Connections to unchanged members stay open. May be called before and after `start`. */
  setMembership(membership: Membership): void
  /**
   * Another address at which a peer may be found: its `host:port` for other agents. It is tried in turn with the one in the
   * membership while the peer cannot be reached. A wrong one does no harm, because the handshake shows who answers there.
   */
  addAddress(peer: NodeId, raftBind: string): void
  /** Queues messages. Those sent in one tick of the event loop leave in as few writes as possible. Never throws. */
  send(messages: readonly Message[]): void
  /**
   * Sends a piece of a snapshot, one at a time per peer. Messages sent meanwhile wait behind one chunk at most.
   * Rejects if the peer is not connected, or if the connection breaks before the response.
   */
  sendChunk(to: NodeId, chunk: SnapshotChunk): Promise<ChunkAnswer>
  /**
   * Sends bytes that `node/` defines, not Raft: at most `NOTICE_BYTES_MAX`, delivered at most once, without a response.
   * Never throws.
   */
  notify(to: NodeId, notice: Uint8Array): void
  links(): readonly PeerLink[]
  duplicates(): readonly Duplicate[]
  /**
   * Ends all connections that carry Raft, for good, and refuses new ones with this reason. Agents can still send HTTP
   * requests to this one. May be called before `start`.
   */
  withdraw(reason: string): void
  close(): Promise<void>
}
