/**
 * Tells from the kernel's tables whether a local backend listens, without connecting to it.
 *
 * The tables do not have the sockets of containers, or ports that a firewall forwards. A unix socket
 * is listed with the path that was passed to bind(2), which may be relative or go through a symbolic
 * link. So false does not prove that nothing listens.
 */
import { readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { endpointIn, listeningRows } from '../../../../shared/os/socket-tables.ts'
import { parseHostPort } from '../../../../shared/os/sockets.ts'
import { isLocal, socketPathOf } from '../addresses.ts'

/** A table is read at most this often, however many backends are checked. */
const FRESH_MS = 1_000
/**
 * Matches a line of /proc/net/unix with the flag of a listening socket, and captures its name. See
 * proc_net(5).
 */
const LISTENING = /^\S+ \S+ \S+ 00010000 \S+ \S+ +\d+ (.+)$/gm

const unixListeners = cached(async () => {
  const table = await readFile('/proc/net/unix', 'utf8').catch(() => '')
  return Array.from(table.matchAll(LISTENING), ([, name = '']) => name)
})
const tcpListeners = cached(() =>
  ['tcp', 'tcp6'].flatMap(listeningRows).map(([, local = '']) => endpointIn(local)),
)

export async function isListening(address: string): Promise<boolean> {
  const path = socketPathOf(address)
  if (path !== null)
    return (await unixListeners()).some(name =>
      name.startsWith('/') ? name === path : path.endsWith(join('/', name)),
    )

  const backend = parseHostPort(address)
  if (backend === null || !isLocal(address)) return false
  const matching = [backend.host, '::', ...(backend.host.includes(':') ? [] : ['0.0.0.0'])]
  return tcpListeners().some(each => each.port === backend.port && matching.includes(each.address))
}

function cached<Table>(read: () => Table): () => Table {
  let last: { readonly table: Table; readonly at: number } | null = null
  return () => {
    if (last === null || performance.now() - last.at > FRESH_MS)
      last = { table: read(), at: performance.now() }
    return last.table
  }
}
