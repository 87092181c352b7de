/** A mock agent. The test sets the leader that it reports and how it answers requests. */

import { once } from 'node:events'
import http from 'node:http'
import type { AddressInfo, Socket } from 'node:net'

/** Where the request was received. `relay`: the socket for writes that the agent forwards to other hosts. */
type Via = 'socket' | 'port' | 'relay'

/** `target`: as received, latin1, not decoded. */
export interface ReceivedRequest {
  readonly method: string
  readonly target: string
  readonly headers: http.IncomingHttpHeaders
  readonly body: Buffer
  readonly via: Via
}

export type Behaviour = (arrival: ReceivedRequest, response: http.ServerResponse) => void

/** The answer to `GET /status?brief=1`. */
export interface AgentStatus {
  readonly me: { readonly id: string }
  readonly leader: {
    readonly id: string
    readonly http: string
    readonly gateway: string | null
  } | null
  readonly term: number
  /** makes the answer longer */
  readonly padding?: string
  /** The agent forwards writes to other hosts. */
  readonly relay?: boolean
}

export const answerApplied: Behaviour = (_, response) => {
  response.end('applied\n')
}

export const answerNotLeader: Behaviour = (_, response) => {
  response.writeHead(421).end('not me\n')
}

/** Reads the whole request, then closes the connection without an answer. */
export const closeUnanswered: Behaviour = (_, response) => {
  response.socket?.destroy()
}

export const neverAnswer: Behaviour = () => {}

interface Place {
  readonly port: number
  /** path of the unix socket */
  readonly socket: string
}

/** Servers for the port, the socket, and the socket for forwarded writes. */
async function listen({ port, socket }: Place): Promise<http.Server[]> {
  const servers = [http.createServer(), http.createServer(), http.createServer()]
  const [onPort, onSocket, onRelay] = servers
  if (!onPort || !onSocket || !onRelay) throw new Error('unreachable')
  await once(onPort.listen(port, '127.0.0.1'), 'listening')
  await once(onSocket.listen(socket), 'listening')
  await once(onRelay.listen(`${socket}.relay`), 'listening')
  return servers
}

export class MockAgent {
  readonly requests: ReceivedRequest[] = []
  /** number of requests for the brief status */
  statusRequests = 0
  status: AgentStatus
  behaviour: Behaviour = answerApplied
  /** answers nothing, not even who leads */
  hangs = false
  readonly port: number
  readonly #socket: string
  #servers: http.Server[]
  #sockets = new Set<Socket>()

  private constructor(id: string, { port, socket }: Place, servers: http.Server[]) {
    this.port = port
    this.#socket = socket
    this.status = { me: { id }, leader: null, term: 1 }
    this.#servers = servers
  }

  static async start(id: string, socket: string): Promise<MockAgent> {
    const servers = await listen({ port: 0, socket })
    const { port } = (servers[0] as http.Server).address() as AddressInfo
    const agent = new MockAgent(id, { port, socket }, servers)
    agent.#serveAll()
    return agent
  }

  /** After `stop`. */
  async restart(): Promise<void> {
    this.#servers = await listen({ port: this.port, socket: this.#socket })
    this.#serveAll()
  }

  get address(): string {
    return `127.0.0.1:${this.port}`
  }

  /** Closes port and sockets at once, as if the process was killed. May be called again. */
  async stop(): Promise<void> {
    for (const socket of this.#sockets) socket.destroy()
    const closing = this.#servers.map(server => new Promise(done => server.close(done)))
    await Promise.all(closing)
  }

  #serveAll(): void {
    const via = ['port', 'socket', 'relay'] as const
    for (const [at, server] of this.#servers.entries()) this.#serve(server, via[at] ?? 'port')
  }

  #serve(server: http.Server, via: Via): void {
    server.keepAliveTimeout = 75_000
    server.on('connection', socket => {
      this.#sockets.add(socket)
      socket.on('close', () => this.#sockets.delete(socket))
    })
    server.on('request', (request, response) => {
      const chunks: Buffer[] = []
      request.on('data', (chunk: Buffer) => chunks.push(chunk))
      request.on('end', () => this.#answer(request, Buffer.concat(chunks), { via, response }))
    })
  }

  /** Answers the relay's questions about this agent and its leader; false for other requests. */
  #answersRelay(target: string, response: http.ServerResponse): boolean {
    if (response.req.method !== 'GET') return false
    if (target !== '/readyz?noleader' && target !== '/v1/status/leader') return false
    const { me, leader, term } = this.status
    if (leader !== null) response.setHeader('X-Raft-Leader', leader.id)
    response.writeHead(200, { 'X-Raft-Node': me.id, 'X-Raft-Term': term, 'X-Raft-Index': 1 })
    response.end(JSON.stringify(leader?.http ?? ''))
    return true
  }

  #answer(
    request: http.IncomingMessage,
    body: Buffer,
    { via, response }: { via: Via; response: http.ServerResponse },
  ): void {
    const target = request.url ?? ''
    if (this.hangs || (via === 'port' && this.#answersRelay(target, response))) return
    if (target === '/status?brief=1') {
      this.statusRequests += 1
      response.setHeader('Content-Type', 'application/json')
      if (this.status.leader !== null) response.setHeader('X-Raft-Leader', this.status.leader.id)
      if (this.status.relay) response.setHeader('X-Raft-Relay', 'yes')
      response.end(JSON.stringify(this.status))
      return
    }
    const arrival = { method: request.method ?? '', target, headers: request.headers, body, via }
    this.requests.push(arrival)
    this.behaviour(arrival, response)
  }
}
