/**
 * Tells from the kernel's tables whether a local backend listens, without connecting to it.
 *
 * The tables do not have the sockets of containers, or ports that a firewall forwards. A unix socket
 * is listed with the path that was passed to bind(2), which may be relative or go through a symbolic
 * link. So false does not prove that nothing listens.
 */
import { readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { endpointIn, listeningRows } from '../../../lib/os/socket-tables.ts'
import { parseHostPort } from '../../../lib/os/sockets.ts'
import { isLocal, socketPathOf } from '../addresses.ts'

/**
 * A table is read at most this often, however many backends are checked. So a backend may be missing
 * in its first second, and then gets a connection.
 */
const FRESH_MS = 1_000
/**
 * Matches the lines of /proc/net/unix for a listening socket and for a connection that waits to be
 * accepted, and captures the socket's name. See proc_net(5).
 */
const LISTENING = /^\S+ \S+ \S+ 00010000 \S+ \S+ +\d+ (.+)$/gm
const WAITING = /^\S+ \S+ \S+ 00000000 \S+ 02 +\d+ (.+)$/gm

export class Listeners {
  readonly #unixSockets = cached(readUnixSockets)
  readonly #tcpListeners = cached(readTcpListeners)

  /** Whether a unix socket listens whose name, even a relative one, fits the path. */
  async mayBeListening(path: string): Promise<boolean> {
    return [...(await this.#unixSockets()).listening].some(name =>
      name.startsWith('/') ? name === path : path.endsWith(join('/', name)),
    )
  }

  /**
   * Whether the backend certainly listens, and no connection waits to be accepted. If one does, the
   * backend may hang, and only connecting shows whether its queue is full.
   * @param realPath resolves the links in the path of a unix socket
   */
  async isAccepting(
    address: string,
    realPath: (path: string) => Promise<string>,
  ): Promise<boolean> {
    const path = socketPathOf(address)
    if (path !== null) {
      const { listening, waiting } = await this.#unixSockets()
      const name = listening.has(path) ? path : await realPath(path)
      return listening.has(name) && !waiting.has(name)
    }

    const backend = parseHostPort(address)
    if (backend === null || !isLocal(address)) return false
    const hosts = [backend.host, '::', ...(backend.host.includes(':') ? [] : ['0.0.0.0'])]
    const matching = this.#tcpListeners().filter(
      each => each.port === backend.port && hosts.includes(each.address),
    )
    return matching.length > 0 && matching.every(({ isIdle }) => isIdle)
  }
}

async function readUnixSockets(): Promise<{ listening: Set<string>; waiting: Set<string> }> {
  const table = await readFile('/proc/net/unix', 'utf8').catch(() => '')
  const names = (line: RegExp) => new Set(Array.from(table.matchAll(line), ([, name = '']) => name))
  return { listening: names(LISTENING), waiting: names(WAITING) }
}

/** For a listening socket, `rx_queue` is the number of connections that wait to be accepted. */
function readTcpListeners(): { address: string; port: number; isIdle: boolean }[] {
  return ['tcp', 'tcp6'].flatMap(listeningRows).map(([, local = '', , , queues = '']) => ({
    ...endpointIn(local),
    isIdle: queues.endsWith(':00000000'),
  }))
}

function cached<Table>(read: () => Table): () => Table {
  let last: { readonly table: Table; readonly at: number } | null = null
  return () => {
    if (last === null || performance.now() - last.at > FRESH_MS)
      last = { table: read(), at: performance.now() }
    return last.table
  }
}
