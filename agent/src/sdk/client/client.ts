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
import { BasicClient, type ConnectOptions, requestsTo } from './basic-client.ts'
import { Certificates } from './certificates.ts'
import type { StreamOptions } from './events.ts'
import { acquireLock, type Lock, type LockOptions } from './lock.ts'
import { type Machine, machineOf, type WatchedMachine } from './machine.ts'
import { callOf } from './operations.ts'
import { Pools } from './pools.ts'
import type { RequestOptions, Requests } from './requests.ts'
import { Rules } from './rules.ts'
import { Sites } from './sites.ts'
import type { SseEvent } from './sse.ts'
import type { Answer, Method } from './transport.ts'
import { Versions } from './versions.ts'
import type { WatchEvent, WatchOptions } from './watch.ts'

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
  ConnectOptions,
  Lock,
  LockOptions,
  Machine,
  Method,
  RequestOptions,
  SseEvent,
  StreamOptions,
  WatchEvent,
  WatchedMachine,
  WatchOptions,
}

/**
 * Creates a client. Nothing is sent before its first call, and there is nothing to close.
 * @param endpoints gateways or agents of one cluster, as `host:port` or URL: a list, or separated by commas
 * @example
 * const store = connect(['localhost:8100', 'localhost:8200', 'localhost:8300'])
 * await store.put('colour', 'blue', { ttl: '1h' })
 */
export function connect(
  endpoints: string | readonly string[],
  options: ConnectOptions = {},
): Client {
  return new Client(requestsTo(endpoints, options))
}

class Client extends BasicClient {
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

  /** Waits until the key is free, locks it, and keeps the lock until `release`. */
  lock(key: string, options: LockOptions = {}): Promise<Lock> {
    return acquireLock(this.#requests, key, options)
  }

  /**
   * The routes under `/fsm/<name>/`. For a state machine made with `defineMachine`, `Routes` is `typeof` its default export.
   * @example
   * import type definition from './seats.ts'
   *
   * const seats = store.machine<typeof definition>('seats')
   * await seats('POST /reserve', { json: { seat: 'a1', who: 'batman' } })
   */
  machine<Routes>(name: string): Machine<Routes> & WatchedMachine<Routes> {
    return machineOf(this.#requests, name)
  }
}
