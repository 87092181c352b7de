/** The loads of `scripts/bench sites`. Each checks every response. */

import { once } from 'node:events'
import { connect, type Socket } from 'node:net'
import { Duplex } from 'node:stream'
import { connect as connectTls, createSecureContext } from 'node:tls'
import { STEPS_AT_ONCE, type Visitor } from './turns.ts'

export const HOST = 'shop.example'
export const PAGE = 'x'.repeat(1000)
export const PAGE_PATH = '/shop/page'
export const DOWNLOAD = { path: '/download', bytes: 1e9 }
/** Requests that are sent at once. */
const BURST = 32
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

/** A keepalive connection, which is opened when it is needed. */
export interface Connection {
  /** Requests the page. `onEnd` gets what was wrong with the response. */
  send(onEnd: (fault: string | null) => void): void
  close(): void
}

/** An address on loopback that no rule of the benchmarks denies. */
export function clientAddress(at: number): string {
  return `127.0.${165 + Math.floor(at / 250)}.${1 + (at % 250)}`
}

/** Sends one request on each of the `BURST` connections that have waited longest, and waits for all responses. */
export function visitorOn(port: number, connections: readonly Connection[]): Visitor {
  const idle = [...connections]
  const sendBurst = (): Promise<number> =>
    new Promise((resolve, reject) => {
      const busy = idle.splice(0, BURST)
      const watchdog = setTimeout(() => reject(new Error(`port ${port} is silent`)), SILENCE_MS)
      let open = busy.length
      const onEnd = (fault: string | null): void => {
        if (fault === null && --open > 0) return
        clearTimeout(watchdog)
        idle.push(...busy)
        if (fault === null) resolve(busy.length)
        else reject(new Error(`port ${port}: ${fault}`))
      }
      for (const connection of busy) connection.send(onEnd)
    })
  return {
    async step() {
      let requests = 0
      for (let turn = 0; turn < BURSTS; turn++) requests += await sendBurst()
      return requests
    },
    close() {
      for (const connection of connections) connection.close()
    },
  }
}

/** HTTP/1.1 from one address. */
export function pageVisitor(port: number, request: PageRequest = {}): Visitor {
  const length = BURST * STEPS_AT_ONCE
  return visitorOn(
    port,
    Array.from({ length }, () => pageConnection(port, request)),
  )
}

/** As a browser does, it repeats a request if the server has closed an idle connection. */
function pageConnection(
  port: number,
  { host = HOST, path = PAGE_PATH, headers, expected }: PageRequest,
): Connection {
  const lines = Object.entries({ Host: host, ...headers }).map(
    ([name, value]) => `${name}: ${value}\r\n`,
  )
  const request = Buffer.from(`GET ${path} HTTP/1.1\r\n${lines.join('')}\r\n`)
  const needle = expected === undefined ? '\r\n' : `: ${expected}\r\n`
  let socket: Socket | null = null
  let onEnd = (_: string | null): void => undefined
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
        if (isWaiting && isReused && text === '') send(onEnd)
        else if (isWaiting) onEnd('a connection was refused, or closed without a whole response')
      })
  }
  const send: Connection['send'] = given => {
    onEnd = given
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
export function downloadVisitor(port: number, host: string): Visitor {
  const all = Array.from({ length: STEPS_AT_ONCE }, () => downloadConnection(port, host))
  const idle = [...all]
  return {
    async step() {
      const download = idle.pop() as Visitor
      const gigabytes = await download.step()
      idle.push(download)
      return gigabytes
    },
    close() {
      for (const download of all) download.close()
    },
  }
}

function downloadConnection(port: number, host: string): Visitor {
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
        if (left === 0) socket.write(`GET ${DOWNLOAD.path} HTTP/1.1\r\nHost: ${host}\r\n\r\n`)
        socket.resume()
      }),
    close: () => void socket?.destroy(),
  }
}

/** Each connection makes a TLS 1.3 handshake and sends one request. */
export function handshakeVisitor(port: number, host: string, resumes: boolean): Visitor {
  const secureContext = createSecureContext()
  let session: Buffer | undefined
  const shake = async (): Promise<void> => {
    const offered = resumes ? session : undefined
    const target = {
      host: '127.0.0.1',
      port,
      servername: host,
      ...(offered && { session: offered }),
    }
    const socket = connectTls({ ...target, secureContext, rejectUnauthorized: false })
    socket.setTimeout(SILENCE_MS, () => socket.destroy(new Error(`port ${port} is silent`)))
    if (resumes) socket.on('session', ticket => (session = ticket))
    await once(socket, 'secureConnect')
    if (socket.isSessionReused() !== (offered !== undefined))
      throw new Error(`port ${port}: a session was not resumed`)
    let text = ''
    socket
      .on('data', data => (text += data))
      .write(`GET ${PAGE_PATH} HTTP/1.0\r\nHost: ${host}\r\n\r\n`)
    await once(socket, 'close')
    if (!text.startsWith('HTTP/1.1 200'))
      throw new Error(`port ${port}: expected 200, but got ${text}`)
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
export function helloVisitor(port: number, host: string): Visitor {
  const hello = new Promise<Buffer>(resolve => {
    const socket = new Duplex({ read: () => undefined, write: resolve })
    connectTls({ socket, servername: host })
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
