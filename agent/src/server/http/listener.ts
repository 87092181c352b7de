import type { IncomingMessage, ServerResponse } from 'node:http'
import { Socket } from 'node:net'
import {
  type Api,
  type Exchange,
  failureReply,
  refuseRequest,
  type StreamHandler,
} from '../../platform/http/exchange.ts'
import { CLIENT_LEFT } from '../../platform/http/http-metrics.ts'
import { isRefusal, type Reply, refuse } from '../../platform/http/reply.ts'
import { type Received, receiveRequest, runHandler } from './admission.ts'
import type { Connections } from './connections.ts'
import { corsHeaders } from './cors.ts'

/** Serves `/fsm/` in a cluster made with `--machine`. */
export type EngineHandler = (
  exchange: Exchange<IncomingMessage>,
  outgoing: ServerResponse,
) => Promise<void>

export interface ListenerOptions {
  readonly serveEngine: EngineHandler | null
  readonly api: Api
  readonly connections: Connections
  /** Whether the server is closing, so that responses must end their connections. */
  readonly closing: () => boolean
}

export type Listener = (incoming: IncomingMessage, outgoing: ServerResponse) => void

/** Answers the requests that Node's HTTP server reads: all that the fast path does not serve. */
export function createListener({
  api,
  connections,
  closing,
  serveEngine,
}: ListenerOptions): Listener {
  const send = (incoming: IncomingMessage, outgoing: ServerResponse, reply: Reply): void => {
    const { Connection: connection } = reply.headers
    if (closing() || connection === 'close') outgoing.shouldKeepAlive = false
    outgoing.writeHead(reply.status, reply.headers)
    outgoing.end(incoming.method === 'HEAD' || reply.body === '' ? undefined : reply.body)
    connections.responseEnded(incoming, outgoing)
  }

  const stream = async (
    exchange: Exchange<IncomingMessage>,
    outgoing: ServerResponse,
    handler: StreamHandler,
  ): Promise<void> => {
    const { incoming } = exchange
    const closed = new Promise(resolve => outgoing.once('close', resolve))
    const result = await streamResult(api, exchange, outgoing, handler)
    if (result !== null) {
      send(incoming, outgoing, isRefusal(result) ? refuseRequest(api, incoming, result) : result)
      return
    }
    await closed
    connections.responseEnded(incoming, outgoing)
  }

  const serve = async (
    exchange: Exchange<IncomingMessage>,
    outgoing: ServerResponse,
  ): Promise<void> => {
    const { incoming, endpoint } = exchange
    const { handler } = endpoint
    if (endpoint.stream !== null) return stream(exchange, outgoing, endpoint.stream)
    limitSendTime(outgoing, api.limits.sendStallMs)
    if (handler !== null) {
      const reply = await runHandler(api, handler, exchange)
      return send(incoming, outgoing, endpoint.fast === null ? inLowerCase(reply) : reply)
    }
    if (serveEngine === null)
      return send(incoming, outgoing, inLowerCase(missingReply(api, exchange)))
    if (closing()) outgoing.shouldKeepAlive = false
    await serveEngine(exchange, outgoing)
    connections.responseEnded(incoming, outgoing)
  }

  const start = (incoming: IncomingMessage, outgoing: ServerResponse): void => {
    const cors = corsHeaders(api, incoming.headers.origin)
    // `writeHead` adds them to every response, whoever writes it.
    if (cors !== null) outgoing.setHeaders(new Map(Object.entries(cors)))
    const received = receiveRequest(api, incoming)
    if (!(received instanceof Promise)) answer(incoming, outgoing, received)
    else {
      received
        // The client may have left meanwhile.
        .then(exchange => incoming.socket.destroyed || answer(incoming, outgoing, exchange))
        .catch((error: unknown) => abort(api, incoming, error))
    }
  }

  const answer = (incoming: IncomingMessage, outgoing: ServerResponse, exchange: Received) => {
    measure(api, outgoing, isRefusal(exchange) ? null : exchange)
    if (isRefusal(exchange)) {
      send(incoming, outgoing, refuseRequest(api, incoming, exchange))
      return
    }
    if (exchange.head.expectsContinue) outgoing.writeContinue()
    serve(exchange, outgoing).catch((error: unknown) => abort(api, incoming, error))
  }

  return (incoming, outgoing) =>
    connections.requestStarted(incoming, () => {
      try {
        // The other agent then sends its request on a new connection, which is authenticated anew.
        if (api.peers.isDistrusted(incoming.socket)) incoming.socket.destroy()
        else start(incoming, outgoing)
      } catch (error) {
        abort(api, incoming, error)
      }
    })
}

/** Counts the request when its response has been sent, or when the client has disconnected. */
function measure(
  { metrics, clientRequests, bodyBudget, replyBudget }: Api,
  outgoing: ServerResponse,
  exchange: Exchange | null,
): void {
  // The page polls. Those requests must not appear in the curves that it shows.
  const isPoll = outgoing.req.method === 'GET' && outgoing.req.url?.startsWith('/ui/') === true
  const route = isPoll ? 'ui' : (exchange?.target.route.name ?? 'refused')
  const { host = '', 'x-raft-gateway': gateway = '', 'x-raft-hop': hop } = outgoing.req.headers
  const entrance = { host, gateway: String(gateway), hasHop: hop !== undefined }
  const startedAt = performance.now()
  metrics.inFlight++
  outgoing.once('close', () => {
    metrics.inFlight--
    bodyBudget.release(outgoing.req)
    replyBudget.release(outgoing.req)
    const code = outgoing.headersSent ? outgoing.statusCode : CLIENT_LEFT
    const seconds = (performance.now() - startedAt) / 1000
    metrics.requestEnded(route, outgoing.req.method ?? '', { code, seconds })
    if (exchange !== null && !isPoll) clientRequests?.count(exchange, entrance, code, seconds)
  })
}

/** For a response that could not be written: all that is left is to close the connection. */
function abort(api: Api, incoming: IncomingMessage, error: unknown): void {
  api.log.error(
    { err: error },
    "a response could not be written, so the client's connection is closed",
  )
  incoming.socket.destroy()
}

async function streamResult(
  api: Api,
  exchange: Exchange<IncomingMessage>,
  outgoing: ServerResponse,
  handler: StreamHandler,
): Promise<Awaited<ReturnType<StreamHandler>>> {
  try {
    return await handler(api, exchange, outgoing)
  } catch (error) {
    return failureReply(api, error)
  }
}

/** The names of headers in lower case, as the operators' routes have always sent them. */
function inLowerCase(reply: Reply): Reply {
  const pairs = Object.entries(reply.headers).map(([name, value]) => [name.toLowerCase(), value])
  return { ...reply, headers: Object.fromEntries(pairs) }
}

/**
 * Disconnects the client if it reads nothing of the response for `ms`. A response that has nothing to send yet may take
 * longer: a blocking query, or the event stream of an engine.
 */
export function limitSendTime(outgoing: ServerResponse, ms: number): void {
  const { socket } = outgoing
  // Streams between agents have timeouts of their own.
  if (!(socket instanceof Socket)) return
  outgoing.setTimeout(ms, () => {
    if (socket.writableLength > 0) socket.destroy()
  })
  // Before Node's own listener, which sets the timeout of the idle connection.
  outgoing.prependOnceListener('finish', () => outgoing.setTimeout(0))
}

export function missingReply(api: Api, { incoming }: Exchange<IncomingMessage>): Reply {
  const { engine } = api
  const detail =
    engine === null
      ? 'this cluster stores keys; /fsm/ is only for state machines of your own'
      : `this cluster runs the engine ${engine.name}, ${engine.routes === null ? 'which has no HTTP routes' : `whose routes are under /fsm/${engine.name}/`}`
  return refuseRequest(api, incoming, refuse(404, 'NOT_FOUND', detail))
}
