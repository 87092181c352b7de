/**
 * Counts the connections from this host's nginx to backends, as the kernel lists them. So nginx's
 * configuration needs no counters, and old workers and WebSockets are included. A connection whose
 * owner is unknown counts as nginx's.
 */
import { readdirSync, readFileSync, realpathSync } from 'node:fs'
import { basename } from 'node:path'
import { parsedOrNull } from '../../lib/parsed-or-null.ts'
import { commandLineOf, parentOf, socketsOf, workersOf } from '../../nginx/nginx-processes.ts'
import { type HostPort, parseHostPort } from '../../os/sockets.ts'
import { type Connection, connectionsTo, slicesOf } from '../../os/tcp-owner.ts'
import { socketPathOf } from './addresses.ts'

const WORKER = 'nginx: worker process'
/** The flag of a listening socket in /proc/net/unix. */
const LISTENS = '00010000'

export interface Connections {
  /** Number of connections by address. Addresses without connections are omitted. */
  readonly open: Record<string, number>
  /** False if nginx is stopped or hidden from this process. */
  readonly seesNginx: boolean
}

/**
 * @param known the pids of some of nginx's workers. If there are none, every nginx on the host
 * counts
 * @param fillSocket the fill socket of this nginx, or null if it has none
 */
export async function connectionsOfNginx(
  addresses: readonly string[],
  known: readonly number[],
  fillSocket: string | null,
): Promise<Connections> {
  const own = relativesOf(known)
  const workers = own.length > 0 ? own : allWorkers()
  const net = own.length > 0 ? `/proc/${parentOf(own[0] as number)}/net` : '/proc/net'
  const open: Record<string, number> = {}
  const count = (address: string): void => {
    open[address] = (open[address] ?? 0) + 1
  }
  const remotes = addresses.filter(address => socketPathOf(address) === null)
  const rows = await connectionsTo(remotes.map(parseHostPort) as HostPort[], net)
  const isOfNginx = await ownerTest(rows.length > 0 ? workers : [])
  for (const row of rows.filter(isOfNginx)) count(remotes[row.at] as string)
  const needsUnix = remotes.length < addresses.length || workers.length === 0
  const unix = needsUnix ? await unixSockets(net) : []
  for (const address of addresses) {
    const path = socketPathOf(address)
    if (path !== null) for (const _ of acceptedAt(path, unix)) count(address)
  }
  return { open, seesNginx: workers.length > 0 || unix.some(({ path }) => path === fillSocket) }
}

/**
 * Returns all workers of the known workers' master, including old ones and, during a binary
 * upgrade, the previous master's.
 */
function relativesOf(known: readonly number[]): number[] {
  const worker = known.find(pid => commandLineOf(pid).includes(WORKER))
  if (worker === undefined) return []
  const master = parentOf(worker)
  const previous = parentOf(master)
  const masters = commandLineOf(previous).startsWith('nginx: master')
    ? [master, previous]
    : [master]
  return masters.flatMap(workersOf).map(({ pid }) => pid)
}

function allWorkers(): number[] {
  const pids = (parsedOrNull(() => readdirSync('/proc')) ?? []).map(Number).filter(Boolean)
  return pids.filter(pid => commandLineOf(pid).startsWith(WORKER))
}

/**
 * Returns a test of whether a connection belongs to the workers. Only their own user may read their
 * descriptors; if they are unreadable, the test compares the user id.
 */
async function ownerTest(workers: readonly number[]): Promise<(row: Connection) => boolean> {
  if (workers.length === 0) return () => true
  const sockets = await Promise.all(workers.map(socketsOf))
  if (!sockets.includes(null)) return ({ inode }) => sockets.some(own => own?.has(inode))
  const users = workers.map(pid => {
    const status = parsedOrNull(() => readFileSync(`/proc/${pid}/status`, 'utf8')) ?? ''
    return Number(/^Uid:\s+\d+\s+(\d+)/m.exec(status)?.[1])
  })
  return ({ uid }) => users.includes(uid)
}

interface UnixSocket {
  readonly path: string
  readonly isListening: boolean
}

async function unixSockets(net: string): Promise<UnixSocket[]> {
  const sockets: UnixSocket[] = []
  for await (const text of slicesOf(`${net}/unix`)) {
    for (const [, flags, path = ''] of text.matchAll(/^\S+: \S+ \S+ (\S+) \S+ \S+ +\d+ (.+)$/gm))
      sockets.push({ path, isListening: flags === LISTENS })
  }
  return sockets
}

/**
 * Only the backend's end of a connection has a path. It is spelled as the backend bound it, so it
 * may be relative or inside a container.
 */
function acceptedAt(path: string, sockets: readonly UnixSocket[]): UnixSocket[] {
  const spellings = [path, parsedOrNull(() => realpathSync(path)) ?? path]
  const exact = sockets.filter(socket => spellings.includes(socket.path))
  const names = spellings.map(spelling => basename(spelling))
  const all = exact.length > 0 ? exact : sockets.filter(each => names.includes(basename(each.path)))
  return all.filter(({ isListening }) => !isListening)
}
