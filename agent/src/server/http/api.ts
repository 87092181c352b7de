/** Builds the `Api` that every route gets, in the store's process and in the site manager's. */

import { operatorsFileOf } from '../../lib/os/operators-file.ts'
import type { Logger } from '../../lib/pure/logger.ts'
import type { SendToAgent } from '../../platform/agent-client.ts'
import { PeerSockets } from '../../platform/http/access.ts'
import type { Api } from '../../platform/http/exchange.ts'
import { HostUsers } from '../../platform/http/host-users.ts'
import { HttpMetrics } from '../../platform/http/http-metrics.ts'
import { HTTP_LIMITS, type HttpLimits } from '../../platform/http/limits.ts'
import { MemoryBudget } from '../../platform/http/memory-budget.ts'
import { Ledger } from '../../platform/ledger.ts'
import { type Config, reservedPrefixOf } from '../../platform/settings/config.ts'
import { ChangeFeed } from '../../store/engines/kv/change-feed.ts'

/** `Api` in `exchange.ts` explains the fields that both have. */
export interface ApiOptions extends Pick<Api, 'node' | 'features' | 'acl'> {
  /** Default null: a cluster that stores keys. */
  readonly engine?: Api['engine']
  /** Default: one that reports no changes. */
  readonly changeFeed?: Api['changeFeed']
  /** Default false. */
  readonly forwardsWrites?: boolean
  /** The settings of an edge. Default: this node is a member. */
  readonly edge?: { readonly writes: boolean } | null
  /** Default null. */
  readonly reservedPrefix?: Api['reservedPrefix']
  /** Default false. */
  readonly gatewayAccess?: boolean
  /** Default: root has named nobody. */
  readonly hostUsers?: HostUsers
  /** Replaces some of `HTTP_LIMITS`. */
  readonly limits: Partial<HttpLimits>
  readonly version: string
  readonly log: Logger
  /** Sends a request to another agent over an authenticated connection. Default null: agents are not authenticated. */
  readonly sendToAgent?: SendToAgent | null
  /** Setting `peer_insecure`: who reaches the TCP port may change the cluster without a token. Default false. */
  readonly peerInsecure?: boolean
  /** Default null. */
  readonly tracer?: Api['tracer']
  /** Default null. */
  readonly clientRequests?: Api['clientRequests']
  /** Default: none. */
  readonly allowedPages?: Api['allowedPages']
  /** Default: made from the routes of `features`. */
  readonly openApi?: Api['openApi']
  /** Default: there are no edges. */
  readonly edgesBelow?: Api['edgesBelow']
  /** Default: always. */
  readonly mayLead?: Api['mayLead']
}

export function apiOf(options: ApiOptions, own: Pick<Api, 'routes' | 'closing' | 'closed'>): Api {
  const { node, features, acl, version, log, sendToAgent = null, peerInsecure = false } = options
  const limits = { ...HTTP_LIMITS, ...options.limits }
  return {
    node,
    ledger: new Ledger(node),
    edgesBelow: options.edgesBelow ?? (() => []),
    mayLead: options.mayLead ?? (() => true),
    engine: options.engine ?? null,
    features,
    openApi: options.openApi ?? null,
    changeFeed: options.changeFeed ?? new ChangeFeed(),
    version,
    log,
    limits,
    bodyBudget: new MemoryBudget(limits.bodiesBytesMax),
    replyBudget: new MemoryBudget(limits.repliesBytesMax),
    metrics: new HttpMetrics(),
    ...own,
    acl,
    forwardsWrites: options.forwardsWrites ?? false,
    isEdge: Boolean(options.edge),
    refusesWrites: options.edge?.writes === false,
    reservedPrefix: options.reservedPrefix ?? null,
    onReservedWrite: new Set(),
    onStaleRead: new Set(),
    gatewayAccess: options.gatewayAccess ?? false,
    hostUsers: options.hostUsers ?? new HostUsers(null),
    peers: new PeerSockets(sendToAgent, peerInsecure),
    tracer: options.tracer ?? null,
    clientRequests: options.clientRequests ?? null,
    allowedPages: options.allowedPages ?? { origins: [], hosts: [] },
  }
}

/** The settings that decide what a request may do. The handlers of the store and of the site manager must get the same. */
export function accessOptionsOf(config: Config) {
  return {
    reservedPrefix: reservedPrefixOf(config),
    gatewayAccess: config.structure.gatewayAccess,
    hostUsers: new HostUsers(operatorsFileOf(config.file)),
    limits: config.limits,
    peerInsecure: config.peersOpen,
    allowedPages: config.allowedPages,
  } satisfies Partial<ApiOptions>
}
