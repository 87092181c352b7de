import type { Cancel } from '../../lib/os/clock.ts'
import { inMicrotask } from '../../lib/os/microtask.ts'
import { parseHostPort } from '../../lib/os/sockets.ts'
import { assert } from '../../lib/pure/assert.ts'
import { DecodeError } from '../../lib/pure/bytes.ts'
import type { Message } from '../../raft/messages.ts'
import type { NodeId } from '../../raft/types.ts'
import { describeError } from './connector.ts'
import { BODY_TYPE } from './frame.ts'
import { decodeHandshake, type Greeting, refusalFrame } from './handshake.ts'
import {
  type ConnectionEnd,
  type ConnectionHandler,
  OutboundConnection,
  type Refusal,
} from './outbound-connection.ts'
import {
  chunkFrame,
  decodeChunkAnswer,
  encodeMessages,
  noticeFrame,
  PING_FRAME,
  RENEW_FRAME,
} from './payload-codec.ts'
import type { TcpContext } from './tcp-context.ts'
import type { ChunkAnswer, KnownPeer, PeerLink, SnapshotChunk } from './transport.ts'

const NOT_TRUSTED = 'the credentials of the peer are no longer trusted'

/** A peer, and where it may be found. */
export interface LinkTarget {
  readonly id: NodeId
  /** `host:port`, at least one; tried in turn until the peer answers at one of them */
  readonly addresses: readonly string[]
}

/** Callbacks to the transport; see `TransportHandler`. */
export interface LinkHandler {
  onUnreachable(peer: NodeId): void
  onPeerConnected(peer: KnownPeer): void
  onPeerDown(peer: NodeId): void
  onIncarnationRefused(peer: NodeId): void
}

type State =
  | { readonly kind: 'idle' }
  /** until the next attempt */
  | { readonly kind: 'waiting'; readonly cancel: Cancel }
  | { readonly kind: 'connecting'; readonly connection: OutboundConnection }
  | {
      readonly kind: 'connected'
      readonly connection: OutboundConnection
      /** being opened to replace `connection`, which is used until then */
      readonly next: OutboundConnection | null
    }
  | { readonly kind: 'closed' }

/** A chunk that the peer has not answered yet. */
interface PendingChunk {
  readonly resolve: (answer: ChunkAnswer) => void
  readonly reject: (error: Error) => void
}

/**
 * Keeps a connection open to one peer, and sends on it everything for that peer. A broken connection is opened again, with
 * increasing waits, until the link is closed.
 */
export class OutboundLink {
  readonly #id: NodeId
  #addresses: readonly string[]
  /** the one of `#addresses` that is in use, or tried next */
  #address: string
  readonly #context: TcpContext
  readonly #handler: LinkHandler
  readonly #connectionHandler: ConnectionHandler
  #state: State = { kind: 'idle' }
  #lastError: string | null = null
  #refusal: Refusal = 'none'
  #reachedAt: string | null = null
  /** the peer was connected, and `onPeerDown` has not been called since */
  #wasUp = false
  /** by address */
  readonly #lastLogged = new Map<string, string>()
  /** messages of this event-loop tick */
  #queue: Message[] = []
  /** `onUnreachable` was called for the current outage */
  #isReported = false
  /** attempts since the last connection that lasted a tick */
  #attempts = 0
  /** pings since the peer last sent something */
  #silentPings = 0
  #chunk: PendingChunk | null = null
  /** earliest time for new TLS keys: later after a failed attempt, as with an expired certificate */
  #renewKeysAt = 0

  constructor({ id, addresses }: LinkTarget, context: TcpContext, handler: LinkHandler) {
    this.#id = id
    this.#addresses = addresses
    this.#address = this.#addressAfter(null)
    this.#context = context
    this.#handler = handler
    this.#connectionHandler = {
      onConnected: (connection, welcome) => this.#onConnected(connection, welcome),
      onBodies: (connection, bodies) => this.#onBodies(connection, bodies),
      onEnded: (connection, end) => this.#onEnded(connection, end),
    }
  }

  /** Where the peer was connected last; null: not yet. */
  get reachedAt(): string | null {
    return this.#reachedAt
  }

  /**
   * Replaces the addresses. @returns false if the caller has to open a new link instead: the address in use is gone, or the
   * preferred address has changed while there is no connection
   */
  useAddresses(addresses: readonly string[]): boolean {
    const isConnected = this.#state.kind === 'connected'
    const isFirstNew = addresses[0] !== this.#addresses[0]
    if (!addresses.includes(this.#address) || (isFirstNew && !isConnected)) return false
    this.#addresses = addresses
    return true
  }

  /** Checks the peer's incarnation again after a change of membership. */
  recheckMembership(): void {
    const state = this.#state
    if (state.kind !== 'connected') return
    const { connection } = state
    const { distrust } = connection
    if (distrust !== null) {
      connection.refuse(distrust)
      return
    }
    this.#context.admission.verify(this.#id, connection.incarnation).then(
      mismatch => {
        if (mismatch !== null) connection.refuse(mismatch, { stranger: true })
      },
      error => connection.end(describeError(error)),
    )
  }

  /** Fingerprint of the peer's key; null unless it is connected with a certificate. */
  get key(): string | null {
    return this.#state.kind === 'connected' ? this.#state.connection.key : null
  }

  /** After a change of credentials: replaces the connection if the peer is no longer trusted. */
  recheckCredentials(): void {
    const state = this.#state
    if (state.kind === 'connecting' && !state.connection.isTrusted) {
      state.connection.end(NOT_TRUSTED)
    }
    if (state.kind !== 'connected') return
    const { connection, next } = state
    const isNextOutdated = next !== null && !next.isTrusted
    if (isNextOutdated) {
      next.close()
      this.#state = { kind: 'connected', connection, next: null }
    }
    if (isNextOutdated || !connection.isTrusted) this.#renew(NOT_TRUSTED)
  }

  /**
   * Connects without waiting, unless a connection exists or is being opened. If another address than the last working one
   * is being tried, changes to the last working one: the attempt could take long to fail.
   */
  dialNow(): void {
    const reached = this.#reachedAt
    const isElsewhere = reached !== null && reached !== this.#address
    if (this.#state.kind === 'connecting' && isElsewhere && this.#addresses.includes(reached)) {
      this.#state.connection.close()
      this.#state = { kind: 'idle' }
      this.#address = reached
    }
    if (this.#state.kind === 'waiting') this.#state.cancel()
    if (this.#state.kind === 'idle' || this.#state.kind === 'waiting') this.#dial()
  }

  /** Messages of one event-loop tick are written together, or dropped and reported. */
  send(message: Message): void {
    if (this.#queue.push(message) === 1) inMicrotask(() => this.#flush())
  }

  /** See `Transport.sendChunk`. */
  sendChunk(chunk: SnapshotChunk): Promise<ChunkAnswer> {
    const state = this.#state
    const id = this.#id
    return new Promise((resolve, reject) => {
      if (state.kind !== 'connected') {
        const reason = this.#lastError === null ? '' : `: ${this.#lastError}`
        reject(new Error(`${id} is not connected${reason}`))
      } else if (this.#chunk !== null) {
        reject(new Error(`another chunk is being sent to ${id}`))
      } else {
        this.#chunk = { resolve, reject }
        state.connection.write(chunkFrame(chunk))
      }
    })
  }

  /** See `Transport.notify`. */
  notify(notice: Uint8Array): void {
    const state = this.#state
    if (state.kind !== 'connected') return
    if (state.connection.unsentBytes > this.#context.limits.queueBytesMax) return
    state.connection.write(noticeFrame(notice))
  }

  status(): PeerLink {
    const connected = this.#state.kind === 'connected'
    const lastError = connected ? null : this.#lastError
    const refused = !connected && this.#refusal !== 'none'
    const stranger = refused && this.#refusal === 'stranger'
    return { peer: this.#id, connected, lastError, refused, stranger }
  }

  /**
   * Called every `pingMs`: pings the peer, closes the connection if too many pings stayed unanswered, and replaces one with
   * old TLS keys.
   */
  tick(): void {
    if (this.#state.kind !== 'connected') return
    const { connection } = this.#state
    this.#attempts = 0
    const { silentPingsMax, pingMs } = this.#context.limits
    if (this.#silentPings >= silentPingsMax) {
      connection.end(`no response for ${(silentPingsMax * pingMs) / 1000} s`)
      return
    }
    this.#silentPings++
    // The peer answers whatever it receives, so a ping is not needed while other bytes are waiting to be sent.
    if (connection.unsentBytes === 0) connection.write(PING_FRAME)
    if (connection.hasOldKeys && this.#context.clock.now() >= this.#renewKeysAt) {
      this.#renew('its TLS keys are due for renewal')
    }
  }

  /** Closes the link for good. @param reason sent to the peer if it is connected */
  close(reason: string | null = null): void {
    const state = this.#state
    this.#state = { kind: 'closed' }
    this.#queue = []
    this.#abandonChunk(reason ?? 'closed')
    if ('cancel' in state) state.cancel()
    if ('next' in state) state.next?.close()
    if ('connection' in state) {
      state.connection.close(reason === null ? null : refusalFrame(reason))
    }
  }

  #dial(): void {
    this.#attempts++
    this.#state = { kind: 'connecting', connection: this.#open() }
  }

  #open(): OutboundConnection {
    const address = parseHostPort(this.#address)
    assert(address !== null, 'the addresses of a link are host:port')
    const target = { id: this.#id, address }
    return new OutboundConnection(target, this.#context, this.#connectionHandler)
  }

  /** The next address to try; the first one for null. */
  #addressAfter(failed: string | null): string {
    const at = failed === null ? 0 : this.#addresses.indexOf(failed) + 1
    const next = this.#addresses[at % this.#addresses.length]
    assert(next !== undefined, 'a link has an address')
    return next
  }

  /** Opens a second connection to replace the current one, which is used until then, so that no message is lost. */
  #renew(reason: string): void {
    const state = this.#state
    if (state.kind !== 'connected' || state.next !== null) return
    this.#log('info', `${reason}: opening a new connection`)
    // Sent first: when the new connection arrives, the peer must know that it has to read the old one to its end.
    state.connection.write(RENEW_FRAME)
    this.#state = { ...state, next: this.#open() }
  }

  #onBodies(connection: OutboundConnection, bodies: readonly Uint8Array[]): void {
    this.#silentPings = 0
    for (const body of bodies) {
      switch (body[0]) {
        case BODY_TYPE.pong:
          break
        case BODY_TYPE.chunkAnswer:
          this.#onChunkAnswer(decodeChunkAnswer(body))
          break
        case BODY_TYPE.renew:
          this.#renew('the peer no longer trusts the credentials of this node')
          break
        default: {
          const message = decodeHandshake(body)
          if (message.kind !== 'refusal') throw new DecodeError('a second handshake')
          connection.refusedBy(message)
          return
        }
      }
    }
  }

  #onChunkAnswer(answer: ChunkAnswer): void {
    const chunk = this.#chunk
    if (chunk === null) throw new DecodeError('a response to a chunk that was not sent')
    this.#chunk = null
    chunk.resolve(answer)
  }

  #abandonChunk(reason: string): void {
    const chunk = this.#chunk
    this.#chunk = null
    chunk?.reject(new Error(`the connection to ${this.#id} broke: ${reason}`))
  }

  #onConnected(connection: OutboundConnection, welcome: Greeting): void {
    const { incarnation, address, gateway } = welcome
    const raftBind = this.#address
    if (this.#state.kind === 'connected') {
      this.#abandonChunk('it was replaced by a new one')
      this.#state.connection.retire()
    }
    this.#state = { kind: 'connected', connection, next: null }
    this.#refusal = 'none'
    this.#wasUp = true
    this.#reachedAt = raftBind
    this.#silentPings = 0
    this.#isReported = false
    this.#log('info', 'connected')
    this.#handler.onPeerConnected({ id: this.#id, incarnation, address, raftBind, gateway })
  }

  #flush(): void {
    const messages = this.#queue
    this.#queue = []
    const state = this.#state
    if (state.kind === 'closed' || messages.length === 0) return
    const { queueBytesMax, bodyBytesMax } = this.#context.limits
    if (state.kind !== 'connected' || state.connection.unsentBytes > queueBytesMax) {
      this.#unreachable()
      return
    }
    const { frames, leftOut } = encodeMessages(messages, bodyBytesMax)
    for (const frame of frames) state.connection.write(frame)
    this.#isReported = false
    if (leftOut > 0) {
      this.#log('warn', `dropped ${leftOut} messages of more than ${bodyBytesMax} bytes`)
    }
  }

  #onEnded(connection: OutboundConnection, { reason, refusal, portClosed }: ConnectionEnd): void {
    const state = this.#state
    if (!('connection' in state)) return
    const next = state.kind === 'connected' && connection === state.connection ? state.next : null
    if (state.kind === 'connected' && connection !== state.connection) {
      // The replacement failed. If it was only for new TLS keys, the current connection stays in use.
      if (state.connection.isTrusted && state.connection.hasOldKeys) {
        this.#renewKeysAt = this.#context.clock.now() + this.#context.limits.renewKeysRetryMs
        this.#log('warn', reason)
        this.#state = { ...state, next: null }
        return
      }
      state.connection.close()
    }
    if (refusal === 'stranger') this.#handler.onIncarnationRefused(this.#id)
    this.#lastError = reason
    this.#refusal = refusal
    this.#log('warn', reason)
    this.#state = next === null ? this.#wait() : { kind: 'connecting', connection: next }
    this.#abandonChunk(reason)
    const isWhereItWas = this.#address === this.#reachedAt
    if (state.kind === 'connected') this.#unreachable()
    else this.#address = this.#addressAfter(this.#address)
    // At another address, a closed port says nothing about the peer's process.
    if (!portClosed || !this.#wasUp || !isWhereItWas) return
    this.#wasUp = false
    this.#handler.onPeerDown(this.#id)
  }

  #wait(): State {
    const cancel = this.#context.clock.after(this.#backoffMs(), () => this.#dial())
    return { kind: 'waiting', cancel }
  }

  #backoffMs(): number {
    const { backoffMinMs, backoffMaxMs } = this.#context.limits
    const ms = Math.min(backoffMaxMs, backoffMinMs * 2 ** Math.min(this.#attempts - 1, 20))
    return this.#context.prng.between(Math.ceil(ms / 2), ms + 1)
  }

  #unreachable(): void {
    if (this.#isReported) return
    this.#isReported = true
    this.#handler.onUnreachable(this.#id)
  }

  /** Writes a line unless it is the same as the last one about this address. */
  #log(level: 'info' | 'warn', text: string): void {
    if (text === this.#lastLogged.get(this.#address)) return
    this.#lastLogged.set(this.#address, text)
    this.#context.log(level, `link to ${this.#id} (${this.#address}): ${text}`)
  }
}
