/** A server for each protocol that nginx passes on. Each says what it has received. */
import { execFileSync } from 'node:child_process'
import { hash } from 'node:crypto'
import { readFileSync } from 'node:fs'
import http from 'node:http'
import http2 from 'node:http2'
import https from 'node:https'
import net from 'node:net'
import { join } from 'node:path'
import { buffer } from 'node:stream/consumers'
import type { TLSSocket } from 'node:tls'
import { listen } from '../../../agent/src/lib/os/sockets.ts'
import { freePort, type TestScope, temporaryFolder } from '../gateway/mock-cluster.ts'

/** the values of `X-Drop-Once` that have had their drop */
const dropped = new Set<unknown>()

async function echo(request: http.IncomingMessage, response: http.ServerResponse): Promise<void> {
  const { method, url = '', socket } = request
  const { 'x-drop-once': once, connection: _, ...headers } = request.headers
  const body = await buffer(request).catch(() => Buffer.of())
  if (once !== undefined && !dropped.has(once)) {
    dropped.add(once)
    socket.destroy()
    return
  }
  const name = (socket as TLSSocket).servername
  const seen = { method, url, headers, body: body.length > 0 ? hash('sha1', body) : '', name }
  const given = Object.entries(headers).filter(([header]) => header.startsWith('reply-'))
  for (const [header, value = ''] of given) response.setHeader(header.slice('reply-'.length), value)
  response.writeHead(Number(headers['x-status'] ?? 200)).end(JSON.stringify(seen, sorted))
}

function sorted(_: string, value: unknown): unknown {
  return value instanceof Object ? Object.fromEntries(Object.entries(value).sort()) : value
}

function httpServer(): net.Server {
  return http.createServer(echo).on('upgrade', ({ headers }, socket) => {
    socket.end(`HTTP/1.1 101 OK\r\nConnection: upgrade\r\nUpgrade: ${headers.upgrade}\r\n\r\nhello`)
  })
}

function grpcServer(): net.Server {
  return http2.createServer().on('stream', (stream: http2.ServerHttp2Stream) => {
    stream.respond({ 'content-type': 'application/grpc' }, { waitForTrailers: true })
    stream.on('wantTrailers', () => stream.sendTrailers({ 'grpc-status': '0' }))
    stream.on('error', () => {}).pipe(stream)
  })
}

/** Responds to the first packet with the path in it. */
function gatewayInterface(frame: (response: string) => Buffer | string): net.Server {
  return net.createServer(socket => {
    socket.on('error', () => {})
    socket.once('data', packet => {
      socket.end(frame(`Status: 200 OK\r\n\r\n${/\/app[!-~]*/.exec(String(packet))}`))
    })
  })
}

function fastCgiRecords(response: string): Buffer {
  const record = (type: number, data: Buffer) => [
    Buffer.of(1, type, 0, 1, 0, data.length, 0, 0),
    data,
  ]
  return Buffer.concat([...record(6, Buffer.from(response)), ...record(3, Buffer.alloc(8))])
}

export async function startProtocolServers(t: TestScope) {
  const folder = temporaryFolder(t)
  const key = join(folder, 'key.pem')
  const certificate = join(folder, 'cert.pem')
  const request =
    'req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=shop.internal'
  execFileSync('openssl', [...request.split(' '), '-keyout', key, '-out', certificate], {
    stdio: 'ignore',
  })
  const start = async (server: net.Server): Promise<string> => {
    const port = await freePort()
    await listen(server, { host: '127.0.0.1', port })
    t.teardown(() => void server.close())
    return `127.0.0.1:${port}`
  }
  const dead = async (): Promise<string> => `127.0.0.1:${await freePort()}`
  const tls = await start(
    https.createServer({ key: readFileSync(key), cert: readFileSync(certificate) }, echo),
  )
  const web = [await start(httpServer()), await start(httpServer())]
  const pools = {
    web,
    dead: [await dead()],
    half: [await dead(), ...web.slice(1)],
    shop: [tls],
    mixed: [tls],
    lax: [tls],
    strict: [tls],
    grpc: [await dead(), await start(grpcServer())],
    fastcgi: [await dead(), await start(gatewayInterface(fastCgiRecords))],
    uwsgi: [await dead(), await start(gatewayInterface(response => response))],
    scgi: [await dead(), await start(gatewayInterface(response => response))],
  }
  return { certificate, pools }
}
