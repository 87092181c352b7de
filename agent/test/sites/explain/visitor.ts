/** Sends a request that was explained to a real nginx, byte for byte, as a client that verifies certificates. */
import { once } from 'node:events'
import { connect } from 'node:net'
import { text } from 'node:stream/consumers'
import { connect as connectTls, type SecureContext } from 'node:tls'
import type { ExplainRequest } from '../../../src/sites/model/explain.ts'

export interface Answer {
  /** null: no response, or the certificate is refused */
  readonly status: number | null
  readonly headers: Readonly<Record<string, string | undefined>>
  /** first name of the certificate */
  readonly certificate: string | null
}

export async function send(request: ExplainRequest, secureContext: SecureContext): Promise<Answer> {
  const { url, from = '127.0.0.1', method = 'GET', headers = [] } = request
  const [, scheme, name = '', port, target] = /^(\w+):\/\/([^:]+):(\d+)(.*)/.exec(url) ?? []
  const tcp = connect({ host: '127.0.0.1', port: Number(port), localAddress: from })
  const servername = name.toLowerCase().replace(/\.$/, '')
  const tls = scheme === 'https' ? connectTls({ socket: tcp, servername, secureContext }) : null
  const socket = tls ?? tcp
  try {
    await once(socket, tls ? 'secureConnect' : 'connect')
    const certificate = tls && String(tls.getPeerCertificate().subject.CN)
    const host = headers.some(line => line.startsWith('Host:')) ? [] : [`Host: ${name}:${port}`]
    const lines = [`${method} ${target} HTTP/1.1`, ...host, ...headers, 'Connection: close']
    socket.write(`${lines.join('\r\n')}\r\n\r\n`)
    const [first = '', ...rest] = ((await text(socket)).split('\r\n\r\n')[0] ?? '').split('\r\n')
    const pairs = rest.map(line => /^([^:]+): ?(.*)/.exec(line) ?? [])
    const found = Object.fromEntries(pairs.map(([, key, value]) => [key?.toLowerCase(), value]))
    return { status: Number(first.split(' ')[1]) || null, headers: found, certificate }
  } catch {
    return { status: null, headers: {}, certificate: null }
  } finally {
    socket.destroy()
  }
}
