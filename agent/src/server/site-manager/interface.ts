/**
 * All that the store and the site manager know of each other.
 *
 *     site manager ── Store: propose, query, changes, requests to other agents, `StoreOffers` ──► store
 *     store ── SiteManager: requests for its routes, `SiteManagerOffers`, `SiteManagerFacts` ──► site manager
 *
 * On a member the site manager is a child process (main/channel/). Calls then travel on one ordered channel, with structured
 * clones of their arguments and results. What a synchronous method returns is a copy, which the store sends before every
 * reply and request that depends on it. An edge has no election to lose, and runs both in one process.
 *
 * What must never happen: the store waits for the site manager before it serves keys, members, tokens, backups or `/status`.
 */

import type { Calls } from '../../lib/children/calls.ts'
import type { Tokens } from '../../platform/http/permissions.ts'
import type { StoreOffers } from '../../platform/offers.ts'
import type { ChangeFeed } from '../../store/engines/kv/change-feed.ts'
import type { Agent } from '../feature.ts'

export type StoreNode = Pick<
  Agent['node'],
  'propose' | 'query' | 'readBarrier' | 'waitApplied' | 'status'
>

/** `onBatch` may skip the batches that change no record. */
export type StoreFeed = Pick<ChangeFeed, 'onBatch' | 'listen' | 'reservedKeysVersion'>

/** The store, as the site manager sees it. `Agent` explains the fields that both have. */
export interface Store
  extends Pick<
    Agent,
    'config' | 'version' | 'clock' | 'logger' | 'gather' | 'tree' | 'edge' | 'stopping'
  > {
  readonly node: StoreNode
  readonly clientNode: StoreNode
  readonly engine:
    | { readonly kind: 'keys'; readonly changes: StoreFeed }
    | { readonly kind: 'other'; readonly name: string }
  readonly roster: Pick<Agent['roster'], 'size' | 'get' | 'all'>
  readonly peers: Omit<Agent['peers'], 'reloadCredentials'>
  readonly tokens: Tokens & {
    /** Null if no token has this accessor. */
    nameOf(accessor: string): string | null
    /** The site manager sets it, so that the scope of a site covers the site's pools. */
    siteOfPool: ((pool: string) => string | undefined) | undefined
  }
  readonly store: Calls<StoreOffers>
  /** The state of memory reads, which shows whether nginx responds to the agent. Null if they are off. */
  readonly memoryReadsState: () => string | null
}

export type {
  SiteManager,
  SiteManagerFacts,
  SiteManagerPart,
  SiteManagerState,
} from './site-manager.ts'
