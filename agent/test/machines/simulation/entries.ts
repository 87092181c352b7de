/** Stands in for an agent's HTTP servers and its client: connects the product's three entries with the simulated network. */
import type { IncomingMessage, ServerResponse } from 'node:http'
import { Readable } from 'node:stream'
import { RequestFailed } from '../../../src/lib/os/http-request.ts'
import { sendBody } from '../../../src/machines/agent/entries/client-replies.ts'
import { MACHINE_ROUTE } from '../../../src/machines/agent/entries/client-route.ts'
import { visitorReply } from '../../../src/machines/agent/entries/visitors/replies.ts'
import { readVisit } from '../../../src/machines/agent/entries/visitors/visit.ts'
import { Visitors } from '../../../src/machines/agent/entries/visitors/visitors.ts'
import { LEADER_ROUTE } from '../../../src/machines/agent/leader/leader-route.ts'
import type { DeployedMachine } from '../../../src/machines/agent/machine.ts'
import type { Machines } from '../../../src/machines/agent/machines.ts'
import { callerIdOf } from '../../../src/machines/shared/caller-id.ts'
import type { Api, Exchange, Handlers } from '../../../src/platform/http/exchange.ts'
import { HostUsers } from '../../../src/platform/http/host-users.ts'
import { HTTP_LIMITS } from '../../../src/platform/http/limits.ts'
import { MemoryBudget } from '../../../src/platform/http/memory-budget.ts'
import { isRefusal, refuse } from '../../../src/platform/http/reply.ts'
import type { Headers, Outgoing } from './network.ts'
import type { World } from './world.ts'

const RIGHTS = { accessor: 'client', name: 'client', unrestricted: true, scopes: { list: [] } }
const TOKEN_ENDED = refuse(403, 'BAD_TOKEN', 'this token has ended')
const NEVER_ABORTED = new AbortController().signal

export interface HttpRequest {
  readonly method: string
  readonly path: string
  readonly headers: Headers
  readonly body?: Buffer
}

interface Post extends Omit<HttpRequest, 'body'> {
  readonly signal: AbortSignal
  read(incoming: IncomingMessage): Promise<void>
}

export class Entries {
  readonly api: Api
  readonly visitors: Visitors
  readonly #world: World
  readonly #fsm: Handlers
  readonly #leader: Handlers

  constructor(world: World, node: Api['node'], machine: DeployedMachine) {
    this.#world = world
    const machines = { get: () => machine, count: 1 } as unknown as Machines
    this.visitors = new Visitors(machines)
    const peers = {
      insecure: true,
      edgeOf: () => null,
      peerOf: () => null,
      send: ({ id }: { id: string }, post: Post, body: Buffer) => this.#send(id, post, body),
    }
    const budget = new MemoryBudget(2 ** 30)
    this.api = {
      node,
      peers,
      limits: HTTP_LIMITS,
      bodyBudget: budget,
      replyBudget: budget,
      // So the binding of keys changes with the feature level.
      acl: { enabled: false },
      hostUsers: new HostUsers(null),
      tracer: null,
      closing: NEVER_ABORTED,
      log: { error: ({ err }: { err: unknown }) => world.recorder.noteError(err) },
    } as unknown as Api
    const binding = { service: { machines, visitors: this.visitors }, off: null } as never
    this.#fsm = MACHINE_ROUTE.bind(binding)
    this.#leader = LEADER_ROUTE.bind(binding)
  }

  /** As visitors/server.ts does it. */
  async serveVisitor(given: HttpRequest, outgoing: Outgoing): Promise<void> {
    const incoming = incomingOf(given, outgoing)
    const visit = readVisit(incoming)
    if (isRefusal(visit)) throw new Error(visit.detail)
    const { request, kind, name } = visit
    const holder = { machine: name, caller: callerIdOf(request) }
    const waitLimit = { waitMs: null, connection: outgoing.socket }
    const client = { kind, holder, waitLimit, mayRead: () => true }
    const asking = { request, client, outgoing, token: null }
    const answer = await this.visitors.serve(this.api, visit, asking)
    const { status, headers, body } = visitorReply(answer, incoming)
    outgoing.writeHead(status, headers).flushHeaders()
    if (typeof body === 'string') outgoing.end(body, 'latin1')
    else sendBody(body, outgoing as unknown as ServerResponse)
  }

  serveClient(request: HttpRequest, outgoing: Outgoing): Promise<void> {
    return this.#serve(this.#fsm, request, outgoing)
  }

  async #serve({ stream }: Handlers, request: HttpRequest, outgoing: Outgoing): Promise<void> {
    const idempotencyKey = request.headers['idempotency-key'] ?? null
    const exchange = {
      incoming: incomingOf(request, outgoing),
      target: { path: request.path, search: '', query: new Map(), route: MACHINE_ROUTE },
      head: { token: null, idempotencyKey, minIndex: null, waitMs: null },
      caller: { rights: () => (this.#world.hasStoreTokenEnded ? TOKEN_ENDED : RIGHTS) },
    } as unknown as Exchange<IncomingMessage>
    const reply = await stream?.(this.api, exchange, outgoing as unknown as ServerResponse)
    if (!reply) return
    if (isRefusal(reply)) throw new Error(reply.detail)
    outgoing.writeHead(reply.status, reply.headers).end(reply.body)
  }

  #send(to: string, { read, signal, ...head }: Post, body: Buffer): Promise<void> {
    const { network } = this.#world
    const server = this.#world.agentOf(to)
    if (server.isOver || network.refusesConnection())
      return Promise.reject(new RequestFailed('refused', { wasConnected: false }))
    const { entries } = server
    const headers = { 'content-length': String(body.length) }
    return new Promise((resolve, reject) => {
      const incoming = new Readable({ read() {} }).on('error', () => {})
      const onBreak = (): void => {
        const error = new RequestFailed('the connection has broken')
        incoming.destroy(error)
        reject(error)
      }
      const close = network.connect(
        { server, isBetweenAgents: true },
        outgoing => void entries.#serve(entries.#leader, { ...head, headers, body }, outgoing),
        {
          onHead(statusCode, headers) {
            const response = Object.assign(incoming, { statusCode, headers })
            read(response as IncomingMessage).then(resolve, reject)
          },
          onData: chunk => incoming.push(chunk),
          onEnd: () => incoming.push(null),
          onBreak,
        },
      )
      incoming.once('close', close)
      signal.addEventListener('abort', onBreak)
    })
  }
}

function incomingOf(
  { method, path, headers, body }: HttpRequest,
  { socket }: Outgoing,
): IncomingMessage {
  const incoming = new Readable({ read() {} })
  if (body) incoming.push(body)
  incoming.push(null)
  const rawHeaders = Object.entries(headers).flat()
  const fields = { method, url: path, headers, rawHeaders, socket, complete: true }
  return Object.assign(incoming, fields) as unknown as IncomingMessage
}
