/** The kernel's tables of sockets in /proc/net. */
import { readFile } from 'node:fs/promises'
import { SocketAddress } from 'node:net'
import { endianness } from 'node:os'

export const TCP_STATES = { closeWait: '08', listen: '0A' } as const
/** The flags of a Unix socket that listens. */
const ACCEPTS = '00010000'

export interface TcpSocket {
  /** as the table has them: see `endpointIn` */
  readonly local: string
  readonly remote: string
  readonly state: string
  readonly inode: number
}

export async function tcpSockets(): Promise<TcpSocket[]> {
  const rows = [...(await rowsOf('tcp')), ...(await rowsOf('tcp6'))]
  return rows.map(row => {
    const [, local = '', remote = '', state = ''] = row
    return { local, remote, state, inode: Number(row[9]) }
  })
}

export interface UnixSocket {
  readonly inode: number
  /** Set for the server's end of a connection, also of one that it has not accepted. */
  readonly serverPath: string | null
}

export async function unixSockets(): Promise<UnixSocket[]> {
  return (await rowsOf('unix')).map(row => ({
    inode: Number(row[6]),
    serverPath: row[3] !== ACCEPTS && row[7]?.startsWith('/') ? row[7] : null,
  }))
}

/** @param text such as `0100007F:0050` */
export function endpointIn(text: string): { address: string; port: number } {
  const [hex = '', portHex = ''] = text.split(':')
  const port = Number.parseInt(portHex, 16)
  const bytes = Buffer.from(hex, 'hex')
  if (endianness() === 'LE') bytes.swap32()
  if (bytes.length === 4) return { address: bytes.join('.'), port }
  const groups = bytes.toString('hex').replace(/.{4}(?!$)/g, '$&:')
  return { address: new SocketAddress({ address: groups, family: 'ipv6' }).address, port }
}

async function rowsOf(table: string): Promise<string[][]> {
  const text = await readFile(`/proc/net/${table}`, 'utf8').catch(() => '')
  const lines = text.split('\n').slice(1, -1)
  return lines.map(line => line.trim().split(/\s+/))
}
