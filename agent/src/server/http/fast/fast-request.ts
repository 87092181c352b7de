import type { Socket } from 'node:net'
import { BufferedRequest } from '../../../platform/http/body.ts'
import {
  type Api,
  type Entrance,
  type Exchange,
  type Handler,
  type Pipelining,
  refuseRequest,
  type Target,
} from '../../../platform/http/exchange.ts'
import { type Head, type HeaderName, headFromStrict } from '../../../platform/http/head.ts'
import { CLIENT_LEFT } from '../../../platform/http/http-metrics.ts'
import {
  isRefusal,
  type Refusal,
  type Reply,
  type ReplyHeaders,
} from '../../../platform/http/reply.ts'
import { admitRequest, endpointOf, needsUser, runHandler } from '../admission.ts'
import { corsHeaders } from '../cors.ts'
import type { StrictHead } from './strict-head.ts'

/** A request head and the route it asks for. It stays valid whatever happens to the node meanwhile. */
export interface ParsedRequest {
  readonly strictHead: StrictHead
  readonly pipelining: Pipelining
  readonly parsed: ValidRequest | Refusal
}

interface ValidRequest {
  readonly kind: 'valid'
  readonly head: Head
  readonly target: Target
}

/** A request that the fast path serves, from its start until its response is sent. */
export interface FastRequest {
  readonly request: BufferedRequest
  /** label of the metrics */
  readonly route: string
  readonly entrance: Entrance
  /** monotonic ms */
  readonly startedAt: number
  readonly pipelining: Pipelining
  /** size of head and body */
  readonly bytes: number
  readonly exchange: Exchange | Refusal
  readonly isHead: boolean
  /** for the page that made the request; null: no page of an allowed origin did */
  readonly cors: ReplyHeaders | null
  /** null: not produced yet, or dropped again */
  reply: Reply | null
  /** The reply was dropped, and the handler has to run again. */
  isDeferred: boolean
  /** the status that the metrics get if the request ends now */
  code: number
}

/** Returns null if the route is served by Node's HTTP server only. */
export function parseFastRequest(
  { routes, limits }: Pick<Api, 'routes' | 'limits'>,
  strictHead: StrictHead,
): ParsedRequest | null {
  const head = headFromStrict(strictHead)
  if (isRefusal(head)) return { strictHead, pipelining: 'alone', parsed: head }
  const target = routes.parse(strictHead.target, limits)
  if (isRefusal(target)) return { strictHead, pipelining: 'alone', parsed: target }
  const { route } = target
  if (!route.isFast) return null
  // Without an endpoint the request will get 405.
  const rule = endpointOf(route, strictHead.method)?.fast ?? null
  if (rule?.takes?.(target) === false) return null
  const pipelining = rule === null ? 'alone' : rule.pipelining(head, target)
  return { strictHead, pipelining, parsed: { kind: 'valid', head, target } }
}

/** Only Node's HTTP server can wait until the user of a connection is identified. */
export function waitsForUser(
  api: Api,
  socket: Socket,
  { strictHead, parsed }: ParsedRequest,
): boolean {
  if (strictHead.hasHop || isRefusal(parsed)) return false
  return needsUser(api, socket, strictHead.method, parsed)
}

/** Starts a request whose body has arrived: checks now whether it may be served. */
export function startFastRequest(
  api: Api,
  socket: Socket,
  { strictHead, pipelining, parsed }: ParsedRequest,
  body: Buffer,
): FastRequest {
  const startedAt = performance.now()
  const request = new BufferedRequest(socket, strictHead, body)
  const exchange = isRefusal(parsed) ? parsed : admitRequest(api, request, parsed)
  // One literal with all fields: objects built by spreading get a hidden class of their own, which made requests slower.
  return {
    request,
    route: isRefusal(exchange) ? 'refused' : exchange.target.route.name,
    entrance: strictHead,
    startedAt,
    pipelining,
    bytes: strictHead.bytes + body.length,
    exchange,
    isHead: strictHead.method === 'HEAD',
    cors: corsHeaders(api, strictHead.apiHeaders?.get('origin')),
    reply: null,
    isDeferred: false,
    code: CLIENT_LEFT,
  }
}

/** Headers that cannot make a handler refuse a request before its body has arrived. */
const HEADERS_OF_NO_EFFECT: ReadonlySet<HeaderName> = new Set([
  'authorization',
  'x-consul-token',
  'idempotency-key',
  'prefer',
  'origin',
  'sec-fetch-site',
])

/**
 * Whether the fast path may wait for the rest of the body. Only if no handler would answer before the body is complete:
 * Node's HTTP server sends such an early response at once, and the fast path must not answer later than it.
 */
export function mayWaitForBody({ strictHead, parsed }: ParsedRequest): boolean {
  if (isRefusal(parsed)) return false
  for (const name of strictHead.apiHeaders?.keys() ?? []) {
    if (!HEADERS_OF_NO_EFFECT.has(name)) return false
  }
  const { head, target } = parsed
  return endpointOf(target.route, strictHead.method)?.fast?.mayWaitForBody(head, target) === true
}

export const NO_BODY: Buffer = Buffer.alloc(0)

/** Whether the request is refused whatever its body is. */
export function isRefusedByHead(
  api: Api,
  socket: Socket,
  { strictHead, parsed }: ParsedRequest,
): boolean {
  if (isRefusal(parsed)) return true
  return isRefusal(admitRequest(api, new BufferedRequest(socket, strictHead, NO_BODY), parsed))
}

/** Runs the handler. Never rejects. */
export function replyTo(api: Api, fastRequest: FastRequest): Reply | Promise<Reply> {
  const { request, exchange, cors } = fastRequest
  if (isRefusal(exchange)) return withHeaders(refuseRequest(api, request, exchange), cors)
  // Only endpoints with a handler have a fast rule.
  const reply = runHandler(api, exchange.endpoint.handler as Handler, exchange)
  return cors === null ? reply : reply.then(reply => withHeaders(reply, cors))
}

function withHeaders(reply: Reply, added: ReplyHeaders | null): Reply {
  return added === null ? reply : { ...reply, headers: { ...reply.headers, ...added } }
}
