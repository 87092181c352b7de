import { chmodSync } from 'node:fs'
import { lstat, unlink } from 'node:fs/promises'
import { connect, isIPv6, type ListenOptions, type Server, type Socket } from 'node:net'
import type { Duplex } from 'node:stream'
import { setImmediate as nextTurn } from 'node:timers/promises'
import { nullIfMissing } from './files.ts'
import { pollUntil } from './wait.ts'

/** A TCP address to listen on or to connect to. */
export interface HostPort {
  /** empty: all interfaces; only for listening */
  readonly host: string
  readonly port: number
}

/** Parses `host:port`, `[::1]:port` or `:port`; null for any other text. */
export function parseHostPort(text: string): HostPort | null {
  const match = /^(?:\[([0-9A-Fa-f:.]+)\]|([A-Za-z0-9._-]*)):([0-9]{1,5})$/.exec(text)
  if (match === null) return null
  const port = Number(match[3])
  return port > 65535 ? null : { host: match[1] ?? match[2] ?? '', port }
}

/** The inverse of `parseHostPort`. */
export function addressText({ host, port }: HostPort): string {
  return host.includes(':') ? `[${host}]:${port}` : `${host}:${port}`
}

/** Puts an IPv6 address in brackets, as URLs and nginx need it. Other text stays. */
export function bracketed(address: string): string {
  return isIPv6(address) ? `[${address}]` : address
}

const FORWARDER_SUFFIX = '.relay'

/**
 * Longest path of a unix socket, in bytes. `sockaddr_un` holds 108, including the final NUL, and
 * Linux silently cuts off the rest.
 */
export const SOCKET_PATH_BYTES_MAX = 107

/** Longest path of the agent's own socket: the forwarder's path is this path and a suffix. */
export const AGENT_SOCKET_BYTES_MAX = SOCKET_PATH_BYTES_MAX - FORWARDER_SUFFIX.length

/** The socket on which the agent takes requests from nginx that other nodes have to answer. */
export function forwarderSocketPath(socket: string): string {
  return `${socket}${FORWARDER_SUFFIX}`
}

/** The socket on which the relay takes requests from nginx while the agent is down. No longer than the forwarder's. */
export function relaySocketPath(socket: string): string {
  return `${socket}.away`
}

/** The socket on which the agent takes the requests of sites for deployed state machines. */
export function visitorSocketPath(socket: string): string {
  return `${socket}.site`
}

/** The file in which the agent notes the log index of acknowledged writes for nginx. */
export function notedFilePath(socket: string): string {
  return `${socket}.noted`
}

/** The directory in which the agent shows nginx that it is well, and where writes go. */
export function heartbeatFilesPath(socket: string): string {
  return `${socket}.signs`
}

/** Thousands of writers or watchers may connect at once, and nginx gets an error from a unix socket whose backlog is full. */
const BACKLOG = 4096
/** Open connections of each listener that nginx connects to. */
export const CONNECTIONS_MAX = 12_288

/**
 * `server.listen` as a promise, which rejects if the address cannot be used.
 * @param mode of a unix socket. It is set in the same turn, because nginx is refused until then.
 */
export async function listen(server: Server, where: ListenOptions, mode?: number): Promise<void> {
  await new Promise<void>((resolve, reject) => {
    server.once('error', reject)
    server.listen({ backlog: BACKLOG, ...where }, () => {
      server.off('error', reject)
      resolve()
    })
  })
  if (mode !== undefined && where.path !== undefined) chmodSync(where.path, mode)
}

/**
 * Removes the socket file that a killed agent left behind, so that this one can listen there.
 * @throws if the path is too long, if it is not a socket, or if a process listens on it
 */
export async function clearSocketPath(path: string): Promise<void> {
  const bytes = Buffer.byteLength(path)
  if (bytes > SOCKET_PATH_BYTES_MAX) {
    throw new Error(
      `the path of a unix socket has at most ${SOCKET_PATH_BYTES_MAX} bytes; this one has ${bytes}: ${path}`,
    )
  }
  const stats = await lstat(path).catch(nullIfMissing)
  if (stats === null) return
  if (!stats.isSocket()) {
    throw new Error(`${path} exists and is not a socket; remove it or choose another path`)
  }
  if (await hasListener(path))
    throw new Error(`another process listens on this socket already: ${path}`)
  await unlink(path).catch(nullIfMissing)
}

export function hasListener(path: string): Promise<boolean> {
  return new Promise((resolve, reject) => {
    const probe = connect(path)
    probe.on('connect', () => {
      probe.destroy()
      resolve(true)
    })
    probe.on('error', (error: NodeJS.ErrnoException) => {
      if (error.code === 'ECONNREFUSED' || error.code === 'ENOENT') resolve(false)
      else
        reject(new Error(`cannot find out whether a process listens on ${path}`, { cause: error }))
    })
  })
}

const POLL_MS = 10

/** Resolves when `open` is empty, or after `graceMs` milliseconds. */
export async function waitUntilEmpty(
  open: { readonly size: number },
  graceMs: number,
): Promise<void> {
  await pollUntil(() => open.size === 0, { pollMs: POLL_MS, timeoutMs: graceMs })
}

/**
 * Lets no new connection reach a unix socket. Closing the listener instead would
 * reset the connections in its backlog, on which nginx has already sent requests.
 */
export async function withdrawSocket(path: string): Promise<void> {
  await unlink(path).catch(nullIfMissing)
}

/** Closes a listener once it has accepted the connections in its backlog. Open connections stay. */
export async function closeListener(server: Server): Promise<void> {
  const address = server.address()
  if (typeof address === 'string') await withdrawSocket(address)
  await acceptBacklog(server)
  server.close()
}

/** Resolves after a turn of the event loop without a new connection. Node accepts one connection in each turn. */
export async function acceptBacklog(server: Server): Promise<void> {
  let accepted = 0
  const count = () => accepted++
  server.on('connection', count)
  await nextTurn()
  for (let before = -1; before < accepted && accepted <= BACKLOG; await nextTurn()) {
    before = accepted
  }
  server.off('connection', count)
}

/**
 * nginx takes 421 as proof that a request was not executed, and sends it elsewhere. It intercepts no status of a read, which
 * would hide the agent's own errors, so X-Accel-Redirect names the location that repeats reads.
 */
export const MISDIRECTED =
  'HTTP/1.1 421 Misdirected Request\r\nX-Accel-Redirect: @raft_wait\r\nContent-Length: 0\r\nConnection: close\r\n\r\n'

/**
 * Makes nginx close an idle keepalive connection. The caller must execute nothing that still arrives on it.
 *
 * If this side closed the connection, a request could cross the close, and nginx would not know whether it was executed. So
 * the next request is answered before it comes. nginx closes an idle connection on which it receives anything; if it has just
 * sent a request, it reads that answer.
 */
export function dismiss(socket: Socket): void {
  socket.write(MISDIRECTED)
  // nginx may have discarded the first one, if it read it together with the response before.
  socket.once('data', () => {
    if (socket.writable) socket.end(MISDIRECTED)
  })
  socket.resume()
}

/** Answers the first request on a new stream with 421. Its sender closes the stream, since it may still be sending a body. */
export function misdirect(stream: Duplex): void {
  stream.once('data', () => stream.write(MISDIRECTED))
  stream.once('end', () => stream.end())
}
