/**
 * Finds where a forwarded request and its response end, without parsing more of HTTP than that. Pure.
 *
 * nginx writes the request heads, so only its form has to be understood. Whatever differs is refused: two readers that
 * see different ends of a request would take a part of one client's request for another request (request smuggling).
 */

/** Longer heads are refused. nginx never forwards one of this size. */
export const HEAD_BYTES_MAX = 64 * 1024

const NOTHING = Buffer.alloc(0)
const HEAD_END = Buffer.from('\r\n\r\n')
const TARGET_NODE = /\r\nX-Raft-To: ([^\r\n]{1,64})\r\n/
/**
 * Tells the leader that nginx has forwarded this request. It would otherwise count as one from an agent.
 */
const HOP = /\r\nX-Raft-Hop: 1\r\n/
/** A single CR or LF: some parsers see a line end there, others do not. */
const AMBIGUOUS_LINE_END = /(?<!\r)\n|\r(?!\n)/
const CONTENT_LENGTH = /\r\ncontent-length: *([0-9]{1,15})\r\n/i
const TRANSFER_ENCODING = /\r\ntransfer-encoding:/i
/** 204 and 304 have no body. */
const WITHOUT_BODY = /^HTTP\/1\.[01] (?:204|304) /

export interface RequestHead {
  /** id of the node to which the request goes, from `X-Raft-To` */
  readonly targetNode: string
  /** length of head and body */
  readonly totalBytes: number
}

/**
 * Returns null if the head is not complete yet.
 * @param received the first bytes of a request
 * @throws Error if the request is not one that nginx would send
 */
export function parseRequestHead(received: Buffer): RequestHead | null {
  const end = received.indexOf(HEAD_END)
  if (end === -1) {
    if (received.length > HEAD_BYTES_MAX) {
      throw new Error(`request head is longer than ${HEAD_BYTES_MAX} bytes`)
    }
    return null
  }
  const head = received.toString('latin1', 0, end + 2)
  const targetNode = TARGET_NODE.exec(head)?.[1]
  if (targetNode === undefined) throw new Error('request has no valid X-Raft-To header')
  if (!HOP.test(head)) throw new Error('request has no X-Raft-Hop header')
  if (AMBIGUOUS_LINE_END.test(head)) throw new Error('request head contains a single CR or LF')
  if (TRANSFER_ENCODING.test(head)) throw new Error('request has a Transfer-Encoding header')
  const bodyBytes = Number(CONTENT_LENGTH.exec(head)?.[1] ?? 0)
  return { targetNode, totalBytes: end + HEAD_END.length + bodyBytes }
}

/** Counts the bytes of one request and its response. */
export class RequestFraming {
  #requestBytesLeft: number
  /** the response's head as far as it has been received; null: it is complete */
  #responseHead: Buffer | null = NOTHING
  /** Infinity: the response has no Content-Length, so its end cannot be seen here */
  #responseBytesLeft = Number.POSITIVE_INFINITY

  /** @param totalBytes length of the request */
  constructor(totalBytes: number) {
    this.#requestBytesLeft = totalBytes
  }

  /** Bytes of the request that have not been received yet. */
  get requestBytesLeft(): number {
    return this.#requestBytesLeft
  }

  /** Returns false if the request is shorter than that. */
  addRequestBytes(bytes: number): boolean {
    this.#requestBytesLeft -= bytes
    return this.#requestBytesLeft >= 0
  }

  addResponseBytes(chunk: Buffer): void {
    if (this.#responseHead === null) {
      this.#responseBytesLeft -= chunk.length
      return
    }
    const received =
      this.#responseHead.length === 0 ? chunk : Buffer.concat([this.#responseHead, chunk])
    const end = received.indexOf(HEAD_END)
    if (end === -1 && received.length <= HEAD_BYTES_MAX) {
      this.#responseHead = received
      return
    }
    this.#responseHead = null
    if (end === -1) return
    const head = received.toString('latin1', 0, end + 2)
    const length = WITHOUT_BODY.test(head) ? '0' : CONTENT_LENGTH.exec(head)?.[1]
    if (length === undefined) return
    this.#responseBytesLeft = Number(length) - (received.length - end - HEAD_END.length)
  }

  get hasResponseBegun(): boolean {
    return this.#responseHead !== NOTHING
  }

  /** Request and response are complete: the next bytes belong to another request. */
  get isComplete(): boolean {
    return this.#requestBytesLeft === 0 && this.#responseBytesLeft <= 0
  }

  /** nginx has received the whole response, or may have: without a Content-Length only nginx knows. */
  get mayBeAnswered(): boolean {
    return (
      this.#responseBytesLeft <= 0 ||
      (this.#responseHead === null && !Number.isFinite(this.#responseBytesLeft))
    )
  }

  /** Further bytes from nginx belong to another request. */
  get mayBeComplete(): boolean {
    return this.#requestBytesLeft === 0 && this.mayBeAnswered
  }
}
