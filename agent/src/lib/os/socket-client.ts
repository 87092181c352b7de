/**
 * POSTs to a server of this host, over one keepalive connection to its unix socket, one request at a time.
 *
 * For requests that are sent many times a second: `node:http` takes several times the CPU time for each.
 */

import { connect, type Socket } from 'node:net'
import { RequestFailed } from './http-request.ts'
import { ResponseParser, type TextResponse } from './response-parser.ts'

const READ_BYTES = 64 * 1024

export interface SocketClientOptions {
  readonly socketPath: string
  /** from the call of `post` to the end of the response */
  readonly timeoutMs: number
  readonly bytesMax: number
  /** Called when a connection has ended, or could not be opened. */
  readonly onClose: () => void
}

interface Exchange {
  readonly request: string
  readonly parser: ResponseParser
  readonly settle: (result: TextResponse | RequestFailed) => void
}

export class SocketClient {
  readonly #options: SocketClientOptions
  readonly #buffer = Buffer.allocUnsafe(READ_BYTES)
  /** The first has been sent. */
  readonly #queue: Exchange[] = []
  #socket: Socket | null = null

  constructor(options: SocketClientOptions) {
    this.#options = options
  }

  /** Sends JSON, and never twice. @throws RequestFailed */
  post(path: string, json: string): Promise<TextResponse> {
    const { timeoutMs, bytesMax } = this.#options
    return new Promise((resolve, reject) => {
      const exchange: Exchange = {
        request: `POST ${path} HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\nContent-Length: ${Buffer.byteLength(json)}\r\n\r\n${json}`,
        parser: new ResponseParser(bytesMax),
        settle: result => {
          clearTimeout(timer)
          if (result instanceof RequestFailed) reject(result)
          else resolve(result)
        },
      }
      // All have the same time limit, so only the first in the queue can reach it.
      const timer = setTimeout(() => {
        this.#fail(new RequestFailed(`no response in ${timeoutMs / 1000} s`, { isLate: true }))
      }, timeoutMs)
      if (this.#queue.push(exchange) === 1) this.#sendFirst()
    })
  }

  /** Fails the open requests. A later one connects again. */
  close(): void {
    this.#disconnect()
    for (const { settle } of this.#queue.splice(0))
      settle(new RequestFailed('the connection was closed without a response'))
  }

  #sendFirst(): void {
    const [exchange] = this.#queue
    if (exchange === undefined) return
    this.#socket ??= this.#connect()
    this.#socket.write(exchange.request)
  }

  #connect(): Socket {
    const callback = (length: number): boolean => {
      if (this.#socket === socket) this.#read(this.#buffer.subarray(0, length))
      return true
    }
    const onEnd = (error?: Error): void => {
      if (this.#socket !== socket) return
      const response = error ? null : this.#queue[0]?.parser.end()
      if (response) this.#finish(response)
      else this.#fail(new RequestFailed(error ?? 'the connection was closed without a response'))
    }
    const onread = { buffer: this.#buffer, callback }
    const socket: Socket = connect({ path: this.#options.socketPath, onread })
    // The timer of a request keeps the process alive; an unused connection does not.
    return socket.unref().on('error', onEnd).on('end', onEnd).on('close', this.#options.onClose)
  }

  #read(bytes: Buffer): void {
    try {
      const [exchange] = this.#queue
      if (exchange === undefined)
        throw new Error('received a response although no request was pending')
      const response = exchange.parser.add(bytes)
      if (response !== null) this.#finish(response)
    } catch (error) {
      this.#fail(new RequestFailed(error))
    }
  }

  #finish(response: TextResponse): void {
    if (response.isLast) this.#disconnect()
    this.#queue.shift()?.settle(response)
    this.#sendFirst()
  }

  #fail(failure: RequestFailed): void {
    this.#disconnect()
    this.#queue.shift()?.settle(failure)
    this.#sendFirst()
  }

  #disconnect(): void {
    this.#socket?.destroy()
    this.#socket = null
  }
}
