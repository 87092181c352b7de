/** `/fsm/<name>/…`: the HTTP routes of a state machine that a user wrote. */
import type { IncomingMessage } from 'node:http'
import { type MachineHost, Unserved, type WebApp } from '../machine/plugin/api.ts'
import { NotServing } from '../node/node-api.ts'
import { readBody } from './body.ts'
import { type Api, bodyLimits, type Exchange, failureReply, refuseRequest } from './exchange.ts'
import { awaitConsistency, idempotencyOf, patienceOf } from './read-write.ts'
import {
  isRefusal,
  notServingProblem,
  OUTCOME_PROBLEMS,
  outcomeReply,
  problemReply,
  type Reply,
  raftHeaders,
  refuse,
  type TextReply,
  toResponse,
} from './reply.ts'

/** What belongs to a request of the fetch API that was passed to the plugin. */
interface PluginExchange {
  readonly exchange: Exchange<IncomingMessage>
  /** index of the newest log entry that the response shows */
  shown: number
  /** a command of this request has been applied */
  hasWritten: boolean
}

type PluginExchanges = WeakMap<Request, PluginExchange>

/** Headers about the client's connection, not about its request. */
const HOP_BY_HOP = ['connection', 'keep-alive', 'transfer-encoding', 'upgrade', 'te', 'trailer']

/** Returns the handler of all `/fsm/` routes. The limits for requests and bodies hold for plugins too. */
export function createPluginHandler(
  api: Api,
): (exchange: Exchange<IncomingMessage>) => Promise<Response> {
  const { plugin } = api
  if (plugin === null || plugin.routes === null) {
    return exchange => Promise.resolve(toResponse(missingReply(api, exchange)))
  }
  const exchanges: PluginExchanges = new WeakMap()
  const app = plugin.routes(hostOf(api, exchanges))
  const prefix = `/fsm/${plugin.name}/`
  return async exchange => {
    if (!exchange.target.path.startsWith(prefix)) return toResponse(missingReply(api, exchange))
    try {
      const handle = () => serve({ api, app, exchanges, prefix }, exchange)
      return await (api.tracer?.serve(exchange.incoming, prefix, handle) ?? handle())
    } catch (error) {
      return error instanceof Unserved ? error.getResponse() : toResponse(failureReply(api, error))
    }
  }
}

interface PluginApp {
  readonly api: Api
  readonly app: WebApp
  readonly exchanges: PluginExchanges
  /** `/fsm/<name>/` */
  readonly prefix: string
}

async function serve(pluginApp: PluginApp, exchange: Exchange<IncomingMessage>): Promise<Response> {
  const { api, app, exchanges, prefix } = pluginApp
  const { incoming, target } = exchange
  const method = incoming.method ?? 'GET'
  const body = await readBody(incoming, bodyLimits(api))
  if (isRefusal(body)) return toResponse(refuseRequest(api, incoming, body))
  const url = `http://agent/${target.path.slice(prefix.length)}${target.search}`
  const hasNoBody = method === 'GET' || method === 'HEAD'
  const request = new Request(url, {
    method,
    headers: headersOf(exchange),
    ...(hasNoBody ? {} : { body }),
  })
  const pluginExchange: PluginExchange = {
    exchange,
    shown: api.node.status().appliedIndex,
    hasWritten: false,
  }
  exchanges.set(request, pluginExchange)
  const response = await app.fetch(request)
  const headers = new Headers(response.headers)
  const own = raftHeaders(api.node.status(), pluginExchange.shown)
  for (const [name, value] of Object.entries(own)) headers.set(name, value)
  if (!headers.has('Cache-Control')) headers.set('Cache-Control', 'no-store')
  const { status, statusText } = response
  return new Response(response.body, { status, statusText, headers })
}

function headersOf({ incoming }: Exchange<IncomingMessage>): Headers {
  const headers = new Headers()
  for (const [name, values] of Object.entries(incoming.headersDistinct)) {
    if (HOP_BY_HOP.includes(name)) continue
    for (const value of values ?? []) headers.append(name, value)
  }
  return headers
}

function hostOf(api: Api, exchanges: PluginExchanges): MachineHost {
  const exchangeOf = (request: Request): PluginExchange => {
    const pluginExchange = exchanges.get(request)
    if (pluginExchange === undefined)
      throw new TypeError('pass the Request object that the route got, not a copy of it')
    return pluginExchange
  }
  return {
    async propose(request, command, requested = command) {
      const pluginExchange = exchangeOf(request)
      const idempotency = idempotencyOf(pluginExchange.exchange.head.idempotencyKey, requested)
      const proposal = api.node.propose(command, idempotency, patienceOf(pluginExchange.exchange))
      api.tracer?.proposed(pluginExchange.exchange.incoming, proposal)
      const outcome = await proposal
      if (outcome.kind === 'applied') pluginExchange.shown = outcome.position.index
      if (outcome.kind !== 'applied' || outcome.result.kind !== 'done') {
        throw failure(api, pluginExchange, outcomeReply(outcome, api.node.status()))
      }
      pluginExchange.hasWritten = true
      return new Uint8Array(outcome.result.value ?? [])
    },
    async query(request, query) {
      const pluginExchange = exchangeOf(request)
      const { target, head } = pluginExchange.exchange
      const consistent = target.query.has('consistent')
      const problem = await awaitConsistency(api, {
        consistent,
        minIndex: head.minIndex,
        maxStaleMs: null,
      })
      if (problem !== null) throw failure(api, pluginExchange, problem)
      if (api.plugin === null) throw new TypeError('this cluster runs no plugin')
      const { applied, value } = await api.plugin.query(query).catch(notServed(api, pluginExchange))
      pluginExchange.shown = applied.index
      return new Uint8Array(value)
    },
    status() {
      const { id, leader, appliedIndex, featureLevel } = api.node.status()
      return { node: id, leader, appliedIndex, featureLevel }
    },
  }
}

/** Turns the error of a quarantined node into one that Hono answers with its reason. */
function notServed(api: Api, pluginExchange: PluginExchange): (error: unknown) => never {
  return error => {
    if (!(error instanceof NotServing)) throw error
    const reply = problemReply(notServingProblem(error.message), api.node.status())
    throw failure(api, pluginExchange, reply)
  }
}

/** 421 and 503 promise that nothing was changed, so gateways and clients would send a request again that has written. */
function failure(api: Api, { hasWritten }: PluginExchange, reply: TextReply): Unserved {
  if (!hasWritten || (reply.status !== 421 && reply.status !== 503)) return unserved(reply)
  const detail = 'a command of this request was applied, but this node could not finish the request'
  return unserved(problemReply({ ...OUTCOME_PROBLEMS.unknown, detail }, api.node.status()))
}

function unserved(reply: TextReply): Unserved {
  const { code, detail } = JSON.parse(reply.body) as { code: string; detail: string }
  return new Unserved({ status: reply.status, code, detail }, () => toResponse(reply))
}

export function missingReply(api: Api, { incoming }: Exchange<IncomingMessage>): Reply {
  const { plugin } = api
  const detail =
    plugin === null
      ? 'this cluster stores keys; /fsm/ is only for state machines of your own'
      : `this cluster runs the state machine ${plugin.name}, ${plugin.routes === null ? 'which has no HTTP routes' : `whose routes are under /fsm/${plugin.name}/`}`
  return refuseRequest(api, incoming, refuse(404, 'NOT_FOUND', detail))
}
