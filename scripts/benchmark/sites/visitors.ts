/** The loads of `scripts/bench sites`. Each checks every response. */

import { once } from 'node:events'
import { connect, type Socket } from 'node:net'
import { Duplex } from 'node:stream'
import { connect as connectTls, createSecureContext } from 'node:tls'
import type { Visitor } from './turns.ts'

export const HOST = 'shop.example'
export const PAGE = 'x'.repeat(1000)
export const PAGE_PATH = '/shop/page'
export const DOWNLOAD = { path: '/download', bytes: 1e9 }
export const CONNECTIONS = 32
const DOWNLOAD_STEP_BYTES = 2 ** 26
/** In one step. The first finds the processor's caches filled by the other server. */
const BURSTS = 8
const HANDSHAKES = 4
const SILENCE_MS = 30_000
const BUFFER = Buffer.alloc(2 ** 18)

export interface PageRequest {
  /** default: `HOST` */
  readonly host?: string
  /** default: `PAGE_PATH` */
  readonly path?: string
  readonly headers?: Readonly<Record<string, string>>
  /** the value of a header that each response must have */
  readonly expected?: string
}

/** Sends one request on each of its keepalive connections, and waits for all responses. */
export function pageVisitor(port: number, request: PageRequest = {}): Visitor {
  const burst = {
    open: 0,
    resolve: (_: number): void => undefined,
    reject: (_: Error): void => undefined,
  }
  const connections = Array.from({ length: CONNECTIONS }, () =>
    pageConnection(port, request, fault => {
      if (fault !== null) burst.reject(new Error(`port ${port}: ${fault}`))
      else if (--burst.open === 0) burst.resolve(CONNECTIONS)
    }),
  )
  const watchdog = setTimeout(() => burst.reject(new Error(`port ${port} is silent`)), SILENCE_MS)
  const sendAll = (): Promise<number> =>
    new Promise((resolve, reject) => {
      Object.assign(burst, { open: CONNECTIONS, resolve, reject })
      for (const connection of connections) connection.send()
    })
  return {
    async step() {
      watchdog.refresh()
      let requests = 0
      for (let turn = 0; turn < BURSTS; turn++) requests += await sendAll()
      return requests
    },
    close() {
      clearTimeout(watchdog)
      for (const connection of connections) connection.close()
    },
  }
}

/** As a browser does, it repeats a request if the server has closed an idle connection. */
function pageConnection(
  port: number,
  { host = HOST, path = PAGE_PATH, headers, expected }: PageRequest,
  onEnd: (fault: string | null) => void,
): { send(): void; close(): void } {
  const lines = Object.entries({ Host: host, ...headers }).map(
    ([name, value]) => `${name}: ${value}\r\n`,
  )
  const request = Buffer.from(`GET ${path} HTTP/1.1\r\n${lines.join('')}\r\n`)
  const needle = expected === undefined ? '\r\n' : `: ${expected}\r\n`
  let socket: Socket | null = null
  let isWaiting = false
  let isReused = false
  let text = ''
  const callback = (bytes: number): boolean => {
    text += BUFFER.toString('latin1', 0, bytes)
    const bodyAt = text.indexOf('\r\n\r\n') + 4
    if (bodyAt < 4) return true
    const isRight = text.startsWith('HTTP/1.1 200') && text.includes(needle)
    if (isRight && text.length < bodyAt + PAGE.length) return true
    const fault = isRight && text.length === bodyAt + PAGE.length ? null : text.slice(0, bodyAt)
    isWaiting = false
    isReused = true
    text = ''
    onEnd(fault && `expected the page${expected ? ` with ${expected}` : ''}, but got\n${fault}`)
    return true
  }
  const open = (): Socket => {
    isReused = false
    const onread = { buffer: BUFFER, callback }
    return connect({ host: '127.0.0.1', port, noDelay: true, onread })
      .on('error', () => undefined)
      .on('close', () => {
        socket = null
        if (isWaiting && isReused && text === '') send()
        else if (isWaiting) onEnd('a connection was refused, or closed without a whole response')
      })
  }
  const send = (): void => {
    isWaiting = true
    socket ??= open()
    socket.write(request)
  }
  const close = (): void => {
    isWaiting = false
    socket?.destroy()
  }
  return { send, close }
}

/** Reads one download after the other, and pauses between its steps. */
export function downloadVisitor(port: number): Visitor {
  let socket: Socket | null = null
  let left = 0
  let read = 0
  let end = (_: Error | null): void => undefined
  const callback = (bytes: number): boolean => {
    if (left === 0) {
      const head = BUFFER.toString('latin1', 0, Math.min(bytes, 1000)).split('\r\n\r\n')[0] ?? ''
      if (!head.startsWith('HTTP/1.1 200'))
        end(new Error(`port ${port}: no download, but\n${head}`))
      left = DOWNLOAD.bytes + head.length + 4
    }
    left -= bytes
    read += bytes
    if (left > 0 && read < DOWNLOAD_STEP_BYTES) return true
    end(null)
    return false
  }
  return {
    step: () =>
      new Promise((resolve, reject) => {
        read = 0
        end = error => (error === null ? resolve(read / 1e9) : reject(error))
        socket ??= connect({ host: '127.0.0.1', port, onread: { buffer: BUFFER, callback } })
          .on('error', error => end(error))
          .on('close', () => end(new Error(`port ${port}: the download was cut`)))
          .setTimeout(SILENCE_MS, () => end(new Error(`port ${port} is silent`)))
        if (left === 0) socket.write(`GET ${DOWNLOAD.path} HTTP/1.1\r\nHost: ${HOST}\r\n\r\n`)
        socket.resume()
      }),
    close: () => void socket?.destroy(),
  }
}

/**
 * Each connection makes a TLS 1.3 handshake and sends one request.
 * @param fingerprint SHA-256 of the certificate that the server must show
 */
export function handshakeVisitor(port: number, fingerprint: string, resumes: boolean): Visitor {
  const secureContext = createSecureContext()
  let session: Buffer | undefined
  let isKnown = false
  const shake = async (): Promise<void> => {
    const offered = resumes ? session : undefined
    const target = {
      host: '127.0.0.1',
      port,
      servername: HOST,
      ...(offered && { session: offered }),
    }
    const socket = connectTls({ ...target, secureContext, rejectUnauthorized: false })
    socket.setTimeout(SILENCE_MS, () => socket.destroy(new Error(`port ${port} is silent`)))
    if (resumes) socket.on('session', ticket => (session = ticket))
    await once(socket, 'secureConnect')
    if (socket.isSessionReused() !== (offered !== undefined))
      throw new Error(`port ${port}: a session was not resumed`)
    // Reading the certificate would cost this client more than the handshake costs nginx.
    isKnown ||= socket.getPeerX509Certificate()?.fingerprint256 === fingerprint
    if (!isKnown) throw new Error(`port ${port} shows another certificate`)
    let text = ''
    socket.on('data', data => (text += data)).write(`GET / HTTP/1.0\r\nHost: ${HOST}\r\n\r\n`)
    await once(socket, 'close')
    if (!text.startsWith('HTTP/1.1 204'))
      throw new Error(`port ${port}: expected 204, but got ${text}`)
  }
  return {
    step: async () => (await Promise.all(Array.from({ length: HANDSHAKES }, shake))).length,
    close: () => undefined,
  }
}

/**
 * Sends the first message of a handshake, and leaves after the server's first one, for which the server has done most of its work. A
 * client that completes handshakes is slower than nginx, and could not keep it busy.
 */
export function helloVisitor(port: number): Visitor {
  const hello = new Promise<Buffer>(resolve => {
    const socket = new Duplex({ read: () => undefined, write: resolve })
    connectTls({ socket, servername: HOST })
  })
  const greet = async (): Promise<void> => {
    const message = await hello
    const socket = connect(port, '127.0.0.1')
    socket.write(message)
    await once(socket, 'data', { signal: AbortSignal.timeout(SILENCE_MS) })
    socket.resetAndDestroy()
  }
  return {
    step: async () => (await Promise.all(Array.from({ length: HANDSHAKES }, greet))).length,
    close: () => undefined,
  }
}
