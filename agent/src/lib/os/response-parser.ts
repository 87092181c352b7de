/** Reads one response of HTTP/1.1 for socket-client.ts. */

export interface TextResponse {
  readonly status: number
  readonly body: string
  /** The server takes no further request on this connection. */
  readonly isLast: boolean
}

const LINE_BYTES_MAX = 64 * 1024
const NOTHING: Buffer = Buffer.alloc(0)

export class ResponseParser {
  readonly #bytesMax: number
  readonly #body: Buffer[] = []
  #expected: 'head' | 'body' | 'chunk size' | 'chunk' | 'trailer' | 'nothing' = 'head'
  /** the beginning of the head, or of a line between chunks */
  #rest = NOTHING
  /** of the body or the chunk; infinite if the body ends with the connection */
  #bytesLeft = 0
  #bodyBytes = 0
  #status = 0
  #isLast = false

  constructor(bytesMax: number) {
    this.#bytesMax = bytesMax
  }

  /** Keeps no reference to `bytes`. @returns null while more is needed @throws Error if the response is malformed or too large */
  add(bytes: Buffer): TextResponse | null {
    let rest: Buffer = Buffer.concat([this.#rest, bytes])
    while (this.#expected !== 'nothing') {
      const isData = this.#expected === 'body' || this.#expected === 'chunk'
      const used = isData ? this.#readData(rest) : this.#readText(rest)
      if (used === 0) {
        this.#rest = rest
        return null
      }
      rest = rest.subarray(used)
    }
    return this.#response(this.#isLast || rest.length > 0)
  }

  /** The connection has ended. @returns null if the response is incomplete */
  end(): TextResponse | null {
    return this.#bytesLeft === Infinity ? this.#response(true) : null
  }

  #response(isLast: boolean): TextResponse {
    return { status: this.#status, body: Buffer.concat(this.#body).toString(), isLast }
  }

  /** @returns the number of bytes that it has used */
  #readData(bytes: Buffer): number {
    const data = bytes.subarray(0, Math.min(bytes.length, this.#bytesLeft))
    this.#bodyBytes += data.length
    if (this.#bodyBytes > this.#bytesMax)
      throw new Error(`the response is larger than ${this.#bytesMax} bytes`)
    this.#body.push(data)
    this.#bytesLeft -= data.length
    if (this.#bytesLeft === 0)
      this.#expected = this.#expected === 'chunk' ? 'chunk size' : 'nothing'
    return data.length
  }

  /** @returns the number of bytes that it has used */
  #readText(bytes: Buffer): number {
    const ending = this.#expected === 'head' ? '\r\n\r\n' : '\r\n'
    const length = bytes.indexOf(ending)
    if (length < 0) {
      if (bytes.length > LINE_BYTES_MAX) throw new Error('the headers of the response are too long')
      return 0
    }
    const text = bytes.toString('latin1', 0, length)
    if (this.#expected === 'head') this.#readHead(text)
    else if (this.#expected === 'trailer') this.#expected = text === '' ? 'nothing' : 'trailer'
    // An empty line ends the previous chunk.
    else if (text !== '') this.#readChunkSize(text)
    return length + ending.length
  }

  #readHead(head: string): void {
    const status = /^HTTP\/1\.1 ([2-5]\d\d)\b/.exec(head)?.[1]
    if (status === undefined)
      throw new Error(
        'the response is not HTTP/1.1, so another program may be listening on the socket',
      )
    this.#status = Number(status)
    this.#isLast = /^connection: *close/im.test(head)
    if (/^transfer-encoding: *chunked/im.test(head)) {
      this.#expected = 'chunk size'
      return
    }
    const length = /^content-length: *(\d{1,15}) *$/im.exec(head)?.[1]
    this.#bytesLeft = status === '204' || status === '304' ? 0 : Number(length ?? Infinity)
    this.#expected = this.#bytesLeft === 0 ? 'nothing' : 'body'
  }

  #readChunkSize(line: string): void {
    if (!/^[\da-f]{1,12}(?:;|$)/i.test(line)) throw new Error('the response has a malformed chunk')
    this.#bytesLeft = Number.parseInt(line, 16)
    this.#expected = this.#bytesLeft === 0 ? 'trailer' : 'chunk'
  }
}
