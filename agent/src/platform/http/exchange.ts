/**
 * The types that all HTTP handlers share, and what they use to answer:
 * - `Api`: what the server gives to every route
 * - `Route`, `Endpoint`: an entry of the route table, made from the features' `route()`s
 * - `Exchange`: one request that passed all checks, as its handler gets it
 */

import type { IncomingMessage, ServerResponse } from 'node:http'
import type { z } from 'zod'
import type { Logger } from '../../lib/pure/logger.ts'
import { parsedOrNull } from '../../lib/pure/parsed-or-null.ts'
import type { PlugInAnswer, Routes } from '../../sdk/machine/contract/api.ts'
import type { KvAnswer, KvQuery } from '../../store/api/kv/query.ts'
import type { KeyedRow } from '../../store/api/kv/row.ts'
import {
  type NodeApi,
  type NodeStatus,
  NotServing,
  type WriteOutcome,
} from '../../store/api/node-api.ts'
import type { ChangeFeed } from '../../store/engines/kv/change-feed.ts'
import type { Origin } from '../../types/changes.ts'
import { REPEATED_HEADER } from '../../types/machine-requests.ts'
import type { Ledger } from '../ledger.ts'
import type { Metrics } from '../metrics.ts'
import type { PeerSockets } from './access.ts'
import { type BodyLimits, discardBody, type IncomingRequest } from './body.ts'
import { CONSUL_PATHS, consulRefusal } from './consul-errors.ts'
import { textReply } from './consul-reply.ts'
import type { AllowedPages } from './foreign-pages.ts'
import type { Head } from './head.ts'
import type { HostUsers } from './host-users.ts'
import type { HttpMetrics } from './http-metrics.ts'
import type { HttpLimits } from './limits.ts'
import type { MemoryBudget } from './memory-budget.ts'
import { noteRefusal } from './note-refusal.ts'
import type { OperationDoc } from './operation.ts'
import type { Caller, Permission, Tokens } from './permissions.ts'
import {
  contentReply,
  internalErrorReply,
  noStore,
  notServingProblem,
  OUTCOME_PROBLEMS,
  problemReply,
  type Refusal,
  type Reply,
  refusalReply,
  withRefusalHeaders,
} from './reply.ts'

/** What the server gives to every route. */
export interface Api {
  /** With a custom engine its `query` must not be called: `admitRequest` refuses the routes that need keys. */
  readonly node: NodeApi<KvQuery, KvAnswer>
  readonly ledger: Omit<Ledger, 'onChange'>
  /** The engine that a user wrote, which has no keys; null if this cluster stores keys. */
  readonly engine: EngineRoutes | null
  readonly features: readonly MountedFeature[]
  readonly routes: RouteTable
  /** Loads the OpenAPI document that the build has made, as JSON. Null: `routes` has all that it is made from. */
  readonly openApi: (() => Promise<string>) | null
  readonly limits: HttpLimits
  /** for request bodies, each from its first byte to the end of the response */
  readonly bodyBudget: MemoryBudget
  /** for long response bodies, until the client has read them */
  readonly replyBudget: MemoryBudget
  readonly metrics: HttpMetrics
  /** Null: tracing is off. */
  readonly tracer: RequestTracer | null
  /** Null: requests are not counted by gateway and host. */
  readonly clientRequests: ClientRequestCounter | null
  /** version of this agent */
  readonly version: string
  readonly log: Logger
  /** The latest changes of keys on this node. */
  readonly changeFeed: ChangeFeed
  /** The tokens and what they allow. */
  readonly acl: Tokens
  /** Whether this agent forwards the writes of its nginx to the leader. Otherwise nginx does so itself. */
  readonly forwardsWrites: boolean
  /** See `server/http/admission.ts`. */
  readonly isEdge: boolean
  /** The edges that hold the cluster below this feature level. */
  readonly edgesBelow: (level: number) => readonly string[]
  /** See `SiteManagerState`. */
  readonly mayLead: () => boolean
  /** On an edge with `tree.writes: false`. */
  readonly refusesWrites: boolean
  /** Only operators may read and write keys with this prefix; null: there are no such keys. */
  readonly reservedPrefix: Uint8Array | null
  /** Called on the leader after a client's request about such keys was applied. */
  readonly onReservedWrite: Set<(index: number, origin: Origin) => void>
  /** Called with each row that a gateway has asked for although its client accepts an older value. */
  readonly onStaleRead: Set<(row: Pick<KeyedRow, 'key' | 'value'>) => void>
  /** Setting `structure.gateway_access`: clients of gateways may use those keys too. */
  readonly gatewayAccess: boolean
  readonly peers: PeerSockets
  readonly hostUsers: HostUsers
  readonly allowedPages: AllowedPages
  /** Aborted when the server begins to close. Streams of changes then end. */
  readonly closing: AbortSignal
  /** Aborted when the server accepts no more connections. */
  readonly closed: AbortSignal
}

/** A feature with its service: see `platform/feature.ts`. */
export interface MountedFeature {
  readonly routes: readonly (RouteHead & Handlers)[]
  serving(api: Api): void
  close(): Promise<void>
  readonly status: {
    readonly field: string
    readonly schema: z.ZodType
    readonly of: (request: Pick<Exchange, 'incoming' | 'caller'>) => object | null
  } | null
  readiness(): { readonly name: string; readonly ready: boolean; readonly detail: string } | null
  metrics(into: Metrics): void | Promise<void>
}

export interface RequestTracer {
  /** For the fast path, whose parser skips the headers of traces. */
  readHead(request: IncomingRequest, head: Buffer): void
  /** Runs the handler of a request. @param route its path without keys or IDs */
  serve<Response extends { readonly status: number }>(
    request: IncomingRequest,
    route: string,
    handle: () => Promise<Response>,
  ): Promise<Response>
  /** The handler of the request has just proposed a command. */
  proposed(request: IncomingRequest, outcome: Promise<WriteOutcome>): void
}

export interface ClientRequestCounter {
  /** Called after the response to each admitted request. */
  count(exchange: Exchange, entrance: Entrance, code: number, seconds: number): void
}

/** Where a request came in, by its headers. */
export interface Entrance {
  /** `Host` */
  readonly host: string
  /** `X-Raft-Gateway`; empty without it */
  readonly gateway: string
  readonly hasHop: boolean
}

/** An engine that a user wrote. */
export interface EngineRoutes {
  readonly name: string
  /** Serves `/fsm/<name>/`. Null if it has no HTTP routes. */
  readonly routes: Routes | null
  query(query: Uint8Array): Promise<PlugInAnswer>
}

/** The node of a custom engine's cluster as the routes need it: everything except `query` works with any engine. */
export function withoutKeyQueries(node: NodeApi<never, unknown>): Api['node'] {
  return node as Api['node']
}

/** Who may use a route. All methods of a path must agree in the fields of `Route`. */
export type Access = Pick<Route, 'name'> &
  Pick<Endpoint, 'permission'> &
  Partial<Pick<Route, 'parameter' | 'needsKeys' | 'operatorsOnly' | 'forPage'>> &
  Partial<Pick<Endpoint, 'copiesData' | 'provenByBody' | 'bodyBytesMax'>> &
  Partial<Pick<Endpoint, 'forPeers' | 'forReplicas' | 'forEdges' | 'forStrangers'>>

/** One method of one path, without its handler. */
export interface RouteHead extends Access, Pick<Route, 'path'>, Pick<Endpoint, 'doc'> {
  /** null: every method */
  readonly method: string | null
}

export type Handlers = Partial<Pick<Endpoint, 'handler' | 'stream' | 'fast'>>

export interface RouteTable {
  /** In the order of the OpenAPI document. */
  readonly all: readonly Route[]
  /** @param raw the target of the request line: a path, or `http://host/path`, whose host is ignored */
  parse(raw: string, limits: Pick<HttpLimits, 'keyBytesMax' | 'headBytesMax'>): Target | Refusal
}

/** An entry of the route table. */
export interface Route {
  /** Label `route` in the metrics. Users have it in their dashboards, so a change breaks the interface. */
  readonly name: string
  /** `/v1/session/info/{id}` as in the OpenAPI document; or a pattern, for paths that are no documented route. */
  readonly path: string | RegExp
  /** Kind of the parameter `{…}` in the path; null: the path has none. */
  readonly parameter: PathParameter | null
  /** Needs the key-value engine: 501 if the cluster runs a custom engine. */
  readonly needsKeys: boolean
  /** 403 for requests that came through a gateway. */
  readonly operatorsOnly: boolean
  /** The web page calls it: see `page-requests.ts`. */
  readonly forPage: boolean
  /** By method. GET serves HEAD too. */
  readonly endpoints: ReadonlyMap<string, Endpoint>
  /** Serves every method; null: only those in `endpoints`. */
  readonly anyMethod: Endpoint | null
  /** The methods as the header `Allow` lists them. */
  readonly allow: string
  /** Whether the fast path may serve this route. */
  readonly isFast: boolean
}

/**
 * - `key-segment`: a key in a single path segment, so its slashes are written `%2F`
 * - `key-path`: a key that is the whole rest of the path, slashes included; empty if the route takes a prefix
 * - `id`: the decoded rest of the path
 * - a pattern: an ID that must be written without escapes
 */
export type PathParameter = 'key-segment' | 'key-path' | 'id' | RegExp

/** One method of a route. */
export interface Endpoint {
  /** Null for `stream`, and for the routes of a custom engine. */
  readonly handler: Handler | null
  readonly stream: StreamHandler | null
  /** What the caller's token must allow. */
  readonly permission: Permission
  /** Null: only Node's HTTP server serves this endpoint. */
  readonly fast: FastRule | null
  /** The reply contains all data of the cluster: on the agent's own port it is for operators. */
  readonly copiesData: boolean
  /** In place of the limit for all other requests. */
  readonly bodyBytesMax?: number | undefined
  /** Agents call this on their own, without a token. */
  readonly forPeers: boolean
  /** For a write: a replica needs no token. */
  readonly forReplicas: boolean
  /** For a read: an edge needs no token until `acl bootstrap`. */
  readonly forEdges: boolean
  /** A host with a certificate of the cluster may call this although it is no member. */
  readonly forStrangers: boolean
  /** The handler authenticates the caller by a proof in the body, so any host may call it. */
  readonly provenByBody: boolean
  /** Null: not in the OpenAPI document. */
  readonly doc: OperationDoc | null
  /** names of the documented query parameters */
  readonly parameters: readonly string[]
}

/** Returns the complete reply. */
export type Handler = (api: Api, exchange: Exchange) => Promise<Reply | Refusal>

/** Writes a long response to `outgoing` itself, and then returns null; or returns the reply if that was impossible. */
export type StreamHandler = (
  api: Api,
  exchange: Exchange<IncomingMessage>,
  outgoing: ServerResponse,
) => Promise<Reply | Refusal | null> | Refusal | null

/** How the fast path treats pipelined requests: see `fast/pipelining.ts`. */
export interface FastRule {
  /** False: Node's HTTP server serves this request. Default: true. */
  takes?(target: Target): boolean
  pipelining(head: Head, target: Target): Pipelining
  /** Whether the request may wait on the fast path for the rest of its body. */
  mayWaitForBody(head: Head, target: Target): boolean
}

export type Pipelining = 'write' | 'read' | 'linearizable' | 'alone'

/** The request target: its route, path and query. */
export interface Target {
  readonly kind: 'target'
  readonly route: Route
  /** The path as sent, without host and query. */
  readonly path: string
  /** The query as sent, with its question mark; empty without a query. */
  readonly search: string
  /** Decoded. If a name is repeated, its first value counts. */
  readonly query: ReadonlyMap<string, string>
  /** The decoded key or ID in the path; empty if the route has none, or if its parameter is a pattern. */
  readonly key: Uint8Array
}

/** A request that is valid and allowed, with what is known about it. */
export interface Exchange<From extends IncomingRequest = IncomingRequest> {
  readonly incoming: From
  readonly target: Target
  readonly endpoint: Endpoint
  readonly head: Head
  /** Has the permission of the endpoint. Handlers check the rights for single keys. */
  readonly caller: Caller
}

/** The limits for the bodies that clients send. */
export function bodyLimits({ bodyBudget, limits }: Pick<Api, 'bodyBudget' | 'limits'>): BodyLimits {
  return { budget: bodyBudget, bytesMax: limits.bodyBytesMax }
}

/** Whether nginx or our client has sent this request after an attempt that may have taken effect. */
export function isRepeated({ headers }: IncomingRequest): boolean {
  return REPEATED_HEADER in headers
}

const recognizable = new WeakSet<IncomingRequest>()

/** Call it when a write's `Idempotency-Key` goes to the log or to the leader. Its response is then that of the first attempt. */
export function noteRecognizable(incoming: IncomingRequest): void {
  if (isRepeated(incoming)) recognizable.add(incoming)
}

/** Whether this refusal says that nothing was changed, although the effect of an earlier attempt may be its cause. */
export function mayMeetOwnEffect(incoming: IncomingRequest, status: number): boolean {
  return [409, 412, 507].includes(status) && isRepeated(incoming) && !recognizable.has(incoming)
}

/** The reply to a refused request: plain text on Consul's paths, as its clients expect, and problem JSON elsewhere. */
export function refuseRequest(api: Api, incoming: IncomingRequest, refusal: Refusal): Reply {
  const closes = discardBody(incoming, api.limits.bodyBytesMax)
  const node = statusOrNull(api)
  // These statuses say that nothing was changed.
  if ((refusal.status === 429 || refusal.status === 503) && isRepeated(incoming))
    return withRefusalHeaders(problemReply(OUTCOME_PROBLEMS.unknown, node), refusal, closes)
  // The target may be malformed, so that no route was found.
  const path = (incoming.url ?? '').split('?', 1)[0] ?? ''
  noteRefusal(api.hostUsers, incoming, path, refusal)
  if (!CONSUL_PATHS.test(path)) return refusalReply(refusal, node, closes)
  const own = consulRefusal(refusal, path, api.limits.valueBytesMax)
  return withRefusalHeaders(textReply(own, node), own, closes)
}

/** The reply if a handler threw: 503 if the node is quarantined, else 500 and a line in the log. */
export function failureReply(api: Api, error: unknown): Reply {
  if (error instanceof NotServing) {
    return problemReply(notServingProblem(error.message), statusOrNull(api))
  }
  api.log.error(
    { err: error },
    'a request failed with an internal error of the agent; the client gets status 500',
  )
  return internalErrorReply(statusOrNull(api))
}

/** Null as long as the node has not started. */
export function statusOrNull(api: Api): NodeStatus | null {
  return parsedOrNull(() => api.node.status())
}

/** A 200 with a JSON body and `Cache-Control: no-store`. */
export function uncachedJson(api: Api, value: object): Reply {
  const text = JSON.stringify(value)
  return noStore(contentReply({ type: 'application/json', text }, api.node.status()))
}
