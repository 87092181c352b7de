/** A gateway with few connections, a backend that misbehaves on request, and a healthy site beside it. */
import { once } from 'node:events'
import { readFileSync, writeFileSync } from 'node:fs'
import http from 'node:http'
import { type AddressInfo, connect, createServer, type Server, type Socket } from 'node:net'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import type { Test } from 'tap'
import { gatewayErrorLog } from '../../../../../scripts/lib/gateway-server.ts'
import { listen } from '../../../../src/lib/os/sockets.ts'
import type { Site } from '../../../../src/sites/model/sites/site.ts'
import { USER_AGENT } from '../../../../src/sites/pools/probe.ts'
import { succeed } from '../../certificates/sites.ts'
import { Served } from '../served.ts'

export const HEALTHY = 'healthy.example'
const PAUSE_MS = 50

export interface Limits {
  readonly workers: number
  readonly connections: number
  /** for nginx's temporary files */
  readonly directory?: string
}

export class Host {
  readonly gateway: Served
  readonly limits: Limits
  /** those that nginx has to the pool `hung` */
  readonly waiting = new Set<Socket>()
  hungUrl = ''
  readonly #visitors = new Set<Socket>()
  /** of the pool `hung` */
  #state: 'down' | 'hanging' = 'down'

  constructor(gateway: Served, limits: Limits) {
    this.gateway = gateway
    this.limits = limits
  }

  /**
   * Its pool `hung` never responds, whatever the protocol. Its pool `app` responds with `?bytes=N` bytes,
   * and redirects `/download` to `/internal`.
   */
  static async start(t: Test, limits: Limits): Promise<Host> {
    const host = new Host(await Served.start(t), limits)
    const hung = createServer(socket => {
      host.waiting.add(socket.resume())
      // The agent asks a backend that seems to hang for its start page. That request does not pass nginx.
      socket.once('data', data => data.includes(USER_AGENT) && host.waiting.delete(socket))
      if (host.#state === 'down') socket.destroy()
      socket.on('error', () => {}).on('close', () => host.waiting.delete(socket))
    })
    t.teardown(() => host.release())
    const silent = await addressOf(t, hung)
    await host.configure(text =>
      text
        .replace(/worker_processes \d+/, `worker_processes ${limits.workers}`)
        .replace(/worker_connections \d+/, `worker_connections ${limits.connections}`)
        .replace('http {', '$& client_body_timeout 10m; send_timeout 10m;')
        .replace(/\S+(?=\/tmp\/(?:body|proxy);)/g, prefix => limits.directory ?? prefix),
    )
    await host.gateway.write({
      'pool/app': { servers: [{ address: await addressOf(t, http.createServer(respond)) }] },
      'pool/other': { servers: [{ address: await addressOf(t, http.createServer(respond)) }] },
      'pool/hung': { servers: [{ address: silent }] },
      [`site/${HEALTHY}`]: { tls: 'off', pool: 'other', cache: '1h' },
    })
    host.hungUrl = `http://${silent}/`
    return host
  }

  async configure(edit: (text: string) => string): Promise<void> {
    const { node } = this.gateway
    const main = join(node.prefix, 'nginx.conf')
    writeFileSync(main, edit(readFileSync(main, 'utf8')))
    await succeed([node], 'rules', 'compile')
  }

  /** The site exists until the end of the test. */
  async add(t: Test, name: string, site: Site): Promise<void> {
    await this.gateway.write({ [`site/${name}`]: { tls: 'off', ...site } })
    this.#state = 'hanging'
    t.teardown(async () => {
      // nginx repeats a GET whose connection is closed.
      this.#state = 'down'
      this.release()
      await this.gateway.write({ [`site/${name}`]: null })
    })
  }

  /** A visitor who reads only the first bytes. It leaves if they are a refusal. */
  async visit(name: string, target: string, headers = ''): Promise<Visitor> {
    const socket = connect(this.gateway.ports.http, this.gateway.node.host)
    const visitor: Visitor = { socket, status: null }
    this.#visitors.add(socket.on('error', () => {}))
    socket.once('data', data => {
      visitor.status = Number(`${data.subarray(9, 12)}`)
      if (visitor.status >= 400) socket.destroy()
      else socket.pause()
    })
    await once(socket, 'connect')
    socket.write(`${target} HTTP/1.1\r\nHost: ${name}\r\n${headers}\r\n`)
    return visitor
  }

  /** Runs `work` while a visitor asks the healthy site and writes to the store. None of these requests may fail. */
  async beside(t: Test, work: () => Promise<void>): Promise<void> {
    const statuses = new Set<string>()
    const state = { isWorking: true }
    const visiting = (async () => {
      for (let isLast = false; !isLast; await sleep(PAUSE_MS)) {
        isLast = !state.isWorking
        for (const status of await this.#askNeighbours()) statuses.add(status)
      }
    })()
    try {
      await work()
    } finally {
      state.isWorking = false
      await visiting
    }
    t.strictSame([...statuses].sort(), ['site 200', 'store 200'], 'the others lose no request')
    const log = readFileSync(gatewayErrorLog(this.gateway.node), 'utf8')
    t.notMatch(log, /worker_connections are not enough|Too many open files|No space left/)
  }

  release(): void {
    for (const socket of [...this.#visitors, ...this.waiting]) socket.destroy()
    this.#visitors.clear()
  }

  async #askNeighbours(): Promise<string[]> {
    const { host, gatewayPort } = this.gateway.node
    const upload = { method: 'POST', body: 'x'.repeat(200_000) }
    const write = http.request({
      host,
      port: gatewayPort,
      method: 'PUT',
      path: '/v1/kv/a',
      agent: false,
    })
    const [site, store] = await Promise.all([
      this.gateway.status(`http://${HEALTHY}/`, upload).catch(String),
      once(write.end('1'), 'response').then(([response]) => response.resume().statusCode, String),
    ])
    return [`site ${site}`, `store ${store}`]
  }
}

export interface Visitor {
  readonly socket: Socket
  /** null: no response so far */
  status: number | null
}

export function countWith(visitors: readonly Visitor[], wanted: number | null): number {
  return visitors.filter(({ status }) => status === wanted).length
}

const CHUNK = Buffer.alloc(2 ** 16)

function respond(request: http.IncomingMessage, response: http.ServerResponse): void {
  let left = Number(/bytes=(\d+)/.exec(request.url ?? '')?.[1] ?? 2)
  const send = (): void => {
    while (left > 0) {
      const chunk = CHUNK.subarray(0, left)
      left -= chunk.length
      if (!response.write(chunk)) return
    }
    response.end()
  }
  request.resume().on('end', () => {
    if (request.url === '/download') response.setHeader('X-Accel-Redirect', '/internal')
    response.setHeader('Content-Length', left).on('drain', send)
    send()
  })
}

async function addressOf(t: Test, server: Server): Promise<string> {
  await listen(server, { host: '127.0.0.1', port: 0 })
  server.on('connection', socket => socket.unref())
  t.teardown(() => void server.close().unref())
  return `127.0.0.1:${(server.address() as AddressInfo).port}`
}
