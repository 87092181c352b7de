import { assert } from '../../../lib/pure/assert.ts'
import type { Pipelining } from '../../../platform/http/exchange.ts'
import type { Reply } from '../../../platform/http/reply.ts'
import type { FastRequest } from './fast-request.ts'
import { isRepeatable } from './pipelining.ts'

/** Unsent requests per connection. More would only wait for each other. */
const REQUESTS_MAX = 64
/** Size of the unsent requests of a connection together. A single larger request is allowed. */
const REQUEST_BYTES_MAX = 64 * 1024
/**
 * Pipelined requests of all connections together, without the first one of each: half of the writes that a leader has
 * in its log. Above it each connection runs one request at a time, like clients that do not pipeline.
 */
const PIPELINED_MAX = 256
/** Size of the replies that a connection keeps while its client does not read. A single larger reply is allowed. */
const REPLY_BYTES_MAX = 256 * 1024

/** Shared by all connections of one listener. */
export interface PipelinedCount {
  /**
   * Running requests without the first one of each connection. A request counts from its start until its reply is written
   * or deferred, so a client that does not read takes no places from others.
   */
  count: number
}

/**
 * The requests of one connection from their start until the kernel has their replies, in the order in which they came.
 *
 *     add ─► running ─► setReply ─► takeReplies ─► sending ─► takeSent
 *                ▲                      │ the client does not read
 *                └──── takeDeferred ◄───┘ deferReplies
 *
 * If a client sends reads without reading the replies, the replies are dropped. When the earlier ones have been sent, the
 * deferred reads run again, one at a time.
 */
export class RequestQueue {
  readonly #pipelined: PipelinedCount
  #requests: FastRequest[] = []
  /** replies that were written but that the kernel has not taken, by call of `write` */
  readonly #sending: (readonly FastRequest[])[] = []
  /** size of the requests in `#requests` */
  #requestBytes = 0
  /** size of the replies in `#requests` */
  #replyBytes = 0
  /** how many of `#requests` are deferred */
  #deferred = 0
  /** how many of `#requests` are not deferred */
  #active = 0
  /** how many of `#active` have no reply yet; all of them are of the class `#pipelining` */
  #unanswered = 0
  #pipelining: Pipelining = 'alone'

  constructor(pipelined: PipelinedCount) {
    this.#pipelined = pipelined
  }

  /** Requests whose replies were not written. */
  get length(): number {
    return this.#requests.length
  }

  /** Whether the kernel still has to take replies that were written. */
  get isSending(): boolean {
    return this.#sending.length > 0
  }

  get hasDeferred(): boolean {
    return this.#deferred > 0
  }

  /**
   * Whether the next request may start now. It must not if earlier replies could still be deferred: those reads would run
   * again later, and would then see a write that came after them.
   */
  mayStart(pipelining: Pipelining, bytes: number): boolean {
    if (this.#requests.length === 0) return true
    return (
      this.#replyBytes <= REPLY_BYTES_MAX &&
      (this.#unanswered === 0 || (pipelining === this.#pipelining && pipelining !== 'alone')) &&
      this.#requests.length < REQUESTS_MAX &&
      this.#requestBytes + bytes <= REQUEST_BYTES_MAX &&
      this.#pipelined.count < PIPELINED_MAX
    )
  }

  add(request: FastRequest): void {
    this.#requests.push(request)
    this.#requestBytes += request.bytes
    this.#unanswered++
    this.#pipelining = request.pipelining
    this.#setActive(this.#active + 1)
  }

  /** Stores the reply to a request. The body is dropped for HEAD, since `#replyBytes` does not count it. */
  setReply(request: FastRequest, reply: Reply): void {
    request.reply = request.isHead ? withoutBody(reply) : reply
    this.#replyBytes += replyBytes(request)
    this.#unanswered--
  }

  /**
   * Takes the requests whose replies can be written now: those from the first one on that have a reply, as far as the client
   * reads.
   * @param unsentBytes of earlier replies that the kernel has not taken
   */
  takeReplies(unsentBytes: number): readonly FastRequest[] {
    const requests = this.#requests
    let bytes = unsentBytes
    let count = 0
    for (const request of requests) {
      if (request.reply === null) break
      const more = replyBytes(request)
      // Other replies cannot be produced again, so they are always taken. `mayStart` keeps their number small.
      if (bytes > 0 && bytes + more > REPLY_BYTES_MAX && isRepeatable(request.pipelining)) break
      bytes += more
      count++
    }
    if (count === 0) return []
    this.#requests = count === requests.length ? [] : requests.splice(count)
    this.#requestBytes = this.#requests.reduce((sum, each) => sum + each.bytes, 0)
    this.#replyBytes -= bytes - unsentBytes
    this.#sending.push(requests)
    this.#setActive(this.#active - count)
    return requests
  }

  /**
   * To be called after `takeReplies`. Drops the remaining replies if they wait for a client that does not read.
   * @param onDrop called for the request of each dropped reply
   */
  deferReplies(onDrop: (request: FastRequest) => void): void {
    const [first] = this.#requests
    if (first === undefined || (first.reply === null && !first.isDeferred)) return
    for (const request of this.#requests) {
      if (request.reply === null) continue
      assert(isRepeatable(request.pipelining), 'only reads are deferred')
      this.#replyBytes -= replyBytes(request)
      request.reply = null
      request.isDeferred = true
      onDrop(request)
      this.#deferred++
    }
    this.#setActive(this.#requests.length - this.#deferred)
  }

  /**
   * Takes the first request if it is deferred and may run again: all earlier replies have been sent. Null while a later
   * request is running, since its reply would come after this one but show an older state.
   */
  takeDeferred(): FastRequest | null {
    const [first] = this.#requests
    if (first === undefined || !first.isDeferred || this.isSending || this.#active > 0) return null
    first.isDeferred = false
    this.#deferred--
    this.#unanswered++
    this.#setActive(this.#active + 1)
    return first
  }

  /** The requests of the oldest call of `write`, whose replies the kernel has now. */
  takeSent(): readonly FastRequest[] {
    return this.#sending.shift() ?? []
  }

  /** Removes and returns all requests: the connection is closed. */
  takeAll(): readonly FastRequest[] {
    const all = [...this.#sending.splice(0).flat(), ...this.#requests]
    this.#requests = []
    this.#requestBytes = 0
    this.#replyBytes = 0
    this.#deferred = 0
    this.#setActive(0)
    return all
  }

  #setActive(count: number): void {
    this.#pipelined.count += Math.max(0, count - 1) - Math.max(0, this.#active - 1)
    this.#active = count
  }
}

function withoutBody({ status, headers }: Reply): Reply {
  return { status, headers, body: '' }
}

/** Size of the body. Response heads are short. */
function replyBytes({ reply }: FastRequest): number {
  if (reply === null) return 0
  return typeof reply.body === 'string' ? Buffer.byteLength(reply.body) : reply.body.length
}
