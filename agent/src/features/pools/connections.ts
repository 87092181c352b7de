/**
 * The connections that this host's nginx has to servers, as the kernel lists them. So the static configuration counts nothing, and
 * old workers and WebSockets are included. In doubt, a connection counts as nginx's.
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
  /** by address; without those that have none */
  readonly open: Record<string, number>
  /** False: nginx is stopped, or hidden from this process. */
  readonly seesNginx: boolean
}

/**
 * @param known some of nginx's workers. Without any, every nginx of the host counts
 * @param fillSocket of this nginx; null: it has none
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

/** The workers of their master, old ones too, and those of the previous master in a binary upgrade. */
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

/** Only the workers' own user may read their descriptors. Otherwise the user decides. */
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

/** Only the server's end of a connection has a path, spelled as the server has bound it: perhaps relative, or in a container. */
function acceptedAt(path: string, sockets: readonly UnixSocket[]): UnixSocket[] {
  const spellings = [path, parsedOrNull(() => realpathSync(path)) ?? path]
  const exact = sockets.filter(socket => spellings.includes(socket.path))
  const names = spellings.map(spelling => basename(spelling))
  const all = exact.length > 0 ? exact : sockets.filter(each => names.includes(basename(each.path)))
  return all.filter(({ isListening }) => !isListening)
}
