/**
 * Counts the open connections from this host's nginx to some backends, so that `pool drain --wait`
 * can tell when their requests have ended (open-requests.ts). The counts come from the kernel's
 * socket tables in /proc. So nginx's configuration needs no counters, and the counts include
 * WebSockets and the connections of old workers after a reload. If the owner of a connection cannot
 * be determined, the connection is counted.
 */
import { readdirSync, readFileSync, realpathSync } from 'node:fs'
import { basename } from 'node:path'
import { socketsOf } from '../../lib/os/process-sockets.ts'
import { type HostPort, parseHostPort } from '../../lib/os/sockets.ts'
import { type Connection, connectionsTo, slicesOf } from '../../lib/os/tcp-owner.ts'
import { parsedOrNull } from '../../lib/pure/parsed-or-null.ts'
import { commandLineOf, parentOf, workersOf } from '../../nginx/nginx-processes.ts'
import { socketPathOf } from './addresses.ts'

const WORKER_TITLE = 'nginx: worker process'
/** The flag of a listening socket in /proc/net/unix. */
const LISTENING_FLAG = '00010000'

export interface Connections {
  /** Number of connections by address. Addresses without connections are omitted. */
  readonly open: Record<string, number>
  /** False if nginx is stopped or hidden from this process. */
  readonly seesNginx: boolean
}

/**
 * Counts nginx's open connections to each of the addresses.
 * @param knownPids the pids of some of nginx's workers. If none of these workers runs, the
 * connections of every nginx on the host count
 * @param fillSocket the path of the unix socket on which this nginx takes the agent's requests, or
 * null if it has none. nginx's processes may be hidden from the agent. If the kernel lists this
 * socket, nginx is running nevertheless
 */
export async function countNginxConnections(
  addresses: readonly string[],
  knownPids: readonly number[],
  fillSocket: string | null,
): Promise<Connections> {
  const ownWorkers = workersOfSameNginx(knownPids)
  const workers = ownWorkers.length > 0 ? ownWorkers : allWorkers()

  // nginx may run in another network namespace than the agent. So the socket tables are read from
  // the /proc directory of nginx's master process.
  const netDirectory =
    ownWorkers.length > 0 ? `/proc/${parentOf(ownWorkers[0] as number)}/net` : '/proc/net'

  const open: Record<string, number> = {}
  const count = (address: string): void => {
    open[address] = (open[address] ?? 0) + 1
  }

  const tcpAddresses = addresses.filter(address => socketPathOf(address) === null)
  const endpoints = tcpAddresses.map(parseHostPort) as HostPort[]
  const tcpConnections = await connectionsTo(endpoints, netDirectory)
  const belongsToNginx = await createOwnerTest(tcpConnections.length > 0 ? workers : [])
  // `at` is the position of the connection's address in `tcpAddresses`.
  for (const connection of tcpConnections.filter(belongsToNginx))
    count(tcpAddresses[connection.at] as string)

  // The table of unix sockets is needed for backends on a socket, and to find the fill socket if no
  // worker is visible.
  const needsUnix = tcpAddresses.length < addresses.length || workers.length === 0
  const unixTable = needsUnix ? await unixSockets(netDirectory) : []
  for (const address of addresses) {
    const path = socketPathOf(address)
    if (path !== null) for (const _ of acceptedConnections(path, unixTable)) count(address)
  }
  const seesNginx = workers.length > 0 || unixTable.some(({ path }) => path === fillSocket)
  return { open, seesNginx }
}

/**
 * Returns the pids of all workers of the nginx to which the known workers belong. That includes old
 * workers that are shutting down and, during a binary upgrade, the workers of the previous master.
 */
function workersOfSameNginx(knownPids: readonly number[]): number[] {
  const worker = knownPids.find(pid => commandLineOf(pid).includes(WORKER_TITLE))
  if (worker === undefined) return []
  const master = parentOf(worker)
  const previous = parentOf(master)
  const isUpgrading = commandLineOf(previous).startsWith('nginx: master')
  return (isUpgrading ? [master, previous] : [master]).flatMap(workersOf).map(({ pid }) => pid)
}

function allWorkers(): number[] {
  const pids = (parsedOrNull(() => readdirSync('/proc')) ?? []).map(Number).filter(Boolean)
  return pids.filter(pid => commandLineOf(pid).startsWith(WORKER_TITLE))
}

/**
 * Returns a function that tells whether a connection belongs to one of the workers. It looks for
 * the connection's socket among the workers' file descriptors. Only the workers' own user may read
 * those. If the agent cannot read them, the function compares the connection's user id with the
 * workers' user ids instead.
 */
async function createOwnerTest(
  workers: readonly number[],
): Promise<(connection: Connection) => boolean> {
  if (workers.length === 0) return () => true
  const sockets = await Promise.all(workers.map(socketsOf))
  if (!sockets.includes(null)) return ({ inode }) => sockets.some(inodes => inodes?.has(inode))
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

async function unixSockets(netDirectory: string): Promise<UnixSocket[]> {
  const sockets: UnixSocket[] = []
  // The table may be very long, so `slicesOf` reads it in pieces.
  for await (const text of slicesOf(`${netDirectory}/unix`)) {
    for (const [, flags, path = ''] of text.matchAll(/^\S+: \S+ \S+ (\S+) \S+ \S+ +\d+ (.+)$/gm))
      sockets.push({ path, isListening: flags === LISTENING_FLAG })
  }
  return sockets
}

/**
 * Returns the connections that the backend has accepted on its unix socket. The kernel's table
 * shows a path only for the backend's end of a connection. It is the path that the backend passed
 * to bind(2), which may be relative or inside a container. So if no path matches exactly, only the
 * file names are compared.
 */
function acceptedConnections(path: string, sockets: readonly UnixSocket[]): UnixSocket[] {
  const spellings = [path, parsedOrNull(() => realpathSync(path)) ?? path]
  const exact = sockets.filter(socket => spellings.includes(socket.path))
  const names = spellings.map(spelling => basename(spelling))
  const all =
    exact.length > 0 ? exact : sockets.filter(socket => names.includes(basename(socket.path)))
  return all.filter(({ isListening }) => !isListening)
}
