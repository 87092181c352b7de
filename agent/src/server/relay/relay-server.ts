/**
 * The relay passes nginx's requests to the agent of another member while the agent on this host is down.
 *
 *   nginx --unix socket--> relay-server.ts --> agent-finder.ts --> member-agent.ts --> agent-link.ts --> an agent
 *                                              who is there,                           a stream of an authenticated
 *                                              who leads                               connection, or plain HTTP
 *
 * The visitors of state machines have a socket of their own: see `visitor-relay.ts`. The rest is about the store's port.
 *
 * It changes neither request nor response, so the agent that answers checks tokens and keeps the promises of a read. If it
 * cannot help, it fails as an agent would. nginx then decides how long the client waits, and words the error:
 *
 *   no agent has executed the write          421: nginx may send it again
 *   a write was sent and got no response       closes the connection: nginx repeats it only if it has an Idempotency-Key
 *   no agent answers a read                  closes the connection
 *   a read of a machine got no response      closes the connection, and asks no other agent: the read may have ended this one
 *   no agent has executed such a read        421, as a stopping agent does: nginx may send it again
 *
 * What must never happen: a write that may have been executed is sent again or answered 421 (`forwarder.ts` has an
 * example); or a client gets the rights of the member whose credentials carry its request.
 */

import { createServer, type IncomingMessage, type ServerResponse } from 'node:http'
import type { Socket } from 'node:net'
import { buffer } from 'node:stream/consumers'
import { setTimeout as sleep } from 'node:timers/promises'
import {
  CONNECTIONS_MAX,
  clearSocketPath,
  closeListener,
  listen,
  MISDIRECTED,
  waitUntilEmpty,
} from '../../lib/os/sockets.ts'
import type { VisitorSocket } from '../../lib/os/visitor-socket.ts'
import { isEventStream } from '../../lib/pure/event-stream.ts'
import type { Logger } from '../../lib/pure/logger.ts'
import { endWithWorker, WORKER_HEADER } from '../../nginx/old-workers.ts'
import { VERDICT_HEADER } from '../../types/machine-requests.ts'
import { AgentFinder, type AgentFinderOptions } from './agent-finder.ts'
import { type Delivery, endToEndHeaders, type RelayedRequest } from './agent-link.ts'
import { VisitorRelay } from './visitor-relay.ts'

export interface RelayOptions extends AgentFinderOptions {
  /** path and permissions of the unix socket on which nginx connects */
  readonly path: string
  readonly mode: number
  /** without it, the visitors of state machines are not relayed */
  readonly visitorSocket?: VisitorSocket
  readonly logger: Logger
}

export interface Relay {
  /** Answers the writes that it has. nginx sends unanswered reads again, and watchers reconnect. */
  close(): Promise<void>
}

/** The same as `$raft_is_write` in nginx's configuration. */
const READ = /^(?:GET|HEAD|OPTIONS) |^POST \/fsm\/[^?]+\/query(?:\?|$)/
/** The same as `$raft_for_module`. */
const FOR_MACHINE = /^\/fsm\/(?!sql\/|level-kv\/)/
/** How long a request waits here for an agent: enough for a leader to hand over. */
const REROUTE_MS = 500
const PAUSE_MS = 25
const ATTEMPTS_MAX = 16
/** nginx lets no more than these pass. */
const BODY_BYTES_MAX = 1024 * 1024
const HEAD_BYTES_MAX = 64 * 1024
/** Longer than nginx keeps idle connections. */
const KEEPALIVE_MS = 75_000
const CLOSE_GRACE_MS = 3_000
const LOG_INTERVAL_MS = 60_000

/** Watches of keys and of queries. */
const eventStreams = new WeakSet<ServerResponse>()

/** @throws Error if the path is too long for a unix socket, or another process listens on it */
export async function startRelay(options: RelayOptions): Promise<Relay> {
  const { path, mode, logger, visitorSocket } = options
  const finder = new AgentFinder(options)
  const connections = new Set<Socket>()
  const reads = new Set<ServerResponse>()
  let loggedAt = Number.NEGATIVE_INFINITY
  const server = createServer({ maxHeaderSize: HEAD_BYTES_MAX, keepAliveTimeout: KEEPALIVE_MS })
  server.maxConnections = CONNECTIONS_MAX
  server.on('connection', socket => keepWhileOpen(connections, socket))
  server.on('request', (incoming, outgoing) => {
    if (performance.now() - loggedAt > LOG_INTERVAL_MS) {
      loggedAt = performance.now()
      logger.warn(
        {},
        'the agent on this host does not answer nginx, so the relay passes requests to the other members',
      )
    }
    const kind = READ.test(`${incoming.method} ${incoming.url}`) ? 'read' : 'write'
    if (kind === 'read') keepWhileOpen(reads, outgoing)
    serve(finder, kind, incoming, outgoing).catch((error: unknown) => {
      if (incoming.complete)
        logger.warn(
          { err: error },
          'cannot relay a request from nginx to another node, so the request fails',
        )
      outgoing.destroy()
    })
  })
  const visitors = visitorSocket && new VisitorRelay(visitorSocket, finder)
  await clearSocketPath(path)
  await visitors?.open(mode)
  await listen(server, { path }, mode)
  return {
    async close() {
      const visitorsLeft = visitors?.close()
      await closeListener(server)
      for (const outgoing of reads) if (!outgoing.headersSent || isWatch(outgoing)) cut(outgoing)
      const sweeps = setInterval(() => server.closeIdleConnections(), PAUSE_MS)
      await waitUntilEmpty(connections, CLOSE_GRACE_MS)
      clearInterval(sweeps)
      server.closeAllConnections()
      await visitorsLeft
      finder.close()
    },
  }
}

function keepWhileOpen<Item extends NodeJS.EventEmitter>(open: Set<Item>, item: Item): void {
  open.add(item)
  item.once('close', () => open.delete(item))
}

async function serve(
  finder: AgentFinder,
  kind: 'read' | 'write',
  incoming: IncomingMessage,
  outgoing: ServerResponse,
): Promise<void> {
  const { method = '', url: target = '' } = incoming
  if (target === '/status?brief=1') return answerWhoLeads(finder, outgoing)
  const { 'content-length': length = '0', 'transfer-encoding': coding } = incoming.headers
  if (coding !== undefined || Number(length) > BODY_BYTES_MAX) {
    outgoing.writeHead(coding === undefined ? 413 : 411, { Connection: 'close' }).end()
    return
  }
  const left = new AbortController()
  outgoing.once('close', () => incoming.socket.destroyed && left.abort())
  const body = length === '0' && method === 'GET' ? null : await buffer(incoming)
  const headers = endToEndHeaders(incoming, 'content-length', WORKER_HEADER)
  const request = { method, target, headers, body }
  const delivery = await sendToAnyAgent(finder, kind, request, left.signal)
  if (typeof delivery !== 'string') passResponse(delivery, outgoing)
  else if (kind === 'write' && delivery === 'unsent') outgoing.writeHead(421).end()
  else if (FOR_MACHINE.test(target) && delivery === 'unsent') incoming.socket.end(MISDIRECTED)
  else outgoing.destroy()
}

/** In the form of an agent's brief status; 503 if no agent answers. The relay is not a node, so it has no id. */
async function answerWhoLeads(finder: AgentFinder, outgoing: ServerResponse): Promise<void> {
  const member = (await finder.find('write', 0))?.member
  const leader = member === undefined ? null : { id: member.id, http: member.address }
  outgoing.writeHead(finder.reachesAgents ? 200 : 503, { 'Content-Type': 'application/json' })
  outgoing.end(JSON.stringify({ me: { id: '' }, leader }))
}

/** @returns `unsent` also if agents have refused the request without executing it */
async function sendToAnyAgent(
  finder: AgentFinder,
  kind: 'read' | 'write',
  request: RelayedRequest,
  signal: AbortSignal,
): Promise<Delivery> {
  const mayRepeatLost = kind === 'read' && !FOR_MACHINE.test(request.target)
  let agent = await finder.find(kind, REROUTE_MS)
  for (let attempt = 0; attempt < ATTEMPTS_MAX && agent !== null && !signal.aborted; attempt++) {
    const delivery = await agent.send(request, signal)
    if (signal.aborted || !mayRepeat(delivery, mayRepeatLost)) return delivery
    await sleep(PAUSE_MS)
    agent.forgetReport()
    const next = await finder.find(kind, REROUTE_MS)
    const isStillBest = next === null || next === agent
    agent = next
    if (typeof delivery === 'string') continue
    // Unless the agent is stopping, its 503 has a reason that the client should know.
    if (delivery.statusCode === 503 && isStillBest) return delivery
    delivery.destroy()
  }
  return 'unsent'
}

/** 421 and 503 both mean that the agent has not executed the request, unless a state machine's route has returned that 503 itself. */
function mayRepeat(delivery: Delivery, mayRepeatLost: boolean): boolean {
  if (typeof delivery === 'string') return mayRepeatLost || delivery === 'unsent'
  const { statusCode, headers } = delivery
  return statusCode === 421 || (statusCode === 503 && headers[VERDICT_HEADER] === undefined)
}

function passResponse(response: IncomingMessage, outgoing: ServerResponse): void {
  if (response.destroyed) {
    outgoing.destroy()
    return
  }
  outgoing.writeHead(response.statusCode ?? 502, endToEndHeaders(response))
  if (isEventStream(response.headers['content-type'])) {
    eventStreams.add(outgoing)
    outgoing.flushHeaders()
    endWithWorker(outgoing.req, outgoing, () => cut(outgoing))
  }
  response.once('close', () => response.readableEnded || cut(outgoing))
  // An event may still arrive after `cut`.
  outgoing.on('error', () => {})
  outgoing.once('close', () => response.destroy())
  response.pipe(outgoing)
}

function isWatch(outgoing: ServerResponse): boolean {
  return eventStreams.has(outgoing)
}

/** A watch ends in good order, and its client resumes it. Any other incomplete response must not look complete. */
function cut(outgoing: ServerResponse): void {
  if (isWatch(outgoing)) outgoing.end()
  else outgoing.destroy()
}
