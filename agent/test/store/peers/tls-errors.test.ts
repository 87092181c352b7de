/** The reasons for failed handshakes, which must be the same with every release of OpenSSL. */

import { once } from 'node:events'
import { type AddressInfo, createServer, type Server } from 'node:net'
import { createServer as createTlsServer } from 'node:tls'
import t, { type Test } from 'tap'
import { until } from '../../../../scripts/lib/until.ts'
import { describeError } from '../../../src/store/peers/connector.ts'
import type { Credentials } from '../../../src/store/peers/credentials.ts'
import { node0, node1 } from './harness.ts'
import { raw } from './tcp-harness.ts'
import { certificates, connectorOf, createCa, issue, rawTls, secret } from './tls-harness.ts'

const ca = await createCa()
const CERTIFICATE = certificates(await issue(ca, node1), ca)
const { cert, key } = CERTIFICATE as Extract<Credentials, { kind: 'certificates' }>
const SECRET = secret('shared by all nodes')

async function listen(t: Test, server: Server): Promise<number> {
  await once(server.listen(0, '127.0.0.1'), 'listening')
  t.teardown(() => void server.close())
  return (server.address() as AddressInfo).port
}

/** Why an agent with these credentials cannot connect to the port. */
async function dialError(credentials: Credentials, port: number): Promise<string> {
  const to = { host: '127.0.0.1', port }
  const socket = connectorOf(node0, credentials).dial(
    { to, peer: node1, protocol: 'raft' },
    () => {},
  )
  const [error] = await once(socket.resume(), 'error')
  socket.destroy()
  return describeError(error)
}

/** Why an agent with these credentials refuses the connection that `connect` opens. */
async function refusal(
  t: Test,
  credentials: Credentials,
  connect: (port: number) => unknown,
): Promise<string> {
  const reasons: string[] = []
  const { server } = connectorOf(node1, credentials).createListener(
    { onConnection: ({ socket }) => socket.destroy(), onRejected: (_, why) => reasons.push(why) },
    { after: () => () => {}, handshakeMs: 0, unauthenticatedMax: 1 },
  )
  await connect(await listen(t, server))
  await until('the agent refuses', () => reasons.length > 0)
  return reasons.join()
}

t.test('the agent that connects says why it fails', async t => {
  const http = createServer(socket => socket.resume().end('HTTP/1.1 400 Bad Request\r\n\r\n'))
  const old = createTlsServer({ cert, key, maxVersion: 'TLSv1.2' })
  const web = createTlsServer({ cert, key, ALPNProtocols: ['http/1.1'] })
  for (const [server, why] of [
    [http, /does not speak TLS/],
    [old, /does not support TLS 1\.3/],
    [web, /is not a raft-nginx agent/],
  ] as const) {
    const port = await listen(t, server)
    for (const own of [CERTIFICATE, SECRET]) t.match(await dialError(own, port), why, own.kind)
  }
})

t.test('both agents say why their credentials do not fit', async t => {
  for (const [own, other, why] of [
    [secret('another one'), SECRET, /different secret/],
    [CERTIFICATE, SECRET, /shared secret \(peer_secret_file\)/],
  ] as const) {
    const dial = async (port: number) => t.match(await dialError(own, port), why)
    t.match(await refusal(t, other, dial), why)
  }
})

t.test('the agent that listens says why it refuses', async t => {
  const clients: readonly [(port: number) => unknown, RegExp][] = [
    [port => raw(t, port, 'GET / HTTP/1.1\r\n\r\n'), /speaks plain HTTP/],
    [port => raw(t, port, 'SSH-2.0-OpenSSH_9.6\r\n'), /does not speak TLS/],
    [port => raw(t, port, Buffer.from([0, 0, 0, 40, 1, 2, 3, 4])), /does not speak TLS/],
    [port => rawTls(t, port, { maxVersion: 'TLSv1.2' }), /does not support TLS 1\.3/],
    [port => rawTls(t, port, { ALPNProtocols: ['h2'] }), /is not a raft-nginx agent/],
    [port => rawTls(t, port, {}), /sent no certificate/],
  ]
  for (const [connect, why] of clients) t.match(await refusal(t, CERTIFICATE, connect), why)
})

t.test('the codes of OpenSSL 3.0 and 3.5 get the same text', async t => {
  for (const [code, why] of Object.entries({
    ERR_SSL_SSLV3_ALERT_ILLEGAL_PARAMETER: /different secret/,
    'ERR_SSL_SSL/TLS_ALERT_ILLEGAL_PARAMETER': /different secret/,
    ERR_SSL_TLSV1_ALERT_DECRYPT_ERROR: /different secret/,
    ERR_SSL_TLSV13_ALERT_CERTIFICATE_REQUIRED: /requires a certificate/,
    ERR_SSL_WRONG_VERSION_NUMBER: /does not speak TLS/,
    ERR_SSL_PACKET_LENGTH_TOO_LONG: /does not speak TLS/,
  })) {
    t.match(describeError(Object.assign(new Error('from OpenSSL'), { code })), why, code)
  }
})
