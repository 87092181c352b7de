/**
 * Sends one request of a health check on a new connection, and parses the head of the response. The
 * same code serves HTTP, FastCGI and uwsgi. It uses bare sockets, because an agent may make
 * thousands of checks a second, and Node's HTTP client costs several times as much as a socket.
 */
import { connect, type Socket } from 'node:net'
import { type ConnectionOptions, connect as connectByTls } from 'node:tls'
import { codeOf } from '../../../lib/os/files.ts'
import type { HostPort } from '../../../lib/os/sockets.ts'
import { atDeadline } from './listening.ts'

export type Endpoint = HostPort | { readonly path: string }

export interface Protocol {
  /** The result if the backend closes the connection too early. */
  readonly closedText: string
  /**
   * Returns the status line and the headers, or undefined if they are not complete yet.
   * @param received all bytes so far, as Latin-1
   * @throws CheckFailure if the bytes belong to another protocol
   */
  headOf(received: string): string | undefined
  /** Returns the cause of an error that the backend's server sends in place of the application. */
  causeOf?(received: string): string | undefined
}

export interface Exchange {
  readonly endpoint: Endpoint
  /** From `deadlineIn`. */
  readonly deadline: number
  readonly tls?: ConnectionOptions | undefined
}

export interface ResponseHead {
  readonly status: number
  /** See `Protocol.causeOf`. */
  readonly cause?: string | undefined
  readonly location?: string | undefined
  /** The values of the `Set-Cookie` headers. */
  readonly cookies?: readonly string[] | undefined
}

/** A request has failed. The message is for the operator. */
export class CheckFailure extends Error {
  /** Whether the backend has accepted the connection, so that another request may succeed. */
  wasConnected = false
}

/** The deadline has passed. */
export class NoResponse extends Error {}

/** The maximum size of a response's headers. No site accepts larger headers from its backends. */
const HEAD_BYTES_MAX = 65_536
/** All sockets read into this buffer, and each chunk is copied at once. */
const READ_BUFFER = Buffer.allocUnsafe(HEAD_BYTES_MAX)
const CLOSED = 'connection closed without a response'

/** The text that operators see for each error code. */
const ERROR_TEXTS: Readonly<Record<string, string>> = {
  EAGAIN: 'its queue of connections is full',
  ECONNREFUSED: 'connection refused',
  ECONNRESET: CLOSED,
  EHOSTUNREACH: 'no route to the host',
  ENETUNREACH: 'no route to the network',
  EPROTO: 'TLS handshake failed',
}

/** Matches the responses with a status of 1xx, such as 103 Early Hints, before the final one. */
const INTERIM_RESPONSES = /^(?:HTTP\/\S+ 1(?!01)\d\d.*?\r?\n\r?\n)+/s
/** Matches what nginx refuses: white space in a header's name, and two lengths of the body. */
const INVALID_HEADERS = /\n[^:\r\n]*[ \t]|(?:\n(?:content-length|transfer-encoding):.*){2}/is

export const HTTP: Protocol = {
  closedText: CLOSED,
  headOf(received) {
    const text = received.replace(INTERIM_RESPONSES, '')
    const head = headIn(text)
    const isHttp =
      head === undefined ? 'HTTP/'.startsWith(text.slice(0, 5)) : /^HTTP\/\S+ +\d{3}/.test(head)
    if (!isHttp) throw new CheckFailure('the response is not HTTP')
    if (head !== undefined && INVALID_HEADERS.test(head))
      throw new CheckFailure('the response has an invalid header')
    return head
  },
}

/** Returns the text before the first empty line, or undefined if there is no such line. */
export function headIn(text: string): string | undefined {
  const end = text.search(/\r?\n\r?\n/)
  return end < 0 ? undefined : text.slice(0, end)
}

export function causeOf(error: unknown): string {
  if (error instanceof CheckFailure) return error.message
  const code = codeOf(error) ?? 'request failed'
  return ERROR_TEXTS[code.startsWith('ERR_SSL_') ? 'EPROTO' : code] ?? code
}

/**
 * Opens a connection and closes it.
 * @param close gets the open connection, and has until the deadline. The result does not wait for it
 * @throws NoResponse, or the error of the socket
 */
export function tryConnection(
  { endpoint, deadline }: Exchange,
  close = (socket: Socket): void => void socket.destroy(),
): Promise<void> {
  return new Promise((resolve, reject) => {
    const socket = connect(endpoint, () => resolve(close(socket)))
    const cancel = atDeadline(deadline, () => socket.destroy(new NoResponse()))
    socket.on('error', reject).on('close', cancel)
  })
}

/**
 * Resolves as soon as the head of the response has arrived. The body is then discarded until the
 * backend closes the connection, or until the deadline. Closing sooner would make the application
 * log a broken pipe, and would use up this host's ports with connections in TIME_WAIT.
 * @throws CheckFailure, NoResponse
 */
export function exchange(
  { endpoint, deadline, tls }: Exchange,
  protocol: Protocol,
  request: Buffer,
): Promise<ResponseHead> {
  return new Promise((resolve, reject) => {
    let wasConnected = false
    /** Null once the head is complete. */
    let received: string | null = ''
    const close = (cause: Error | null): void => {
      cancelTimeout()
      socket.destroy()
      if (received === null) return
      const text = cause === null ? protocol.closedText : causeOf(cause)
      const failure = Object.assign(new CheckFailure(text), { wasConnected })
      reject(cause instanceof NoResponse ? cause : failure)
    }
    const read = (length: number): boolean => {
      if (received === null) return true
      received += READ_BUFFER.toString('latin1', 0, length)
      try {
        const head = protocol.headOf(received)
        if ((head ?? received).length > HEAD_BYTES_MAX)
          throw new CheckFailure('the headers of the response are too long')
        if (head === undefined) return true
        const cause = protocol.causeOf?.(received)
        received = null
        resolve(parseHead(head, cause))
      } catch (error) {
        close(error as Error)
      }
      return true
    }

    const options = { ...endpoint, onread: { buffer: READ_BUFFER, callback: read } }
    const socket: Socket = tls ? connectByTls({ ...options, ...tls }) : connect(options)
    const cancelTimeout = atDeadline(deadline, () => close(new NoResponse()))
    socket.on('error', close).on('end', () => close(null))
    socket.on('connect', () => {
      wasConnected = true
    })
    // The request may contain secrets, so it waits until the certificate is verified.
    socket.on(tls ? 'secureConnect' : 'connect', () => socket.write(request))
  })
}

/** Parses the head as nginx does: the status comes from a status line, or else from the CGI header `Status`. */
function parseHead(head: string, cause: string | undefined): ResponseHead {
  const cookies = head.match(/(?<=^set-cookie:).*/gim)?.map(line => line.trim())
  const location = /^location:[ \t]*(.*)/im.exec(head)?.[1]
  const status = (/^HTTP\/\S+ +(\d{3})/.exec(head) ?? /^status:[ \t]*(\d{3})/im.exec(head))?.[1]
  const implied = location === undefined ? 200 : 302
  return { status: Number(status ?? implied), location, cookies, cause }
}
