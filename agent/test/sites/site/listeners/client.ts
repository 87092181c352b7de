/** A visitor who chooses port, name in the handshake, certificate and TLS session. */
import { once } from 'node:events'
import http from 'node:http'
import https from 'node:https'
import { type AddressInfo, createServer, type Server } from 'node:net'
import { text } from 'node:stream/consumers'
import type { SecureVersion, TLSSocket } from 'node:tls'
import { agentUrl } from '../../../../../scripts/lib/layout.ts'
import type { CertificateAndKey } from '../../../../src/cluster/join/signing.ts'
import { listen } from '../../../../src/lib/os/sockets.ts'
import type { Explanation } from '../../../../src/sites/model/explain.ts'
import type { Served } from '../served.ts'

export interface Request {
  /** Default: the host of the URL. Empty: none. */
  readonly serverName?: string
  readonly pair?: CertificateAndKey
  readonly session?: Buffer | undefined
  readonly version?: SecureVersion
  readonly headers?: Readonly<Record<string, string>>
  readonly from?: string
}

export interface Response {
  /** 0: the connection or its handshake has failed */
  readonly status: number
  readonly headers: http.IncomingHttpHeaders
  readonly body: string
  /** the names in the server's certificate */
  readonly certified?: string | undefined
  readonly session?: Buffer | undefined
}

/** @param url without a port: to the gateway's port for that scheme */
export async function send(gateway: Served, url: string, given: Request = {}): Promise<Response> {
  const { protocol, host, hostname, port, pathname } = new URL(url)
  const isTls = protocol === 'https:'
  const options = {
    host: gateway.node.host,
    port: port || gateway.ports[isTls ? 'https' : 'http'],
    path: pathname,
    headers: { Host: host, ...given.headers },
    localAddress: given.from,
    agent: false,
    servername: given.serverName ?? hostname,
    rejectUnauthorized: false,
    cert: given.pair?.certificate,
    key: given.pair?.key,
    session: given.session,
    maxVersion: given.version,
  }
  const request = (isTls ? https : http).request(options).end()
  const sessions: Buffer[] = []
  request.on('socket', socket => socket.on('session', session => sessions.push(session)))
  try {
    const [response] = (await once(request, 'response')) as [http.IncomingMessage]
    const { statusCode: status = 0, headers, socket } = response
    const certificate = isTls ? (socket as TLSSocket).getPeerCertificate() : undefined
    const body = await text(response)
    return { status, headers, body, certified: certificate?.subjectaltname, session: sessions[0] }
  } catch (error) {
    return { status: 0, headers: {}, body: String(error) }
  }
}

export async function statusOf(gateway: Served, url: string, given?: Request): Promise<number> {
  return (await send(gateway, url, given)).status
}

export async function explained(
  { node }: Served,
  url: string,
  headers: readonly string[] = [],
): Promise<Explanation> {
  const response = await fetch(`${agentUrl(node)}/v1/explain`, {
    method: 'POST',
    headers: { 'Content-Type': 'application/json' },
    body: JSON.stringify({ url, headers }),
  })
  return (await response.json()) as Explanation
}

/** A port of the gateway's address, which is taken until the server is closed. */
export async function occupyPort({ node }: Served): Promise<{ port: number; server: Server }> {
  const server = createServer().unref()
  await listen(server, { host: node.host, port: 0 })
  return { port: (server.address() as AddressInfo).port, server }
}
