/** The kernel's tables of sockets in /proc/net. */
import { closeSync, openSync, readSync } from 'node:fs'
import { readFile } from 'node:fs/promises'
import { SocketAddress } from 'node:net'
import { endianness } from 'node:os'
import { parsedOrNull } from '../pure/parsed-or-null.ts'

export const TCP_STATES = { closeWait: '08', listen: '0A' } as const
/** The flags of a Unix socket that listens. */
const ACCEPTS = '00010000'
const CHUNK_BYTES = 16_384

export interface IpSocket {
  /** as the table has them: see `endpointIn` */
  readonly local: string
  readonly remote: string
  readonly state: string
  readonly inode: number
}

export function tcpSockets(): Promise<IpSocket[]> {
  return ipSockets('tcp')
}

/** The UDP sockets that send to one address, as those of nginx's sessions do. */
export async function connectedUdpSockets(): Promise<IpSocket[]> {
  return (await ipSockets('udp')).filter(({ remote }) => !remote.endsWith(':0000'))
}

async function ipSockets(table: 'tcp' | 'udp'): Promise<IpSocket[]> {
  const rows = [...(await rowsOf(table)), ...(await rowsOf(`${table}6`))]
  return rows.map(row => {
    const [, local = '', remote = '', state = ''] = row
    return { local, remote, state, inode: Number(row[9]) }
  })
}

/** Reads only the listening sockets of `tcp` or `tcp6`. The kernel lists them first, and a busy gateway has very many others. */
export function listeningRows(table: string): string[][] {
  const file = parsedOrNull(() => openSync(`/proc/net/${table}`, 'r'))
  if (file === null) return []
  const chunk = Buffer.alloc(CHUNK_BYTES)
  try {
    for (let text = ''; ;) {
      const length = readSync(file, chunk)
      text += chunk.toString('latin1', 0, length)
      const rows = rowsIn(text)
      const listening = rows.filter(row => row[3] === TCP_STATES.listen)
      if (length === 0 || listening.length < rows.length) return listening
    }
  } finally {
    closeSync(file)
  }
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
  return rowsIn(await readFile(`/proc/net/${table}`, 'utf8').catch(() => ''))
}

function rowsIn(text: string): string[][] {
  const lines = text.split('\n').slice(1, -1)
  return lines.map(line => line.trim().split(/\s+/))
}
