/**
 * Which user owns the other end of a TCP connection within this host. Linux lists all sockets in `/proc/net/tcp` and
 * `tcp6` (proc_net(5)). On a busy gateway these are long, so they are read in slices, once for all who wait, and only as far
 * as needed.
 */
import { once } from 'node:events'
import { closeSync, openSync, readSync } from 'node:fs'
import { createServer, type Socket, SocketAddress } from 'node:net'
import { setImmediate as nextTurn } from 'node:timers/promises'
import { codeOf } from './files.ts'
import { oneAtATime } from './one-at-a-time.ts'
import { type ProcessKind, socketsOfClients } from './process-sockets.ts'
import { endpointIn } from './socket-tables.ts'
import type { HostPort } from './sockets.ts'

/**
 * A user id. `machine`, `nginx`: a deployed state machine or a worker of nginx that runs as the agent's user. `untold`: this system does not list its sockets. Null: no
 * process has the other end open, or reading failed.
 */
export type Owner = number | ProcessKind | 'untold' | null

/** Whether agents without credentials take this owner for one of them: root, their own user, or anybody if the system does not tell. */
export function mayRunAgents(owner: Owner): boolean {
  return owner === 'untold' || owner === 0 || owner === process.geteuid?.()
}

const TABLES = ['/proc/net/tcp', '/proc/net/tcp6']
const SLICE_MS = 2
/** The kernel may skip a row if the table changes between two reads. */
const SCANS_MAX = 3
/** ESTABLISHED, and FIN_WAIT1 and FIN_WAIT2 of a client that has finished sending. */
const CONNECTED = new Set(['01', '04', '05'])

interface Row {
  readonly ends: string
  readonly uid: number
  readonly inode: number
}

type Found = Row | 'untold' | null

interface Question {
  /** both ends, as `parseRow` names them */
  readonly ends: string
  /** this end's port as the tables write it */
  readonly port: string
  readonly answer: (found: Found) => void
}

export class TcpOwners {
  readonly #tables: readonly string[]
  #waiting: Question[] = []
  #isScanning = false
  readonly #inTurn = oneAtATime()
  #nextSearch: Promise<Map<number, ProcessKind>> | null = null

  constructor(tables: readonly string[] = TABLES) {
    this.#tables = tables
  }

  /** Never rejects. @param agentUid the user whose sockets may be those of state machines */
  async ofOtherEnd(
    socket: Socket,
    agentUid: number | undefined = process.geteuid?.(),
  ): Promise<Owner> {
    const row = await this.#find(socket)
    if (row === null || row === 'untold') return row
    if (row.uid !== agentUid) return row.uid
    const ofClients = await this.#searchClients().catch(() => null)
    if (ofClients === null) return null
    const kind = ofClients.get(row.inode)
    if (kind !== undefined) return kind
    // The search misses a socket that a state machine has closed meanwhile.
    return (await this.#find(socket)) === null ? null : row.uid
  }

  /** All who wait share the next search. One that has begun may miss their sockets. */
  #searchClients(): Promise<Map<number, ProcessKind>> {
    this.#nextSearch ??= this.#inTurn(() => {
      this.#nextSearch = null
      return socketsOfClients()
    })
    return this.#nextSearch
  }

  async #find(socket: Socket): Promise<Found> {
    for (let scans = 0; scans < SCANS_MAX; scans++) {
      const owner = await this.#ask(socket)
      // After a reset the row may be that of another user's new connection from the same port.
      if (!(await isConnected(socket))) return null
      if (owner !== null) return owner
    }
    return null
  }

  #ask({ remoteAddress = '', remotePort, localAddress = '', localPort = 0 }: Socket) {
    const ends = `${plainAddress(remoteAddress)} ${remotePort} ${plainAddress(localAddress)} ${localPort}`
    const port = `:${localPort.toString(16).toUpperCase().padStart(4, '0')} `
    return new Promise<Found>(answer => {
      this.#waiting.push({ ends, port, answer })
      if (!this.#isScanning) void this.#answerAll()
    })
  }

  async #answerAll(): Promise<void> {
    this.#isScanning = true
    while (this.#waiting.length > 0) {
      const questions = this.#waiting
      this.#waiting = []
      const owners = await scan(this.#tables, questions).catch(() => new Map<string, Row>())
      for (const { ends, answer } of questions)
        answer(owners === null ? 'untold' : (owners.get(ends) ?? null))
    }
    this.#isScanning = false
  }
}

/** False where `TcpOwners` would say `untold`. It opens a socket, so that the tables cannot be empty by chance. */
export async function listsSockets(): Promise<boolean> {
  const server = createServer().listen(0, '127.0.0.1')
  await once(server, 'listening')
  const rows = await scan(TABLES, [{ ends: '', port: ':0000 ', answer() {} }]).catch(() => null)
  server.close()
  return rows !== null
}

/** Asks the kernel: a socket that is not being read has not noticed a reset. */
function isConnected(socket: Socket): Promise<boolean> {
  return new Promise(resolve => {
    if (socket.writable) socket.write(Buffer.alloc(0), error => resolve(!error))
    else resolve(false)
  })
}

/** Rows by `ends`. Null if the tables are missing, or do not even list the sockets of this process. */
async function scan(
  tables: readonly string[],
  questions: readonly Question[],
): Promise<Map<string, Row> | null> {
  const wanted = new Set(questions.map(({ ends }) => ends))
  const ports = [...new Set(questions.map(({ port }) => port))]
  const pattern = new RegExp(`^.*(?:${ports.join('|')}).*$`, 'gm')
  const owners = new Map<string, Row>()
  let hasRows = false
  for (const table of tables) {
    for await (const text of slicesOf(table)) {
      hasRows ||= text.includes(':')
      const rows = (text.match(pattern) ?? []).flatMap(line => parseRow(line) ?? [])
      for (const row of rows.filter(({ ends }) => wanted.has(ends))) owners.set(row.ends, row)
      if (owners.size === wanted.size) return owners
    }
  }
  return hasRows ? owners : null
}

export interface Connection {
  /** place of its other end among those that were asked for */
  readonly at: number
  readonly uid: number
  readonly inode: number
}

/** The connections to these IP addresses that are established, or being opened. @param net such as `/proc/net` */
export async function connectionsTo(
  remotes: readonly HostPort[],
  net: string,
): Promise<Connection[]> {
  const ends = remotes.map(({ host, port }) => `${canonicalAddress(host)} ${port}`)
  const ports = new Set(remotes.map(({ port }) => port.toString(16).padStart(4, '0')))
  const pattern = new RegExp(`^.*:(?:${[...ports].join('|')}) 0[12] .*$`, 'gim')
  const found: Connection[] = []
  for (const table of remotes.length > 0 ? ['tcp', 'tcp6'] : []) {
    for await (const text of slicesOf(`${net}/${table}`)) {
      for (const line of text.match(pattern) ?? []) {
        const [, , remote = '', , , , , uid, , inode] = line.trim().split(/ +/)
        const at = ends.indexOf(parseEnd(remote))
        if (at >= 0) found.push({ at, uid: Number(uid), inode: Number(inode) })
      }
    }
  }
  return found
}

/**
 * Counts the established connections to these ports of this host, by port and by the client's address.
 * @param address only connections to this IP address count; null for all
 */
export async function clientsOfPorts(
  ports: readonly number[],
  address: string | null,
): Promise<Map<number, Map<string, number>>> {
  const only = address && canonicalAddress(address)
  const hexPorts = ports.map(port => port.toString(16).padStart(4, '0'))
  const pattern = new RegExp(`^ *\\d+: (\\w+:(?:${hexPorts.join('|')})) (\\S+) 01 `, 'gim')
  const found = new Map(ports.map(port => [port, new Map<string, number>()]))
  for (const table of ports.length > 0 ? TABLES : []) {
    for await (const text of slicesOf(table)) {
      for (const [, local = '', remote = ''] of text.matchAll(pattern)) {
        const [host, port] = parseEnd(local).split(' ')
        const [client = ''] = parseEnd(remote).split(' ')
        const counts = host === (only ?? host) ? found.get(Number(port)) : undefined
        counts?.set(client, (counts.get(client) ?? 0) + 1)
      }
    }
  }
  return found
}

/** Whole lines. Synchronous reads, because each returns only 4 KiB: a busy event loop would take a turn for each. */
export async function* slicesOf(table: string): AsyncGenerator<string> {
  let descriptor: number
  try {
    descriptor = openSync(table, 'r')
  } catch (error) {
    if (codeOf(error) === 'ENOENT') return
    throw error
  }
  try {
    const buffer = Buffer.allocUnsafe(64 * 1024)
    for (let text = '', bytes = 1; bytes > 0; await nextTurn()) {
      const end = performance.now() + SLICE_MS
      do {
        bytes = readSync(descriptor, buffer)
        text += buffer.toString('latin1', 0, bytes)
      } while (bytes > 0 && performance.now() < end)
      const whole = text.lastIndexOf('\n') + 1
      yield text.slice(0, whole)
      text = text.slice(whole)
    }
  } finally {
    closeSync(descriptor)
  }
}

/** Null unless a process has the socket open. One that was closed has the inode 0, and may show the uid 0 whoever made it. */
function parseRow(line: string): Row | null {
  const [, local = '', remote = '', state = '', , , , uid, , inode] = line.trim().split(/ +/)
  if (!CONNECTED.has(state) || !(Number(inode) > 0)) return null
  return { ends: `${parseEnd(local)} ${parseEnd(remote)}`, uid: Number(uid), inode: Number(inode) }
}

/** `0100007F:1FF9` is `127.0.0.1 8185`. */
function parseEnd(text: string): string {
  const { address, port } = endpointIn(text)
  return `${plainAddress(address)} ${port}`
}

/** An IP address as `parseEnd` writes it. */
function canonicalAddress(address: string): string {
  const family = address.includes(':') ? 'ipv6' : 'ipv4'
  return plainAddress(new SocketAddress({ address, family }).address)
}

/** Without a zone, and IPv4 without the notation of IPv6 sockets: either end may be such a socket. */
function plainAddress(address: string): string {
  return address.replace(/^::ffff:(?=.*\.)|%.*$/g, '')
}
