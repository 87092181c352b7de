/**
 * `raft-nginx/client`: for Node, Deno and browsers, so this folder imports nothing from outside.
 *
 *     keys.ts  lock.ts  machine.ts      watch.ts    what a program calls
 *     sites.ts  pools.ts  rules.ts  certificates.ts   … by operations.ts, with the generated api-types.ts
 *              requests.ts              events.ts   Idempotency-Key, X-Raft-Min-Index; streams that reconnect
 *              sender.ts                            endpoints in turn, the leader, time limits
 *              transport.ts                         one exchange
 *
 * What must never happen: a write that takes effect twice, an error that is not `inDoubt` for a write that took effect, or a
 * watch that skips a change. So all attempts of a write carry one key, the sender remembers every lost response, and a watch
 * resumes behind the last event that it has passed on.
 */
import { Certificates } from './certificates.ts'
import { expectSuccess } from './errors.ts'
import { EventStream, type StreamOptions } from './events.ts'
import { Keys } from './keys.ts'
import { acquireLock, type Lock, type LockOptions } from './lock.ts'
import { type Machine, machineOf } from './machine.ts'
import { callOf } from './operations.ts'
import { Pools } from './pools.ts'
import { bodyOf, type RequestOptions, Requests } from './requests.ts'
import { Rules } from './rules.ts'
import { checkTime, Sender } from './sender.ts'
import { Sites } from './sites.ts'
import type { SseEvent } from './sse.ts'
import {
  type Answer,
  baseUrl,
  fetchTransport,
  type HeaderMap,
  isHttps,
  type Method,
  type Transport,
} from './transport.ts'
import { Versions } from './versions.ts'
import { type WatchEvent, type WatchOptions, watch } from './watch.ts'

export type { Certificate, CertificateOrder } from './certificates.ts'
export type { Flags, Query, Value } from './encoding.ts'
export { ClientError } from './errors.ts'
export type {
  DeleteOptions,
  Entry,
  KeyPage,
  KeysOptions,
  Listing,
  Operation,
  PutOptions,
  ReadOptions,
  TxnResult,
  Written,
} from './keys.ts'
export type { OperationOptions } from './operations.ts'
export type { DrainOptions, PoolSpec, PoolStatus, RegisterOptions, Registration } from './pools.ts'
export type { WriteOptions } from './requests.ts'
export type {
  ChangeOptions,
  Rule,
  RuleChange,
  RuleInput,
  RuleKind,
  RuleOptions,
  RulesChanged,
} from './rules.ts'
export type { SiteChanged, SiteInfo, SiteOptions, SiteSpec, SiteStatus } from './sites.ts'
export type { KeyVersion, Moment, PastEntry, RolledBack, VersionsOptions } from './versions.ts'
export type { Change } from './watch.ts'
export type {
  Answer,
  Client,
  Lock,
  LockOptions,
  Machine,
  Method,
  RequestOptions,
  SseEvent,
  StreamOptions,
  WatchEvent,
  WatchOptions,
}

export interface ConnectOptions {
  readonly token?: string | null | undefined
  /** For a call with all its attempts. Default: 15 s. */
  readonly timeoutMs?: number | undefined
  /** The next endpoint is tried if one has not answered for so long; then the time doubles. Default: 3 s. */
  readonly attemptMs?: number | undefined
  /**
   * Whether a write that a follower's own port refuses goes to the leader's, even if that is not an endpoint. Default: unless an
   * endpoint uses HTTPS, since that port does not. False also forbids a redirect from HTTPS to HTTP.
   */
  readonly followLeader?: boolean | undefined
  /** sent with every request */
  readonly headers?: HeaderMap | undefined
  /** replaces the global `fetch`, for example to present a certificate */
  readonly fetch?: typeof fetch | undefined
}

/**
 * Creates a client. Nothing is sent before its first call, and there is nothing to close.
 * @param endpoints gateways or agents of one cluster, as `host:port` or URL: a list, or separated by commas
 */
export function connect(
  endpoints: string | readonly string[],
  options: ConnectOptions = {},
): Client {
  const names = typeof endpoints === 'string' ? endpoints.split(',') : endpoints
  if (!names?.length)
    throw new TypeError("connect needs endpoints, as in connect(['localhost:8100'])")
  const urls = names.map(name => baseUrl(String(name ?? '').trim()))
  const { timeoutMs = 15_000, attemptMs = 3_000 } = options
  const sender = new Sender({
    endpoints: urls,
    transport: transportOf(options),
    timeoutMs: checkTime('timeoutMs', timeoutMs),
    attemptMs: checkTime('attemptMs', attemptMs),
    followLeader: options.followLeader ?? !urls.some(isHttps),
    interactive: false,
  })
  return new Client(new Requests(sender))
}

function transportOf(options: ConnectOptions): Transport {
  const token = options.token?.trim() ?? ''
  // The error of `fetch` would quote the token.
  if (/[^!-~]/.test(token)) throw new TypeError('the token must be printable ASCII without spaces')
  const headers = { ...options.headers, ...(token !== '' && { 'x-consul-token': token }) }
  const send = fetchTransport(options.fetch ?? fetch)
  return (endpoint, request, signal) =>
    send(endpoint, { ...request, headers: { ...headers, ...request.headers } }, signal)
}

class Client extends Keys {
  readonly versions: Versions
  /** These four need the agents' own ports as endpoints: a gateway does not serve their routes. */
  readonly sites: Sites
  readonly pools: Pools
  readonly rules: Rules
  readonly certificates: Certificates
  readonly #requests: Requests

  constructor(requests: Requests) {
    super(requests)
    this.versions = new Versions(requests)
    const call = callOf(requests)
    this.sites = new Sites(call)
    this.rules = new Rules(call)
    this.pools = new Pools(call, this.rules)
    this.certificates = new Certificates(call)
    this.#requests = requests
  }

  /**
   * Every change of the keys with a prefix, in order and once, whichever nodes fail.
   * @throws ClientError `COMPACTED` if no node that answers still has the next changes
   */
  watch(prefix: string, options: WatchOptions = {}): AsyncGenerator<WatchEvent, void> {
    return watch(this.#requests, prefix, options)
  }

  /** Waits until the key is free, locks it, and keeps the lock until `release`. */
  lock(key: string, options: LockOptions = {}): Promise<Lock> {
    return acquireLock(this.#requests, key, options)
  }

  /** The routes under `/fsm/<name>/`. */
  machine<Routes>(name: string): Machine<Routes> {
    return machineOf(this.#requests, name)
  }

  /** Calls any route, and returns its JSON, or else its text. @throws ClientError unless the status is 2xx */
  async request<Reply = unknown>(
    method: Method,
    path: string,
    options: RequestOptions = {},
  ): Promise<Reply> {
    return bodyOf(expectSuccess(await this.send(method, path, options)))
  }

  /** Like `request`, but returns status, headers and bytes of any final response. */
  send(method: Method, path: string, options: RequestOptions = {}): Promise<Answer> {
    return this.#requests.send(method, path, options)
  }

  /** The Server-Sent Events of any route. Connects again whenever the stream ends. */
  events(path: string, options: StreamOptions = {}): AsyncGenerator<SseEvent, void> {
    return new EventStream(this.#requests.sender, { path: () => path }, options).events()
  }
}
