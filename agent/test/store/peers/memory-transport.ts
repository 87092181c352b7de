import { ByteReader, ByteWriter } from '../../../src/lib/pure/bytes.ts'
import type { Message } from '../../../src/raft/messages.ts'
import type { NodeId } from '../../../src/raft/types.ts'
import { FRAME_HEADER_BYTES } from '../../../src/store/peers/frame.ts'
import { decodeMessage, encodeMessage } from '../../../src/store/peers/message-codec.ts'
import { chunkFrame, decodeChunk } from '../../../src/store/peers/payload-codec.ts'
import type {
  ChunkAnswer,
  KnownPeer,
  Membership,
  PeerLink,
  SnapshotChunk,
  Transport,
  TransportHandler,
} from '../../../src/store/peers/transport.ts'

/**
 * Connects nodes within one process. Each message is encoded and decoded, so that receivers share no memory with senders,
 * and arrives in a later event-loop tick, in the order sent.
 */
export class MemoryNetwork {
  readonly #transports = new Map<NodeId, MemoryTransport>()
  readonly #blocked = new Set<string>()

  /** Creates the transport of a node. Once started, it replaces an earlier one with the same id. */
  transport(self: KnownPeer): MemoryTransport {
    return new MemoryTransport(this, self)
  }

  /** Drops everything that `from` sends to `to`, including what is under way. */
  block(from: NodeId, to: NodeId): void {
    this.#blocked.add(`${from} ${to}`)
  }

  unblock(from: NodeId, to: NodeId): void {
    this.#blocked.delete(`${from} ${to}`)
  }

  /** Blocks both directions between `id` and all other nodes of the network. */
  isolate(id: NodeId): void {
    for (const other of this.#transports.keys()) {
      if (other === id) continue
      this.block(id, other)
      this.block(other, id)
    }
  }

  /** Unblocks everything. */
  heal(): void {
    this.#blocked.clear()
  }

  /** @internal */
  attach(transport: MemoryTransport): void {
    this.#transports.set(transport.id, transport)
  }

  /** @internal */
  detach(transport: MemoryTransport): void {
    if (this.#transports.get(transport.id) === transport) this.#transports.delete(transport.id)
  }

  /** @internal The transport of `to`; null if it is not running, or blocked for `from`. */
  target(from: NodeId, to: NodeId): MemoryTransport | null {
    return this.#blocked.has(`${from} ${to}`) ? null : (this.#transports.get(to) ?? null)
  }
}

/** The transport of one node in a `MemoryNetwork`. Peers are accepted by their id; incarnations are not checked. */
export class MemoryTransport implements Transport {
  readonly id: NodeId
  readonly #self: KnownPeer
  readonly #network: MemoryNetwork
  #peers: ReadonlySet<NodeId> = new Set()
  #mayBeStale = false
  #hasWithdrawn = false
  readonly #provisionalMembers = new Set<NodeId>()
  /** last incarnation of each peer for which `onPeerConnected` was called */
  readonly #incarnations = new Map<NodeId, string>()
  /** peers reported as unreachable */
  readonly #reported = new Set<NodeId>()
  /** messages of this event-loop tick, by receiver */
  #queues = new Map<NodeId, Message[]>()
  /** peers that have not answered a chunk of this node */
  readonly #awaitingAnswer = new Set<NodeId>()
  /** end the waits for answers to chunks, sent or received, when this transport closes */
  readonly #cancelWaits = new Set<() => void>()
  #handler: TransportHandler | null = null

  constructor(network: MemoryNetwork, self: KnownPeer) {
    this.#network = network
    this.#self = self
    this.id = self.id
  }

  async start(handler: TransportHandler): Promise<void> {
    this.#handler = handler
    this.#network.attach(this)
  }

  setMembership({ members, mayBeStale }: Membership): void {
    this.#peers = new Set(members.map(member => member.id).filter(id => id !== this.id))
    this.#mayBeStale = mayBeStale
    if (!mayBeStale) this.#provisionalMembers.clear()
  }

  /** Nodes of this network have no addresses. */
  addAddress(): void {}

  send(messages: readonly Message[]): void {
    if (this.#handler === null) return
    for (const message of messages) {
      if (!this.#sendsTo(message.to)) continue
      if (this.#queues.size === 0) setImmediate(() => this.#deliver())
      const queue = this.#queues.get(message.to) ?? []
      queue.push(copy(message, this.id))
      this.#queues.set(message.to, queue)
    }
  }

  async sendChunk(to: NodeId, chunk: SnapshotChunk): Promise<ChunkAnswer> {
    if (this.#awaitingAnswer.has(to)) throw new Error(`another chunk is being sent to ${to}`)
    this.#awaitingAnswer.add(to)
    try {
      const copied = decodeChunk(chunkFrame(chunk).subarray(FRAME_HEADER_BYTES))
      await new Promise(resolve => setImmediate(resolve))
      const target = this.#target(to)
      const answer = target && (await this.#untilClosed(target.receiveChunk(this.#self, copied)))
      // The answer uses the connection of the chunk, so it is lost if that direction was blocked meanwhile.
      if (answer === null || this.#target(to) === null) throw new Error(`${to} is not connected`)
      return answer
    } finally {
      this.#awaitingAnswer.delete(to)
    }
  }

  notify(to: NodeId, notice: Uint8Array): void {
    if (this.#handler === null || !this.#sendsTo(to)) return
    const copied = Uint8Array.from(notice)
    setImmediate(() => this.#target(to)?.receiveNotice(this.#self, copied))
  }

  links(): readonly PeerLink[] {
    return [...this.#peers].map(peer => {
      const connected = this.#handler !== null && this.#network.target(this.id, peer) !== null
      const lastError = connected ? null : 'not reachable'
      return { peer, connected, lastError, refused: false, stranger: false }
    })
  }

  duplicates(): readonly [] {
    return []
  }

  withdraw(): void {
    this.#hasWithdrawn = true
  }

  async close(): Promise<void> {
    this.#handler = null
    this.#network.detach(this)
    for (const cancel of this.#cancelWaits) cancel()
  }

  /** Null if nothing from this node would arrive there. */
  #target(to: NodeId): MemoryTransport | null {
    if (this.#handler === null || !this.#sendsTo(to)) return null
    return this.#network.target(this.id, to)
  }

  #deliver(): void {
    const queues = this.#queues
    this.#queues = new Map()
    for (const [to, messages] of queues) {
      if (this.#handler === null) return
      const target = this.#network.target(this.id, to)
      if (target?.receive(this.#self, messages) === true) this.#reported.delete(to)
      else this.#unreachable(to)
    }
  }

  /** @internal @returns false if this transport is closed or does not accept the sender */
  receive(from: KnownPeer, messages: readonly Message[]): boolean {
    const handler = this.#accept(from)
    handler?.onMessages(messages)
    return handler !== null
  }

  /** @internal Resolves with null if this transport is closed, closes meanwhile, or does not accept the sender. */
  async receiveChunk(from: KnownPeer, chunk: SnapshotChunk): Promise<ChunkAnswer | null> {
    const handler = this.#accept(from)
    if (handler === null) return null
    const refused = (error: unknown): ChunkAnswer => ({ kind: 'refused', why: String(error) })
    return this.#untilClosed(handler.onChunk(from.id, chunk).catch(refused))
  }

  /** Resolves with null if this transport closes before the answer. */
  async #untilClosed(answer: Promise<ChunkAnswer | null>): Promise<ChunkAnswer | null> {
    let cancel = () => {}
    const closed = new Promise<null>(resolve => {
      cancel = () => resolve(null)
    })
    this.#cancelWaits.add(cancel)
    try {
      return await Promise.race([answer, closed])
    } finally {
      this.#cancelWaits.delete(cancel)
    }
  }

  /** @internal */
  receiveNotice(from: KnownPeer, notice: Uint8Array): void {
    this.#accept(from)?.onNotice(from.id, notice)
  }

  #accept(from: KnownPeer): TransportHandler | null {
    if (this.#handler === null || this.#hasWithdrawn) return null
    if (!this.#peers.has(from.id)) {
      if (!this.#mayBeStale) return null
      this.#provisionalMembers.add(from.id)
    }
    if (this.#incarnations.get(from.id) !== from.incarnation) {
      this.#incarnations.set(from.id, from.incarnation)
      this.#handler.onPeerConnected(from)
    }
    return this.#handler
  }

  #sendsTo(peer: NodeId): boolean {
    if (this.#hasWithdrawn) return false
    return this.#peers.has(peer) || this.#provisionalMembers.has(peer)
  }

  #unreachable(peer: NodeId): void {
    if (this.#reported.has(peer)) return
    this.#reported.add(peer)
    this.#handler?.onUnreachable(peer)
  }
}

function copy(message: Message, from: NodeId): Message {
  const writer = new ByteWriter()
  encodeMessage(writer, message)
  return decodeMessage(new ByteReader(writer.view()), { from, to: message.to })
}
