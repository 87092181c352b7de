/** The socket on which the sites of this host's nginx send their visitors. Like `server.socket`, only nginx's group can open it. */
import { createServer, type IncomingMessage, type Server, type ServerResponse } from 'node:http'
import { pipeline } from 'node:stream/promises'
import type { Config } from '../../../../../../framework/config/config.ts'
import { readBody } from '../../../../../../framework/http/body.ts'
import type { Api } from '../../../../../../framework/http/exchange.ts'
import { MemoryBudget } from '../../../../../../framework/http/memory-budget.ts'
import { isRefusal, type Problem, type Refusal } from '../../../../../../framework/http/reply.ts'
import { latin1 } from '../../../../../../shared/os/buffers.ts'
import {
  clearSocketPath,
  closeListener,
  listen,
  visitorSocketPath,
  waitUntilEmpty,
} from '../../../../../../shared/os/sockets.ts'
import { LONG_REPLY_BYTES, reserveReply } from '../../../../../http/reply-memory.ts'
import { VISITOR_LIMITS } from '../../../shared/visitor-limits.ts'
import type { Answer } from '../requests.ts'
import { isEventSource } from '../streams/event-source.ts'
import { accessReply, type VisitorReply, visitorReply } from './replies.ts'
import { readVisit, type Visit } from './visit.ts'
import type { Visitors } from './visitors.ts'

const CLOSE_GRACE_MS = 1_000

export class VisitorServer {
  readonly #visitors: Visitors
  readonly #settings: Config['server']
  readonly #bodies = new MemoryBudget(VISITOR_LIMITS.bodiesBytes)
  readonly #replies = new MemoryBudget(VISITOR_LIMITS.repliesBytes)
  /** A `Set` would keep finished requests in memory: see `ShortLived`. */
  readonly #unanswered = { size: 0 }
  #server: Server | null = null

  constructor(visitors: Visitors, settings: Config['server']) {
    this.#visitors = visitors
    this.#settings = settings
  }

  /** Does nothing on a host without nginx. */
  async open(api: Api): Promise<void> {
    const { socket, socketMode } = this.#settings
    if (socket === null) return
    const path = visitorSocketPath(socket)
    await clearSocketPath(path)
    if (api.closing.aborted) return
    // nginx closes idle connections.
    const server = createServer({ maxHeaderSize: VISITOR_LIMITS.headBytes, keepAliveTimeout: 0 })
    server.maxConnections = VISITOR_LIMITS.connections
    server.on('request', (incoming, outgoing) => void this.#serve(api, incoming, outgoing))
    this.#server = server
    await listen(server, { path }, socketMode)
  }

  async close(): Promise<void> {
    if (this.#server === null) return
    await closeListener(this.#server)
    await waitUntilEmpty(this.#unanswered, CLOSE_GRACE_MS)
    this.#server.closeAllConnections()
  }

  async #serve(api: Api, incoming: IncomingMessage, outgoing: ServerResponse): Promise<void> {
    this.#unanswered.size++
    try {
      const visit = readVisit(incoming)
      if (isRefusal(visit)) return send(outgoing, visitorReply(problemOf(visit), incoming))
      const answer = await this.#answer(api, visit, outgoing)
      const isUnavailable = 'code' in answer && answer.status === 503
      if (visit.isAccess) send(outgoing, accessReply(answer, incoming))
      // It would give up after a 503. Now nginx closes its connection too, and it tries again.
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
    let { request } = visit
    // nginx has read the whole body, so it always sends the length.
    if (incoming.headers['content-length'] !== undefined) {
      const body = await readBody(incoming, {
        budget: this.#bodies,
        bytesMax: VISITOR_LIMITS.bodyBytes,
      })
      this.#bodies.release(incoming)
      if (isRefusal(body)) return problemOf(body)
      request = { ...request, body: latin1(body) }
    }
    const patience = { waitMs: null, connection: incoming.socket }
    const client = { kind: visit.kind, patience, mayRead: () => true }
    const answer = await this.#visitors.serve(api, visit, {
      request,
      client,
      outgoing,
      token: null,
    })
    if ('code' in answer || answer.body === null || answer.body.length < LONG_REPLY_BYTES)
      return answer
    outgoing.once('close', () => this.#replies.release(incoming))
    const refusal = reserveReply(
      { replyBudget: this.#replies },
      incoming,
      answer.body.length,
      answer.hasWritten,
    )
    return refusal === null ? answer : problemOf(refusal)
  }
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
    // If either end fails, the other is closed.
    pipeline(body, outgoing).catch(() => {})
  }
}
