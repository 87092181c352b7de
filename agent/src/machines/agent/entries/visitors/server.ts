/** The socket on which the sites of this host's nginx send their visitors. Like `server.socket`, only nginx's group can open it. */
import { createServer, type IncomingMessage, type Server, type ServerResponse } from 'node:http'
import type { Duplex } from 'node:stream'
import { setTimeout as pause } from 'node:timers/promises'
import { latin1 } from '../../../../lib/os/buffers.ts'
import {
  acceptBacklog,
  clearSocketPath,
  closeListener,
  listen,
  waitUntilEmpty,
} from '../../../../lib/os/sockets.ts'
import { VisitorSocket } from '../../../../lib/os/visitor-socket.ts'
import { featureLevelOf, UPGRADE_UNFINISHED } from '../../../../lib/pure/releases.ts'
import { type Api, statusOrNull } from '../../../../platform/http/exchange.ts'
import { isRefusal, type Problem, type Refusal, refuse } from '../../../../platform/http/reply.ts'
import type { Config } from '../../../../platform/settings/config.ts'
import { LONG_REPLY_BYTES, noMemoryForReply } from '../../../../server/http/reply-memory.ts'
import { MACHINE_BODY_BYTES } from '../../../../types/visitors.ts'
import { callerIdOf } from '../../../shared/caller-id.ts'
import { VISITOR_LIMITS } from '../../../shared/visitor-limits.ts'
import { type Holder, holdWhileOpen, Shares } from '../../admission/shares.ts'
import { afterBody, readUpload } from '../../admission/uploads.ts'
import type { Answer } from '../../requests/requests.ts'
import { isEventSource } from '../../requests/streams/event-source.ts'
import { dismiss } from '../../requests/streams/result-stream.ts'
import { sendBody } from '../../requests/streams/send-body.ts'
import { Bodies } from './bodies.ts'
import { Connections } from './connections.ts'
import { accessReply, BUSY, type VisitorReply, visitorReply } from './replies.ts'
import { hasEvents } from './unfinished.ts'
import { readVisit, type Visit } from './visit.ts'
import type { Visitors } from './visitors.ts'

const CLOSE_GRACE_MS = 1_000
/** How long a starting agent leaves the visitors to the relay at most. */
const START_WAIT_MS = 30_000
const POLL_MS = 100

const TOO_LARGE = tooLarge(`it may have ${MACHINE_BODY_BYTES.max} bytes`)
/** An agent of the previous release would let uploads take the room of other requests. */
const NO_UPLOADS_YET = tooLarge(
  `it may have ${MACHINE_BODY_BYTES.usual} bytes while ${UPGRADE_UNFINISHED}`,
)

export class VisitorServer {
  readonly #visitors: Visitors
  /** This is null on a host without nginx. */
  readonly #socket: VisitorSocket | null
  readonly #mode: number
  readonly #connections = new Connections()
  readonly #bodies = new Bodies()
  readonly #replies = new Shares(VISITOR_LIMITS.repliesBytes)
  /** A `Set` would keep finished requests in memory: see `ShortLived`. */
  readonly #unanswered = { size: 0 }
  #server: Server | null = null
  #hasSocket = false
  #isLeaving = false

  constructor(visitors: Visitors, { socket, socketMode }: Config['server']) {
    this.#visitors = visitors
    this.#socket = socket === null ? null : new VisitorSocket(socket)
    this.#mode = socketMode
  }

  get takesVisitors(): boolean {
    return this.#server !== null && !this.#isLeaving
  }

  /** While the relay serves the visitors, they stay there until this agent can serve them as well. */
  async open(api: Api): Promise<void> {
    // nginx closes idle connections.
    const server = createServer({ maxHeaderSize: VISITOR_LIMITS.headBytes, keepAliveTimeout: 0 })
    server.maxConnections = VISITOR_LIMITS.connections
    server.on('request', (incoming, outgoing) => void this.#serve(api, incoming, outgoing))
    this.#server = server
    const socket = this.#socket
    if (socket === null) return
    await clearSocketPath(socket.next)
    await listen(server, { path: socket.next }, this.#mode)
    const end = performance.now() + START_WAIT_MS
    const isReady = () => statusOrNull(api)?.ready && !this.#visitors.isStarting
    while (!isReady() && performance.now() < end && (await socket.isRelayed())) await pause(POLL_MS)
    if (this.#isLeaving) return
    await socket.take()
    this.#hasSocket = true
  }

  /** Serves a request that the relay of a member has brought. */
  accept(connection: Duplex): void {
    this.#server?.emit('connection', connection)
  }

  /** Leads new visitors to the relay. The open connections are served until nginx closes them. */
  async leave(): Promise<void> {
    this.#isLeaving = true
    if (!this.#hasSocket || this.#server === null) return
    this.#hasSocket = false
    await this.#socket?.handOver()
    await acceptBacklog(this.#server)
  }

  async close(): Promise<void> {
    if (this.#server === null) return
    await closeListener(this.#server)
    await waitUntilEmpty(this.#unanswered, CLOSE_GRACE_MS)
    this.#server.closeAllConnections()
  }

  async #serve(api: Api, incoming: IncomingMessage, outgoing: ServerResponse): Promise<void> {
    const { unfinished } = this.#visitors
    unfinished.addConnection(incoming.socket)
    this.#unanswered.size++
    try {
      const visit = readVisit(incoming)
      if (isRefusal(visit)) return send(outgoing, visitorReply(problemOf(visit), incoming))
      const answer = await this.#answer(api, visit, outgoing)
      // nginx must keep no connection to a stopping agent, and a stream may end during a stop.
      if (!this.takesVisitors || ('stream' in answer && answer.stream))
        outgoing.shouldKeepAlive = false
      if (hasEvents(answer)) unfinished.dropConnection(incoming.socket)
      const isUnavailable = 'code' in answer && (answer.status === 503 || answer.status === 429)
      if (visit.isAccess) send(outgoing, await accessReply(answer, incoming))
      // A browser's `EventSource` gives up for good after an error status, but reconnects after a network error. So the agent closes
      // the connection without a response, and the site's nginx then closes the browser's.
      else if (isUnavailable && isEventSource(incoming)) outgoing.destroy()
      else send(outgoing, visitorReply(answer, incoming))
    } catch (error) {
      api.log.error(
        { err: error },
        "a visitor's request failed with an internal error of the agent",
      )
      outgoing.destroy()
    } finally {
      this.#unanswered.size--
    }
  }

  async #answer(api: Api, visit: Visit, outgoing: ServerResponse): Promise<Answer> {
    const { req: incoming } = outgoing
    const holder = { machine: visit.name, caller: callerIdOf(visit.request) }
    const connection = this.#connections.take(holder, outgoing)
    if (connection === null) return BUSY
    const answer = await this.#withBody(api, incoming, holder, body => {
      const request = body === null ? visit.request : { ...visit.request, body: latin1(body) }
      const waitLimit = { waitMs: null, connection: incoming.socket }
      const isUpload = request.body.length > MACHINE_BODY_BYTES.usual
      const client = { kind: visit.kind, holder, waitLimit, isUpload, mayRead: () => true }
      return this.#visitors.serve(api, visit, { request, client, outgoing, token: null })
    })
    if (isRefusal(answer)) return problemOf(answer)
    // If the client has left, no memory is reserved for the response: the `close` event that would release it is already past.
    if ('code' in answer || incoming.socket.destroyed) return answer
    const { stream, body, hasWritten } = answer
    if (stream !== null) connection.onLoss(() => dismiss(stream))
    if (body === null || body.length < LONG_REPLY_BYTES || incoming.method === 'HEAD') return answer
    const memory = holdWhileOpen(outgoing, [this.#replies], holder, body.length)
    memory?.onLoss(() => outgoing.destroy())
    return memory ? answer : problemOf(noMemoryForReply(hasWritten))
  }

  /** nginx has read the whole body, so it always sends the length, and a slow visitor holds nothing here. */
  #withBody(
    api: Api,
    incoming: IncomingMessage,
    holder: Holder,
    serve: (body: Buffer | null) => Promise<Answer>,
  ): Promise<Answer | Refusal> {
    const { usual, max } = MACHINE_BODY_BYTES
    const length = incoming.headers['content-length']
    if (length === undefined) return serve(null)
    const serveIfRead = async (body: Buffer | Refusal) => (isRefusal(body) ? body : serve(body))
    if (Number(length) <= usual) return this.#bodies.read(incoming, holder, usual).then(serveIfRead)
    if (Number(length) > max) return afterBody(incoming, TOO_LARGE)
    if ((statusOrNull(api)?.featureLevel ?? Infinity) < featureLevelOf('2.0'))
      return afterBody(incoming, NO_UPLOADS_YET)
    const serveUpload = () => readUpload(incoming).then(serveIfRead)
    return this.#visitors.admitUpload({ incoming, holder, serve: serveUpload })
  }
}

function tooLarge(limit: string): Refusal {
  return refuse(413, 'BODY_TOO_LARGE', `the body is too large: ${limit}`)
}

function problemOf(refusal: Refusal): Problem {
  return { ...refusal, retryable: refusal.status === 503 }
}

function send(outgoing: ServerResponse, { status, headers, body }: VisitorReply): void {
  outgoing.sendDate = false
  outgoing.writeHead(status, headers)
  if (typeof body === 'string') outgoing.end(body, 'latin1')
  else {
    outgoing.flushHeaders()
    sendBody(body, outgoing)
  }
}
