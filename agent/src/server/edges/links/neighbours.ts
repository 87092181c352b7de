/** The links of one host: to its parent, and from its children. */
import { createServer, type Server } from 'node:net'
import type { Duplex } from 'node:stream'
import type { TLSSocket } from 'node:tls'
import type { Clock } from '../../../lib/os/clock.ts'
import { type HostPort, listen } from '../../../lib/os/sockets.ts'
import { Allowance } from '../../../lib/pure/allowance.ts'
import type { PeerStream } from '../../../store/peers/stream.ts'
import type { Context } from './admissions.ts'
import type { Connection } from './connection.ts'
import { WAITING_MAX } from './gate.ts'
import type { Secured } from './handshakes.ts'
import { FEEDER, LEAF, LINKS_PER_EDGE, NOTICE_COST_MIN, PARENT } from './limits.ts'
import {
  type CloseReason,
  type Link,
  type LinkHandler,
  MESSAGE_DOWN_BYTES_MAX,
  MESSAGE_UP_BYTES_MAX,
  type TreeHost,
} from './link-api.ts'
import { MessageStream } from './message-stream.ts'
import type { Request } from './requests.ts'

/** An edge that has chosen this host as its parent. */
export interface Child {
  readonly name: string
  /** The roster lets it have children. */
  readonly feeds: boolean
  readonly connection: Connection
}

/** What arrives on links, apart from the feed. */
interface NeighbourListener {
  /** @returns false: the stream is closed */
  onStream(
    from: Connection,
    way: 'up' | 'down',
    stream: PeerStream,
    label: readonly string[],
  ): boolean
  onRequestFromParent(request: Request, from: Connection): Promise<unknown> | null
  /** @param from null: the parent */
  onNotice(channel: string, notice: Uint8Array, from: Child | null): void
  /** Another voter has connected to the port. */
  onVoter(socket: TLSSocket, name: string): Connection
  onNewParent(): void
}

export class Neighbours {
  onChild: ((link: Link) => void) | null = null
  onApplicant: ((socket: TLSSocket) => void) | null = null
  readonly #context: Context
  readonly #listener: NeighbourListener
  /** by name, oldest first; also those of edges that only try this host */
  readonly #accepted = new Map<string, Connection[]>()
  readonly #children = new Map<string, Child>()
  /** by name, the link that was closed last, until it is gone */
  readonly #leaving = new Map<string, Connection>()
  #parent: Connection | null = null
  #server: Server | null = null

  constructor(context: Context, listener: NeighbourListener) {
    this.#context = context
    this.#listener = listener
  }

  get parent(): Connection | null {
    return this.#parent
  }

  get children(): ReadonlyMap<string, Child> {
    return this.#children
  }

  /** @returns the port @throws if the address cannot be used, or the key cannot be read */
  async listen({ host, port }: HostPort): Promise<number> {
    const { handshakes, logger } = this.#context
    this.#server?.close()
    const server = createServer({ noDelay: true, pauseOnConnect: true }, socket =>
      handshakes.accept(
        socket.remoteAddress ?? '',
        socket,
        secured => this.#onSecured(secured),
        this.onApplicant,
      ),
    )
    this.#server = server
    await handshakes.context()
    await listen(server, { port, backlog: WAITING_MAX, ...(host !== '' && { host }) })
    server.on('error', error =>
      logger.warn(
        { err: error },
        'cannot accept a connection from an edge; the edge will try again',
      ),
    )
    const address = server.address()
    // `stopListening` was called meanwhile.
    if (this.#server !== server) server.close()
    return typeof address === 'object' && address !== null ? address.port : port
  }

  /** Open links stay. */
  stopListening(): void {
    this.#server?.close()
    this.#server = null
  }

  /** @throws LinkFailed */
  async dial(parent: TreeHost): Promise<Link> {
    const { handshakes, admissions, clock } = this.#context
    const { name, key } = parent
    const socket = await handshakes.dialHost(parent)
    const connection = this.#context.connect(socket, {
      peer: name,
      side: 'dialled',
      limits: PARENT,
    })
    const stream = connection.open(FEED_STREAM)
    const link =
      stream && new FeedLink(connection, stream, { clock, bytesMax: MESSAGE_DOWN_BYTES_MAX })
    if (link !== null) this.#listenToParent(connection)
    admissions.watch(connection, { role: 'parent', name, key })
    await connection.welcomed()
    if (link === null) throw new Error('a new connection cannot open a stream')
    return link
  }

  useAsParent(link: Link): void {
    if (!(link instanceof FeedLink) || link.connection === this.#parent) return
    const { connection } = link
    if (connection.reason !== null) return
    this.#parent = connection
    connection.attach()
    this.#listener.onNewParent()
  }

  #listenToParent(connection: Connection): void {
    const listener = this.#listener
    const isParent = (): boolean => this.#parent === connection
    connection.listener = {
      onStream: (stream, label) => {
        if (connection.reason !== null) return false
        return isParent() && listener.onStream(connection, 'down', stream, label)
      },
      onRequest: request => (isParent() ? listener.onRequestFromParent(request, connection) : null),
      onNotice: (channel, notice) => isParent() && listener.onNotice(channel, notice, null),
    }
    connection.onClose(reason => {
      if (!isParent()) return
      this.#parent = null
      if (reason.code === 'removed') this.#onRemoved(connection.peer)
    })
  }

  /** The parent may lie, so this edge only says so, and `edges/feed/` goes on trying. */
  #onRemoved(parent: string): void {
    const { name, logger } = this.#context
    logger.error(
      { parent },
      `${parent} has cut this edge off, because the edge was removed from the cluster. The edge keeps serving its old data, but gets no more changes. To bring it back, join it again`,
    )
    const reason = { code: 'lost', message: `${name} was removed from the cluster` }
    for (const connection of [...this.#accepted.values()].flat()) connection.close(reason)
  }

  #onSecured({ socket, name, key }: Secured): void {
    const { admissions, isEdge } = this.#context
    const asVoter = { role: 'voter', name, key } as const
    if (!isEdge && admissions.knows(asVoter)) {
      admissions.watch(this.#listener.onVoter(socket, name), asVoter)
      return
    }
    const claim = { role: 'edge', name, key } as const
    const found = admissions.check(claim)
    const feeds = 'address' in found && found.address !== null
    const limits = feeds ? FEEDER : LEAF
    const connection = this.#context.connect(socket, { peer: name, side: 'accepted', limits })
    if ('code' in found) connection.close(found)
    else {
      admissions.watch(connection, claim)
      this.#remember(connection)
      this.#listenToChild({ name, feeds, connection })
    }
  }

  #remember(connection: Connection): void {
    const { peer } = connection
    const links = [...(this.#accepted.get(peer) ?? []), connection]
    this.#accepted.set(peer, links)
    connection.onClose(() => {
      const rest = this.#accepted.get(peer)?.filter(each => each !== connection) ?? []
      if (rest.length > 0) this.#accepted.set(peer, rest)
      else this.#accepted.delete(peer)
      if (this.#children.get(peer)?.connection === connection) this.#children.delete(peer)
      this.#noteLeaving(connection)
    })
    if (links.length > LINKS_PER_EDGE) links[0]?.close(replacementOf(peer))
  }

  /** Only one link of an edge gets the time for a move, or an edge could keep any number of them. */
  #noteLeaving(connection: Connection): void {
    const { peer } = connection
    this.#leaving.get(peer)?.hurry()
    this.#leaving.set(peer, connection)
    void connection.gone.then(() => {
      if (this.#leaving.get(peer) === connection) this.#leaving.delete(peer)
    })
  }

  #listenToChild(child: Child): void {
    const { clock } = this.#context
    const { name, feeds, connection } = child
    const limits = feeds ? FEEDER : LEAF
    const tunnels = new Allowance(limits.tunnels, clock)
    const noticeBytes = new Allowance(limits.noticeBytes, clock)
    const isAttached = (): boolean => this.#children.get(name) === child
    let hasFeed = false
    connection.listener = {
      onStream: (stream, label) => {
        if (connection.reason !== null) return false
        if (hasFeed || label[0] !== FEED_STREAM) {
          const isAllowed = isAttached() && tunnels.take()
          return isAllowed && this.#listener.onStream(connection, 'up', stream, label)
        }
        hasFeed = true
        this.onChild?.(new FeedLink(connection, stream, { clock, bytesMax: MESSAGE_UP_BYTES_MAX }))
        return this.onChild !== null
      },
      onAttach: () => {
        if (!hasFeed || isAttached()) return
        this.#children.get(name)?.connection.close(replacementOf(name))
        this.#children.set(name, child)
      },
      onNotice: (channel, notice) => {
        if (isAttached() && noticeBytes.take(Math.max(notice.length, NOTICE_COST_MIN))) {
          this.#listener.onNotice(channel, notice, child)
        }
      },
    }
  }
}

function replacementOf(name: string): CloseReason {
  const message = `${name} has connected again. If this repeats, two hosts share the key of that edge: remove the edge, and join each host separately`
  return { code: 'replaced', message }
}

/** The label of its stream. On the wire. */
const FEED_STREAM = 'feed'

/** The part of a connection between child and parent that belongs to `edges/feed/`. */
class FeedLink implements Link {
  readonly connection: Connection
  readonly #messages: MessageStream
  readonly #clock: Clock
  #handler: LinkHandler | null = null
  /** what had arrived when the other end closed, if nobody listened yet */
  #unread: Buffer | null = null
  #isClosedHere = false

  constructor(
    connection: Connection,
    stream: Duplex,
    { clock, bytesMax }: { readonly clock: Clock; readonly bytesMax: number },
  ) {
    this.connection = connection
    this.#clock = clock
    this.#messages = new MessageStream(stream, bytesMax)
    // Later, so that the reason of a connection that is closing comes first.
    stream.once('close', () =>
      clock.immediate(() => connection.close({ code: 'lost', message: 'the feed was closed' })),
    )
    connection.onClose(() => {
      // With a listener, `read` delivers the bytes too.
      const rest: Buffer | null = this.#isClosedHere ? null : stream.pause().read()
      if (this.#handler === null) this.#unread = rest
      stream.destroy()
    })
  }

  get peer(): string {
    return this.connection.peer
  }

  get roundTripMs(): number {
    return this.connection.roundTripMs
  }

  listen(handler: LinkHandler): void {
    this.#handler = handler
    this.#messages.stream.on('drain', () => handler.onDrain?.())
    this.#messages.listen(
      {
        onMessage: message => this.#isClosedHere || handler.onMessage(message),
        onMalformed: ({ message }) => this.close({ code: 'malformed', message }),
      },
      this.#unread,
    )
    this.connection.onClose(reason => this.#clock.immediate(() => handler.onClose(reason)))
  }

  send(message: Uint8Array): boolean {
    return this.#messages.send(body => body.raw(message), message.length)
  }

  pause(): void {
    this.#messages.stream.pause()
  }

  resume(): void {
    this.#messages.stream.resume()
  }

  close(reason: CloseReason): void {
    this.#isClosedHere = true
    this.connection.close(reason)
  }
}
