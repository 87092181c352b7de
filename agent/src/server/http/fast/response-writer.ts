import { STATUS_CODES } from 'node:http'
import type { Socket } from 'node:net'
import { writeAtOnce } from '../../../lib/os/direct-io.ts'
import { inMicrotask } from '../../../lib/os/microtask.ts'
import type { Reply } from '../../../platform/http/reply.ts'

/** Characters that no header value may have, as in Node. A stored Content-Type with a line break could forge a response. */
const INVALID = /[^\t\x20-\x7e\x80-\xff]/

const STATUS_LINES: ReadonlyMap<number, string> = new Map(
  Object.entries(STATUS_CODES).map(([code, title]) => [
    Number(code),
    `HTTP/1.1 ${code} ${title}\r\n`,
  ]),
)

/** A reply to write. */
export interface QueuedReply {
  /** Null: neither this reply nor those behind it are written. */
  readonly reply: Reply | null
  /** The response to HEAD has no body. */
  readonly isHead: boolean
}

export interface WriteOptions {
  /** The last response says `Connection: close`. */
  readonly closes: boolean
  /** Called when the kernel has all responses, or when the connection is closed. */
  readonly done: () => void
}

/** Writes responses exactly like Node's HTTP server: the same headers in the same order. */
export class ResponseWriter {
  readonly #keepAlive: string
  /** The header lines of the latest response, since most repeat in the next one. */
  readonly #lines: { readonly name: string; readonly value: string; readonly text: string }[] = []
  /** So many of them as one text; -1: a line has changed. */
  #joinedCount = -1
  #joined = ''
  #second = 0
  /** the last header lines with the date of `#second`: for connections that stay open, and for those that close */
  #endKeepAlive = ''
  #endClose = ''

  /** @param keepAliveMs after how long idle connections are closed */
  constructor(keepAliveMs: number) {
    const seconds = Math.floor(keepAliveMs / 1000)
    const hint = keepAliveMs > 0 ? `Keep-Alive: timeout=${seconds}\r\n` : ''
    this.#keepAlive = `Connection: keep-alive\r\n${hint}\r\n`
  }

  /**
   * Writes all replies with one system call.
   * @returns how many were written; fewer if the next one has an invalid header value
   */
  write(socket: Socket, replies: readonly QueuedReply[], { closes, done }: WriteOptions): number {
    const parts: (string | Uint8Array)[] = []
    let text = ''
    let count = 0
    for (const { reply, isHead } of replies) {
      const head = reply && this.#head(reply, closes && count === replies.length - 1)
      if (reply === null || head === null) break
      const { body, headers } = reply
      count++
      text += head
      if (isHead || body.length === 0) continue
      // As many bytes as characters: the text is ASCII, so latin1 writes the same bytes as UTF-8, and faster.
      if (typeof body === 'string' && headers['Content-Length'] === String(body.length)) {
        text += body
        continue
      }
      parts.push(text, typeof body === 'string' ? Buffer.from(body) : body)
      text = ''
    }
    if (text !== '') parts.push(text)
    writeParts(socket, parts, done)
    return count
  }

  /** Null: a header value is invalid. */
  #head({ status, headers }: Reply, closes: boolean): string | null {
    const lines = this.#lines
    let count = 0
    for (const name in headers) {
      const value = headers[name] as string
      let line = lines[count]
      if (line === undefined || line.name !== name || line.value !== value) {
        if (INVALID.test(value)) return null
        line = { name, value, text: `${name}: ${value}\r\n` }
        lines[count] = line
        this.#joinedCount = -1
      }
      count++
    }
    if (count !== this.#joinedCount) {
      this.#joined = lines
        .slice(0, count)
        .map(({ text }) => text)
        .join('')
      this.#joinedCount = count
    }
    return (
      (STATUS_LINES.get(status) ?? `HTTP/1.1 ${status} unknown\r\n`) +
      this.#joined +
      this.#end(closes)
    )
  }

  /** The last headers and the empty line. */
  #end(closes: boolean): string {
    const now = Date.now()
    const second = Math.floor(now / 1000)
    if (second !== this.#second) {
      this.#second = second
      const date = `Date: ${new Date(now).toUTCString()}\r\n`
      this.#endKeepAlive = `${date}${this.#keepAlive}`
      this.#endClose = `${date}Connection: close\r\n\r\n`
    }
    return closes ? this.#endClose : this.#endKeepAlive
  }
}

function writeParts(
  socket: Socket,
  parts: readonly (string | Uint8Array)[],
  done: () => void,
): void {
  const last = parts.at(-1)
  if (last === undefined) return
  if (parts.length === 1) {
    const written = writeAtOnce(socket, last)
    if (written === last.length) inMicrotask(done)
    else socket.write(last.slice(written), 'latin1', done)
    return
  }
  socket.cork()
  for (const part of parts.slice(0, -1)) socket.write(part, 'latin1')
  socket.write(last, 'latin1', done)
  socket.uncork()
}
