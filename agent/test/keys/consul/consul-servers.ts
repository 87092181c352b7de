/**
 * The servers that HashiCorp's tests start as `consul agent`. Each is a cluster of one node with an empty store.
 *
 *     test ── consul agent -config-file F ── socket ── this file ── starts a node on the ports in F
 *       └──── HTTP ── port `http` of F ── forwarded ── nginx ── agent
 */

import { once } from 'node:events'
import { rmSync } from 'node:fs'
import {
  createServer as createHttpServer,
  type IncomingMessage,
  type ServerResponse,
} from 'node:http'
import { connect, createServer, type Server, type Socket } from 'node:net'
import { join } from 'node:path'
import { json } from 'node:stream/consumers'
import { pipeline } from 'node:stream/promises'
import { DEFAULT_SHAPE, type NodePlace, placeOf } from '../../../../scripts/lib/layout.ts'
import { down, up } from '../../../../scripts/lib/operations.ts'

/** The part of Consul's configuration file that matters here. The tests reserve each port for its server. */
interface ServerConfig {
  readonly node_name: string
  readonly ports: Readonly<Record<'http' | 'https' | 'serf_lan' | 'server', number>>
  /** `unix://` and a path, instead of the port `http` */
  readonly addresses: { readonly http?: string }
}

/**
 * Before each test, HashiCorp's suite waits for parts of Consul that are not offered here: certificates of its service
 * mesh, and the health check of the node. It uses a new connection for each of these requests.
 */
const SETUP_ANSWERS: readonly (readonly [string, object])[] = [
  ['GET /v1/agent/connect/ca/roots ', { ActiveRootID: 'none', Roots: [{}] }],
  ['GET /v1/health/node/', [{ CheckID: 'serfHealth' }]],
]

export class ConsulServers {
  readonly #directory: string
  readonly #server = createHttpServer((request, response) => {
    const served = this.#serve(request, response).catch(error => response.end(String(error)))
    this.#running.add(served)
    void served.finally(() => this.#running.delete(served))
  })
  readonly #running = new Set<Promise<unknown>>()
  #count = 0

  /** @param directory an existing one */
  constructor(directory: string) {
    this.#directory = directory
  }

  /** for the program `consul` in the folder `go-client` */
  get socket(): string {
    return join(this.#directory, 'servers.sock')
  }

  async listen(): Promise<void> {
    await new Promise<void>(resolve => this.#server.listen(this.socket, resolve))
  }

  async close(): Promise<void> {
    this.#server.close()
    this.#server.closeAllConnections()
    await Promise.all(this.#running)
  }

  /** Runs a server until its client closes the connection. */
  async #serve(request: IncomingMessage, response: ServerResponse): Promise<void> {
    const closed = new Promise(resolve => response.once('close', resolve))
    const config = (await json(request)) as ServerConfig
    const directory = join(this.#directory, String(this.#count++))
    const node = nodeOf(directory, config)
    const started = up({ directory, shape: SHAPE, nodes: [node], edges: [] })
    const forwarder = forward(node.gatewayPort, started)
    const { http = '' } = config.addresses
    forwarder.listen(
      http === '' ? { host: '127.0.0.1', port: config.ports.http } : { path: http.slice(7) },
    )
    try {
      await started
      await closed
    } finally {
      forwarder.close()
      await down(directory)
      rmSync(directory, { recursive: true, force: true })
    }
  }
}

const SHAPE = { ...DEFAULT_SHAPE, nodes: 1, inMemory: true, compiler: 'none' } as const

function nodeOf(directory: string, { node_name: id, ports }: ServerConfig): NodePlace {
  const [node] = placeOf(directory, SHAPE).nodes as [NodePlace]
  const { https: gatewayPort, serf_lan: httpPort, server: raftPort } = ports
  return { ...node, id, gatewayPort, httpPort, raftPort }
}

/** Accepts connections at once, and serves them when the server has started. */
function forward(port: number, started: Promise<unknown>): Server {
  const serve = async (client: Socket): Promise<void> => {
    const [first]: Buffer[] = await once(client, 'data')
    client.pause()
    await started
    const line = String(first)
    const known = SETUP_ANSWERS.find(([start]) => line.startsWith(start))
    if (known !== undefined) {
      client.end(`HTTP/1.0 200 OK\r\n\r\n${JSON.stringify(known[1])}`)
      return
    }
    client.unshift(first)
    const gateway = connect({ port, host: '127.0.0.1', allowHalfOpen: true })
    await Promise.all([pipeline(client, gateway), pipeline(gateway, client)])
  }
  return createServer({ allowHalfOpen: true }, client => {
    // Either side may break the connection at any time.
    client.on('error', () => client.destroy())
    serve(client).catch(() => client.destroy())
  })
}
