/** What the tests of certificates do as operators and as TLS clients. */
import { once } from 'node:events'
import { mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { type ConnectionOptions, connect } from 'node:tls'
import { agentUrl, type NodePlace } from '../../../../scripts/lib/layout.ts'
import type { CertificateInfo, CertificateList } from '../../../src/sites/certificates/api-types.ts'
import { type Ran, run } from '../../cli/harness.ts'

export const tlsPort = ({ gatewayPort }: NodePlace): number => gatewayPort + 21

export function sitePortsOf({ sitePorts }: NodePlace): { http: number; https: number } {
  if (sitePorts === null) throw new Error('this node serves no sites')
  return sitePorts
}

export function writeSite({ prefix }: NodePlace, text: string): void {
  mkdirSync(join(prefix, 'sites'), { recursive: true })
  writeFileSync(join(prefix, 'sites/site.conf'), text)
}

export function cli(nodes: readonly NodePlace[], ...args: string[]): Promise<Ran> {
  return run(['--endpoint', nodes.map(agentUrl).join(), '--timeout', '60', ...args])
}

/** @throws Error with its message if the command fails */
export async function succeed(nodes: readonly NodePlace[], ...args: string[]): Promise<string> {
  const { code, stdout, stderr } = await cli(nodes, ...args)
  if (code !== 0) throw new Error(`${args.join(' ')}: ${stderr}`)
  return stdout
}

export async function listed(
  nodes: readonly NodePlace[],
  name: string,
  ...options: string[]
): Promise<CertificateInfo | undefined> {
  const list: CertificateList = JSON.parse(
    await succeed(nodes, '--json', 'cert', 'list', ...options),
  )
  return list.certificates.find(each => each.name === name)
}

export interface Visit {
  readonly serial: string
  readonly isResumed: boolean
  readonly session: Buffer | undefined
}

/** Null if the handshake fails. */
export async function visit(
  node: NodePlace,
  servername: string,
  options: ConnectionOptions = {},
): Promise<Visit | null> {
  const where = { host: '127.0.0.1', port: tlsPort(node), servername }
  const socket = connect({ ...where, rejectUnauthorized: false, ...options })
  let session: Buffer | undefined
  socket.on('session', ticket => {
    session = ticket
  })
  try {
    await once(socket, 'secureConnect')
    const serial = socket.getPeerCertificate().serialNumber
    const isResumed = socket.isSessionReused()
    socket.resume().write('GET / HTTP/1.0\r\n\r\n')
    await once(socket, 'close')
    return { serial, isResumed, session }
  } catch {
    return null
  }
}
