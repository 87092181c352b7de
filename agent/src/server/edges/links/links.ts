/**
 * The connections of the tree, for one host. An edge opens one *link* to its parent, and all else travels inside that.
 *
 *     edge ══ link ══► feeder ══ link ══► voter ── Raft port ──► the other voters
 *       feed:       the messages of `edges/feed/`, and its snapshots            neighbours.ts
 *       requests:   questions down, merged responses up; notices both ways       questions.ts, shape.ts
 *       tunnels:    edge ◄────────── TLS from end to end ──────────► voter     tunnels.ts
 *                   with HTTP, forwarded writes and the read barrier inside
 *
 * A link, a tunnel and a connection between members are each a `Connection`. Links and tunnels begin with TLS
 * (`handshakes.ts`), in which each end proves a key that the log has recorded (`admissions.ts`). `neighbours.ts` has the port
 * for children, and `limits.ts` what one of them may use. Nothing runs, and no port is open, before the first edge needs it.
 *
 * A write on an edge: nginx ─► forwarder ─► `openStream(leader)` ─► a stream in the tunnel to the leader ─► its HTTP server,
 * which knows the stream as an edge's (`platform/http/agent-rights.ts`).
 *
 * What must never happen: a host in between reads or changes what is in a tunnel; a removed edge keeps a link or a tunnel; edges
 * that connect at once keep a voter from Raft.
 */
import type { Socket } from 'node:net'
import type { Duplex } from 'node:stream'
import type { Clock } from '../../../lib/os/clock.ts'
import { type HostPort, misdirect } from '../../../lib/os/sockets.ts'
import { throttled } from '../../../lib/pure/allowance.ts'
import { parsedOrNull } from '../../../lib/pure/parsed-or-null.ts'
import { type SendToAgent, sendOnConnection } from '../../../platform/agent-client.ts'
import type { AskTree, NoticeListener, Tree, TreeTopic } from '../../../platform/gather/tree.ts'
import { asLogIndex, asNodeId, type LogIndex, type NodeId } from '../../../raft/types.ts'
import type { ReadOutcome } from '../../../store/api/node-api.ts'
import { asSocket, HTTP_STREAM, type PeerStream } from '../../../store/peers/stream.ts'
import { Admissions, type Context } from './admissions.ts'
import { Connection, type ConnectionListener } from './connection.ts'
import { Handshakes } from './handshakes.ts'
import { MEMBER } from './limits.ts'
import type { FeedLinks, Link, LinksOptions, TreeHost } from './link-api.ts'
import { type DialMember, memberPool } from './members.ts'
import { type Child, Neighbours } from './neighbours.ts'
import { ASK_BRANCH, ASK_FLEET, Questions } from './questions.ts'
import { type Request, within } from './requests.ts'
import { ASK_BRANCH_SHAPE, ASK_FLEET_SHAPE, Shape } from './shape.ts'
import { NEAREST_VOTER, Tunnels } from './tunnels.ts'

/** Besides `HTTP_STREAM`, the label of a stream in a tunnel. On the wire. */
const FORWARDED_STREAM = 'forwarded'
/** Each tier keeps this much of a request's time for itself, beside the round trip. */
const TIER_MS = 50

export interface HostOptions extends LinksOptions {
  readonly isEdge: boolean
  /** For a member. Without it, voters connect to each other's feed port. */
  readonly dialMember?: DialMember | undefined
  /** For a voter: the read barrier of its node. */
  readonly readBarrier?: (timeoutMs: number) => Promise<ReadOutcome>
}

/** The HTTP server, as `server/http/server.ts` explains it. */
interface TunnelHttp {
  acceptPeer(socket: Socket, peer: NodeId): void
  acceptEdge(stream: Duplex, edge: string): void
}

export class Links implements FeedLinks {
  readonly tree: Tree
  readonly #options: HostOptions
  readonly #context: Context
  readonly #connections = new Set<Connection>()
  readonly #neighbours: Neighbours
  readonly #questions: Questions
  readonly #shape: Shape
  readonly #tunnels: Tunnels
  readonly #readIndex: ReadIndex
  readonly #channels = new Map<string, NoticeListener>()
  #http: TunnelHttp | null = null
  #isClosed = false

  constructor(given: HostOptions) {
    const options = { ...given, logger: throttled(given.logger, given.clock) }
    this.#options = options
    const context: Context = {
      ...options,
      handshakes: new Handshakes(options),
      admissions: new Admissions(options),
      connect: (socket, own) => this.#track(new Connection(socket, { ...options, ...own })),
    }
    this.#context = context
    const neighbours = new Neighbours(context, {
      onStream: (connection, way, stream, label) =>
        this.#tunnels.route({ connection, stream }, way, label),
      onRequestFromParent: (request, from) => this.#answerForBranch(request, from),
      onNotice: (channel, notice, from) => this.#onNotice(channel, notice, from),
      onVoter: (socket, name) => this.acceptMember(socket, name),
      onNewParent: () => this.#tunnels.pool.retireAll(),
    })
    const members = memberPool(context, options.dialMember)
    const askVoter = (request: Request) => this.#askVoter(request)
    const ways = { members, askVoter, children: () => neighbours.children.values() }
    this.#neighbours = neighbours
    this.#questions = new Questions(context, ways)
    this.#shape = new Shape(context, ways)
    this.#readIndex = new ReadIndex(options.clock, askVoter)
    const serve = (tunnel: Connection) => this.#serveTunnel(tunnel)
    this.#tunnels = new Tunnels(context, { neighbours, members, shape: this.#shape, serve })
    this.tree = this.#treeForFeatures()
  }

  dial(parent: TreeHost): Promise<Link> {
    return this.#neighbours.dial(parent)
  }

  useAsParent(link: Link): void {
    this.#neighbours.useAsParent(link)
  }

  onChild(listener: (link: Link) => void): void {
    this.#neighbours.onChild = listener
  }

  /** Opens the port for children. @returns its number @throws if the address cannot be used, or the key cannot be read */
  listen(where: HostPort): Promise<number> {
    return this.#neighbours.listen(where)
  }

  /** Open links stay. */
  stopListening(): void {
    this.#neighbours.stopListening()
  }

  /** Serves HTTP in tunnels from now on. Until then a forwarded request gets 421. */
  attachHttp(http: TunnelHttp): void {
    this.#http = http
  }

  /** For a member: another member has connected to the Raft port, with the protocol `tree`. */
  acceptMember(socket: Duplex, peer: string): Connection {
    const connection = this.#context.connect(socket, { peer, side: 'accepted', limits: MEMBER })
    connection.listener = {
      onStream: (stream, label) => this.#tunnels.route({ connection, stream }, 'across', label),
      onRequest: request => this.#answerForBranch(request, connection),
    }
    return connection
  }

  /** From an edge to the voter `to.id`, or to the nearest without an id; from a voter to the edge `to.id`. */
  readonly send: SendToAgent = async ({ id = NEAREST_VOTER }, request, body) => {
    const opened = this.#tunnels.pool.openStream(id, [HTTP_STREAM])
    return sendOnConnection(
      opened.then(({ stream }) => stream),
      request,
      body,
    )
  }

  /** For a member: adds the edges to those that `toMembers` reaches. */
  alsoToEdges(toMembers: SendToAgent): SendToAgent {
    return (to, request, body) => {
      const { id, address, raftBind } = to
      const isEdge = id !== undefined && raftBind === undefined && [id, ''].includes(address)
      return (isEdge ? this.send : toMembers)(to, request, body)
    }
  }

  /**
   * For the forwarder of an edge.
   * @param onStream called once; null if the voter cannot be reached, in which case nothing was sent
   */
  openStream(voter: string, onStream: (stream: PeerStream | null) => void): void {
    this.#tunnels.pool.openStream(voter, [FORWARDED_STREAM]).then(
      ({ stream }) => onStream(stream),
      () => onStream(null),
    )
  }

  /** For an edge: once it has applied this index, it shows every write that was acknowledged before the call. Null: no leader. */
  readIndex(timeoutMs: number): Promise<LogIndex | null> {
    return this.#readIndex.get(timeoutMs)
  }

  /** Tells all neighbours that this host stops. Resolves when the requests in tunnels are answered, or after about a second. */
  async close(): Promise<void> {
    this.#isClosed = true
    this.stopListening()
    this.#context.handshakes.abort()
    const open = [...this.#connections]
    for (const connection of open) this.#stop(connection)
    await Promise.all(open.map(({ gone }) => gone))
  }

  #stop(connection: Connection): void {
    connection.close({ code: 'stopping', message: `${this.#options.name} is stopping` })
    connection.hurry()
  }

  #track(connection: Connection): Connection {
    this.#connections.add(connection)
    void connection.gone.then(() => this.#connections.delete(connection))
    if (this.#isClosed) this.#stop(connection)
    return connection
  }

  #askVoter(request: Request): Promise<unknown> {
    const { clock } = this.#options
    const deadline = clock.now() + request.withinMs
    const ask = async (): Promise<unknown> => {
      const tunnel = await this.#tunnels.pool.get(NEAREST_VOTER)
      return tunnel.request({ ...request, withinMs: deadline - clock.now() })
    }
    return within(clock, request.withinMs, ask())
  }

  #answerForBranch(request: Request, from: Connection): Promise<unknown> | null {
    const ms = timeLeft(request, from)
    if (request.kind === ASK_BRANCH) return this.#questions.answerForBranch(request.body, ms)
    return request.kind === ASK_BRANCH_SHAPE ? this.#shape.ofBranch(ms) : null
  }

  async #answerEdge(request: Request, from: Connection): Promise<unknown> {
    const ms = timeLeft(request, from)
    if (request.kind === ASK_FLEET) return this.#questions.answerForFleet(request.body, ms)
    if (request.kind === ASK_FLEET_SHAPE) return this.#shape.ofFleet(ms)
    const read = request.kind === ASK_READ_INDEX ? await this.#options.readBarrier?.(ms) : null
    return read?.kind === 'ready' ? read.index : null
  }

  #serveTunnel(tunnel: Connection): ConnectionListener {
    const { isEdge } = this.#options
    const { peer } = tunnel
    return {
      onRequest: request => (isEdge ? null : this.#answerEdge(request, tunnel)),
      onStream: (stream, [kind]) => {
        const http = this.#http
        if (kind === FORWARDED_STREAM && !isEdge) {
          if (http === null) misdirect(stream)
          else http.acceptEdge(stream, peer)
        } else if (kind !== HTTP_STREAM || http === null) return false
        else if (isEdge) http.acceptPeer(asSocket(stream, peer), asNodeId(peer))
        else http.acceptEdge(asSocket(stream, peer), peer)
        return true
      },
    }
  }

  #onNotice(channel: string, notice: Uint8Array, child: Child | null): void {
    const listener = this.#channels.get(channel)
    try {
      if (child === null) listener?.fromParent?.(notice)
      else listener?.fromChild?.(notice, { name: child.name, feeds: child.feeds })
    } catch (error) {
      // Nothing that a neighbour sends may end this process.
      this.#options.logger.warn(
        { err: error, channel },
        `ignored a message from ${child?.name ?? 'the parent'} that could not be processed; if this repeats, check that both nodes run the same release`,
      )
    }
  }

  #treeForFeatures(): Tree {
    const { isEdge, directory } = this.#options
    const neighbours = this.#neighbours
    return {
      isEdge,
      send: this.send,
      hasEdges: () => isEdge || (parsedOrNull(() => directory.edgeNames())?.length ?? 0) > 0,
      edgeNames: () => directory.edgeNames(),
      inRoster: name => directory.edge(name) !== null,
      parent: () => neighbours.parent?.peer ?? null,
      children: () => [...neighbours.children.keys()],
      positions: timeoutMs => this.#shape.positions(timeoutMs),
      onApplicant: listener => {
        if (!isEdge) neighbours.onApplicant = listener
      },
      topic: <Question, Answer>(topic: TreeTopic<Question, Answer>) => {
        this.#questions.add(topic)
        const gather: AskTree<Question, unknown> = (question, timeoutMs) =>
          this.#questions.gather(topic.name, question, timeoutMs)
        return gather as AskTree<Question, Answer>
      },
      notices: (channel, listener) => {
        this.#channels.set(channel, listener)
        return {
          toParent: notice => neighbours.parent?.notify(channel, notice),
          toChild: (name, notice) =>
            neighbours.children.get(name)?.connection.notify(channel, notice),
          toChildren: notice => {
            for (const { connection } of neighbours.children.values())
              connection.notify(channel, notice)
          },
        }
      },
    }
  }
}

/** How long this host may take, so that its reply arrives in time. */
function timeLeft({ withinMs }: Request, { roundTripMs }: Connection): number {
  return Math.max(withinMs - roundTripMs - TIER_MS, 0)
}

// The read barrier of an edge: a voter runs its own, and names the index that the edge must apply before it reads.

/** Kind of request. On the wire. */
const ASK_READ_INDEX = 'read-index'

const UNDER_WAY_MAX = 16
const ASK_MS = 3_000
const RETRY_MS = 100

type Waiter = (index: unknown) => void

/** Reads share a request, but only one that is sent after they have begun. */
export class ReadIndex {
  readonly #clock: Clock
  readonly #askVoter: (request: Request) => Promise<unknown>
  readonly #waiting: Waiter[] = []
  #underWay = 0

  constructor(clock: Clock, askVoter: (request: Request) => Promise<unknown>) {
    this.#clock = clock
    this.#askVoter = askVoter
  }

  /** Null if no voter has confirmed an index in time. */
  async get(timeoutMs: number): Promise<LogIndex | null> {
    const clock = this.#clock
    const deadline = clock.now() + timeoutMs
    for (;;) {
      const asked = new Promise(resolve => {
        if (this.#waiting.push(resolve) === 1) clock.immediate(() => this.#send())
      })
      const index = await within(clock, deadline - clock.now(), asked)
      if (typeof index === 'number') return asLogIndex(index)
      if (clock.now() + RETRY_MS >= deadline) return null
      await new Promise<void>(resume => clock.after(RETRY_MS, resume))
    }
  }

  #send(): void {
    if (this.#waiting.length === 0 || this.#underWay >= UNDER_WAY_MAX) return
    const waiters = this.#waiting.splice(0)
    this.#underWay++
    void this.#askVoter({ kind: ASK_READ_INDEX, body: null, withinMs: ASK_MS }).then(index => {
      this.#underWay--
      for (const waiter of waiters) waiter(index)
      this.#send()
    })
  }
}
