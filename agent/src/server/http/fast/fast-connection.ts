import { Socket } from 'node:net'
import type { AcknowledgedWrites } from '../../../platform/acknowledged-writes.ts'
import { cameThroughGateway } from '../../../platform/http/access.ts'
import type { Api } from '../../../platform/http/exchange.ts'
import { CLIENT_LEFT } from '../../../platform/http/http-metrics.ts'
import { isRefusal, type Reply } from '../../../platform/http/reply.ts'
import {
  type FastRequest,
  isRefusedByHead,
  mayWaitForBody,
  NO_BODY,
  type ParsedRequest,
  parseFastRequest,
  replyTo,
  startFastRequest,
  waitsForUser,
} from './fast-request.ts'
import { type PipelinedCount, RequestQueue } from './request-queue.ts'
import type { ResponseWriter } from './response-writer.ts'
import { StrictHead } from './strict-head.ts'
import type { TurnQueue } from './turn-queue.ts'

const NOTHING = Buffer.alloc(0)

/** Received bytes that belong to no request that was started. */
class UnreadBytes {
  #chunks: Buffer[] = []
  #bytes = 0

  get bytes(): number {
    return this.#bytes
  }

  push(chunk: Buffer): void {
    this.#chunks.push(chunk)
    this.#bytes += chunk.length
  }

  /** Returns all bytes without removing them. */
  peekAll(): Buffer {
    if (this.#chunks.length > 1) this.#chunks = [Buffer.concat(this.#chunks, this.#bytes)]
    return this.#chunks[0] ?? NOTHING
  }

  /** Removes and returns the first bytes. @param bytes at most as many as there are */
  take(bytes: number): Buffer {
    const all = this.peekAll()
    this.#chunks = bytes < all.length ? [all.subarray(bytes)] : []
    this.#bytes -= bytes
    return bytes < all.length ? all.subarray(0, bytes) : all
  }

  takeAll(): Buffer {
    return this.take(this.#bytes)
  }
}

/** With more unread bytes than this, reading pauses until the running requests are answered. */
const UNREAD_BYTES_MAX = 16 * 1024

/** What the connections of one listener share. */
export interface FastPathContext {
  readonly api: Api
  readonly writer: ResponseWriter
  readonly pipelined: PipelinedCount
  readonly turn: TurnQueue
  /** null: the connections do not come from the nginx on this host */
  readonly acknowledged: AcknowledgedWrites | null
  /** Whether the server is closing, so that responses must end their connections. */
  closing(): boolean
  /**
   * Passes the connection to Node's HTTP server.
   * @param bytes received and not answered
   * @param ended the client will send no more
   */
  handOver(from: FastConnection, bytes: Buffer, ended: boolean): void
  closed(connection: FastConnection): void
}

/**
 * A connection on the fast path. Requests start in the order in which they arrive, several at once where `RequestQueue` allows
 * it, and are answered in that order. At the first request that the fast path cannot serve, the connection is handed over to
 * Node's HTTP server, once all earlier responses have been sent.
 */
export class FastConnection {
  readonly socket: Socket
  /** monotonic ms */
  readonly openedAt = performance.now()
  readonly #context: FastPathContext
  readonly #unread = new UnreadBytes()
  readonly #queue: RequestQueue
  /** The first unread request, once its head is complete. */
  #next: ParsedRequest | null = null
  /** The first unread request is for Node's HTTP server. */
  #isForNode = false
  /** The unread bytes are a request whose body is incomplete. They count towards the memory of all bodies. */
  #awaitsBody = false
  /** `#flush` will run at the end of this event-loop tick. */
  #flushScheduled = false
  /** `#advance` will run in the next event-loop tick. */
  #advanceScheduled = false
  /** `#advance` will run when all sockets of this event-loop tick are read. */
  #isHeld = false
  #idleSince = this.openedAt
  #hasAnswered = false
  /** The first request came from an nginx, and `retireIfIdleGateway` has not taken the connection. */
  #servesGateway = false
  /** At the last timeout check the rest of a request was missing. */
  #wasWaiting = false
  #hasSendTimeout = false
  /** The connection is closed, or handed over. */
  #isGone = false

  constructor(socket: Socket, context: FastPathContext) {
    this.socket = socket
    this.#context = context
    this.#queue = new RequestQueue(context.pipelined)
    socket.on('data', this.#onData)
    socket.on('end', this.#onEnd)
    socket.on('error', ignore)
    socket.on('close', this.#onClose)
  }

  /** Since when there is no part of any request here, monotonic ms; null: there is one. */
  get idleSince(): number | null {
    return this.#isAnswered && this.#unread.bytes === 0 ? this.#idleSince : null
  }

  /** Only the rest of a request is missing. */
  get #isWaiting(): boolean {
    return this.#isAnswered && this.#unread.bytes > 0 && this.socket.writable
  }

  /** For the timeout checks: whether the rest of the same request was missing at the last check too. */
  isStillWaiting(): boolean {
    const wasWaiting = this.#wasWaiting
    this.#wasWaiting = this.#isWaiting
    return wasWaiting && this.#wasWaiting
  }

  get hasAnswered(): boolean {
    return this.#hasAnswered
  }

  /** All requests that were started have been answered, and the kernel has their responses. */
  get #isAnswered(): boolean {
    return this.#queue.length === 0 && !this.#queue.isSending
  }

  /** Serves no further request if this is an idle keepalive connection of nginx. @returns whether it is */
  retireIfIdleGateway(): boolean {
    const { socket } = this
    if (!this.#servesGateway || this.idleSince === null) return false
    if (!(socket instanceof Socket) || !socket.writable) return false
    this.#servesGateway = false
    socket.off('data', this.#onData)
    return true
  }

  /** Passes the connection to Node's HTTP server. Only while no request is running. */
  handOver(ended = false): void {
    const { socket } = this
    socket.off('data', this.#onData)
    socket.off('end', this.#onEnd)
    socket.off('error', ignore)
    socket.off('close', this.#onClose)
    this.#isGone = true
    this.#context.api.bodyBudget.release(this)
    // While the socket was paused, its stream may have buffered bytes. Node's parser reads from the handle, past the
    // stream, so they must come first.
    const buffered: Buffer | null = socket.readableLength > 0 ? socket.read() : null
    if (buffered !== null) this.#unread.push(buffered)
    if (socket.isPaused()) socket.resume()
    this.#context.handOver(this, this.#unread.takeAll(), ended)
  }

  readonly #onData = (chunk: Buffer): void => {
    const fits = !this.#awaitsBody || this.#context.api.bodyBudget.reserve(this, chunk.length)
    this.#unread.push(chunk)
    if (!fits) this.handOver()
    // No limit for unread bytes applies during the wait.
    else if (this.#isHeld) this.socket.pause()
    else if (!this.#awaitsBody && this.#context.turn.defers(this.#onReleased)) this.#isHeld = true
    else this.#advance()
  }

  readonly #onReleased = (): void => {
    this.#isHeld = false
    if (!this.#isGone) this.#advance()
  }

  /** Starts all requests that may run now. */
  #advance(): void {
    const { socket } = this
    // Not after the last response: the client will send the remaining requests again on another connection, and they must
    // not take effect twice.
    if (!socket.writable) return
    const deferred = this.#queue.takeDeferred()
    if (deferred !== null) this.#run(deferred)
    while (this.#unread.bytes > 0 && this.#mayStartNext()) {
      if (this.#next === null && !this.#parseNext()) break
      if (!this.#startNext()) break
    }
    if (this.#isForNode && this.#isAnswered) {
      this.handOver()
      return
    }
    if (this.#unread.bytes > UNREAD_BYTES_MAX && !this.#isAnswered) socket.pause()
    else if (socket.isPaused()) socket.resume()
  }

  /** Goes on in the next event-loop tick, so that other connections have their turn first. */
  #advanceSoon(): void {
    if (this.#advanceScheduled || (this.#unread.bytes === 0 && !this.#queue.hasDeferred)) return
    this.#advanceScheduled = true
    setImmediate(this.#onNextTick)
  }

  readonly #onNextTick = (): void => {
    this.#advanceScheduled = false
    if (!this.#isGone) this.#advance()
  }

  /**
   * Starts nothing while a client does not read its responses: they would pile up in memory. When the server is closing,
   * requests run one at a time, since each response may be the last one.
   */
  #mayStartNext(): boolean {
    if (this.#isForNode || this.#queue.hasDeferred) return false
    return this.#isAnswered || (!this.#queue.isSending && !this.#context.closing())
  }

  /** Parses the next head. False: it is incomplete, or for Node's HTTP server. */
  #parseNext(): boolean {
    const strictHead = new StrictHead()
    const result = strictHead.read(this.#unread.peekAll())
    if (result === 'complete') {
      const { api } = this.#context
      const next = parseFastRequest(api, strictHead)
      this.#next = next !== null && waitsForUser(api, this.socket, next) ? null : next
    }
    this.#isForNode = result === 'unsupported' || (result === 'complete' && this.#next === null)
    return this.#next !== null
  }

  /** False: the request has to wait for its body, or for earlier requests. */
  #startNext(): boolean {
    const next = this.#next as ParsedRequest
    const { bytes, contentLength } = next.strictHead
    const { api } = this.#context
    if (bytes + contentLength > this.#unread.bytes) {
      if (!this.#awaitsBody) this.#awaitBody(next)
      return false
    }
    if (!this.#queue.mayStart(next.pipelining, bytes + contentLength)) return false
    this.#next = null
    if (this.#awaitsBody) api.bodyBudget.release(this)
    this.#awaitsBody = false
    const received = this.#unread.take(bytes + contentLength)
    const body = contentLength === 0 ? NO_BODY : received.subarray(bytes)
    const started = startFastRequest(api, this.socket, next, body)
    started.request.received = received
    api.tracer?.readHead(started.request, received.subarray(0, bytes))
    this.#start(started)
    return true
  }

  /** Decides whether the rest of the body is read here. While earlier requests run, `UNREAD_BYTES_MAX` limits its memory. */
  #awaitBody(next: ParsedRequest): void {
    const { api } = this.#context
    this.#isForNode = !mayWaitForBody(next)
    if (this.#isForNode || !this.#isAnswered) return
    this.#awaitsBody =
      !isRefusedByHead(api, this.socket, next) && api.bodyBudget.reserve(this, this.#unread.bytes)
    this.#isForNode = !this.#awaitsBody
  }

  #start(request: FastRequest): void {
    this.#queue.add(request)
    if (!this.#hasAnswered) this.#servesGateway = cameThroughGateway(request.request)
    this.#wasWaiting = false
    this.#context.api.metrics.inFlight++
    this.#run(request)
  }

  #run(request: FastRequest): void {
    const reply = replyTo(this.#context.api, request)
    if (reply instanceof Promise) void reply.then(reply => this.#onReply(request, reply))
    else this.#onReply(request, reply)
  }

  #onReply(request: FastRequest, reply: Reply): void {
    if (this.#isGone) return
    if (request.pipelining === 'write') this.#context.acknowledged?.mark(reply)
    this.#queue.setReply(request, reply)
    this.#advanceSoon()
    if (this.#flushScheduled) return
    if (this.#queue.length === 1 && this.#unread.bytes === 0) {
      this.#flush()
      return
    }
    // Other replies of this event-loop tick are then written with the same system call.
    this.#flushScheduled = true
    process.nextTick(this.#onTickEnd)
  }

  readonly #onTickEnd = (): void => {
    this.#flushScheduled = false
    if (!this.#isGone) this.#flush()
  }

  /** Writes the replies that are next, as far as the client reads, and defers the others. */
  #flush(): void {
    const { socket } = this
    // If the client has disconnected, the replies are dropped.
    while (socket.writable) {
      const requests = this.#queue.takeReplies(socket.writableLength)
      if (requests.length > 0) this.#write(requests)
      else {
        this.#queue.deferReplies(this.#releaseReply)
        return
      }
    }
  }

  readonly #releaseReply = ({ request }: FastRequest): void =>
    this.#context.api.replyBudget.release(request)

  #write(requests: readonly FastRequest[]): void {
    const { socket } = this
    const { writer, api } = this.#context
    const closes = this.#queue.length === 0 && this.#context.closing()
    const count = writer.write(socket, requests, { closes, done: this.#onSent })
    for (const each of requests.slice(0, count)) {
      each.code = each.reply?.status ?? CLIENT_LEFT
      // The socket has its own copy of the text.
      each.reply = null
    }
    if (socket.writableLength > 0) this.#limitSendTime()
    if (count < requests.length) {
      api.log.error({}, 'a response could not be written: a header value has invalid characters')
      if (count === 0) socket.destroy()
    }
    if (closes || count < requests.length) socket.destroySoon()
  }

  /** Disconnects the client if it reads nothing for `sendStallMs`. */
  #limitSendTime(): void {
    // Streams between agents have timeouts of their own.
    if (this.#hasSendTimeout || !(this.socket instanceof Socket)) return
    this.#hasSendTimeout = true
    this.socket.setTimeout(this.#context.api.limits.sendStallMs, this.#onStall)
  }

  readonly #onStall = (): void => {
    this.socket.destroy()
  }

  /** The kernel has the replies of the oldest unfinished call of `#write`. */
  readonly #onSent = (): void => {
    if (this.#isGone || this.socket.destroyed) return
    const now = performance.now()
    this.#idleSince = now
    this.#hasAnswered = true
    for (const request of this.#queue.takeSent()) this.#count(request, now)
    if (this.#hasSendTimeout && !this.#queue.isSending) {
      this.#hasSendTimeout = false
      this.socket.setTimeout(0, this.#onStall)
    }
    this.#advanceSoon()
  }

  /** The client sends no more. Like Node's HTTP server, this closes the connection even if responses are missing. */
  readonly #onEnd = (): void => {
    if (this.#isHeld) {
      // Its request gets the same chance of a response as one that has started.
      this.#onReleased()
      setImmediate(() => (this.#isGone ? this.socket.end() : this.#onEnd()))
      return
    }
    this.#flush()
    if (this.#isWaiting) this.handOver(true)
    else this.socket.end()
  }

  readonly #onClose = (): void => {
    this.#isGone = true
    this.#context.api.bodyBudget.release(this)
    const now = performance.now()
    for (const request of this.#queue.takeAll()) this.#count(request, now)
    this.#context.closed(this)
  }

  /** Counts a request that has ended, with a response or without. */
  #count({ request, route, exchange, entrance, startedAt, code }: FastRequest, now: number): void {
    const { metrics, clientRequests, bodyBudget, replyBudget } = this.#context.api
    metrics.inFlight--
    bodyBudget.release(request)
    replyBudget.release(request)
    const seconds = (now - startedAt) / 1000
    metrics.requestEnded(route, request.method, { code, seconds })
    if (!isRefusal(exchange)) clientRequests?.count(exchange, entrance, code, seconds)
  }
}

/** Socket errors are ignored, because the event 'close' follows and is handled. */
function ignore(): void {}
