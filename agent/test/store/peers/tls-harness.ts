import { createHash, X509Certificate } from 'node:crypto'
import { type ConnectionOptions, connect, type TLSSocket } from 'node:tls'
import type { Test } from 'tap'
import {
  type CertificateAndKey,
  createCaCertificate,
  issueNodeCertificate,
} from '../../../src/cluster/join/signing.ts'
import type { NodeId } from '../../../src/raft/types.ts'
import type { Credentials } from '../../../src/store/peers/credentials.ts'
import { type KeyLimits, TlsConnector } from '../../../src/store/peers/tls-connector.ts'

export const CLUSTER = 'test'

export interface IssueOptions {
  readonly cluster?: string
  readonly days?: number
  readonly from?: Date
}

export function createCa({ cluster = CLUSTER, days = 10, from = new Date() }: IssueOptions = {}) {
  return createCaCertificate({ cluster, days, from })
}

export function issue(
  ca: CertificateAndKey,
  node: NodeId,
  options: IssueOptions = {},
): CertificateAndKey {
  const { cluster = CLUSTER, days = 5, from = new Date() } = options
  return issueNodeCertificate(ca, { cluster, node, hosts: [], days, from })
}

/** @param trusted the CAs whose nodes are accepted */
export function certificates(
  own: CertificateAndKey,
  ...trusted: readonly CertificateAndKey[]
): Credentials {
  const authorities = trusted.map(({ certificate }) => new X509Certificate(certificate))
  const ca = trusted.map(({ certificate }) => certificate).join('')
  const expires = new Date(Date.now() + 1e9)
  return { kind: 'certificates', ca, cert: own.certificate, key: own.key, authorities, expires }
}

export function secret(text: string): Credentials {
  return { kind: 'secret', key: createHash('sha256').update(text).digest() }
}

export function connectorOf(
  nodeId: NodeId,
  credentials: Credentials,
  {
    clusterId = CLUSTER,
    keyLimits,
  }: { clusterId?: string | undefined; keyLimits?: KeyLimits | undefined } = {},
): TlsConnector {
  return new TlsConnector(credentials, { clusterId, nodeId }, keyLimits)
}

/** Opens a TLS connection without the product's client code, and records what comes back. */
export function rawTls(t: Test, port: number, options: ConnectionOptions) {
  const socket: TLSSocket = connect({
    host: '127.0.0.1',
    port,
    ALPNProtocols: ['raft-nginx'],
    // An attacker does not verify the server.
    rejectUnauthorized: false,
    ...options,
  })
  const received: Buffer[] = []
  const errors: string[] = []
  let closed = false
  t.teardown(() => socket.destroy())
  socket.on('data', chunk => received.push(chunk))
  socket.on('error', error => errors.push((error as NodeJS.ErrnoException).code ?? error.message))
  socket.on('close', () => {
    closed = true
  })
  return {
    socket,
    errors,
    closed: () => closed,
    text: () => Buffer.concat(received).toString('latin1'),
  }
}
