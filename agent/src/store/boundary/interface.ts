/**
 * All that the two halves of an agent know of each other.
 *
 *     fleet ── Store: propose, query, changes, requests to other agents, `StoreOffers` ──► store
 *     store ── Fleet: requests for the fleet's routes, `FleetOffers`, `FleetFacts`     ──► fleet
 *
 * On a member the fleet is a child process (`fleet-child.ts`, `remote-store.ts`). Calls then travel on one ordered channel,
 * with structured clones of their arguments and results. What a synchronous method returns is a copy, which the store sends
 * before every reply and request that depends on it. An edge has no election to lose, and runs both halves in one process.
 *
 * What must never happen: the store waits for the fleet before it serves keys, members, tokens, backups or `/status`.
 */

import type { Condition } from '../../shared/model/recording.ts'
import type { Calls } from '../children/calls.ts'
import type { Agent } from '../features/feature.ts'
import type { Tokens } from '../http/permissions.ts'
import type { ChangeFeed } from '../machine/kv/change-feed.ts'
import type { FleetOffers, StoreOffers } from './offers.ts'

export type StoreNode = Pick<
  Agent['node'],
  'propose' | 'query' | 'readBarrier' | 'waitApplied' | 'status'
>

/** `onBatch` may skip the batches that change no record. */
export type StoreFeed = Pick<ChangeFeed, 'onBatch' | 'listen' | 'reservedKeysVersion'>

/** The store, as the fleet sees it. `Agent` explains the fields that both have. */
export interface Store
  extends Pick<
    Agent,
    'config' | 'version' | 'clock' | 'logger' | 'gather' | 'tree' | 'edge' | 'stopping'
  > {
  readonly node: StoreNode
  readonly clientNode: StoreNode
  readonly machine:
    | { readonly kind: 'keys'; readonly changes: StoreFeed }
    | { readonly kind: 'plug-in'; readonly name: string }
  readonly ledger: Pick<Agent['ledger'], 'get' | 'startsSecure'>
  readonly roster: Pick<Agent['roster'], 'size' | 'get' | 'all'>
  readonly peers: Omit<Agent['peers'], 'reloadCredentials'>
  readonly tokens: Tokens & {
    /** Null if no token has this accessor. */
    nameOf(accessor: string): string | null
    /** The fleet sets it, so that the scope of a site covers the site's pools. */
    siteOfPool: ((pool: string) => string | undefined) | undefined
  }
  readonly store: Calls<StoreOffers>
  /** The state of memory reads, which shows whether nginx responds to the agent. Null if they are off. */
  readonly memoryReadsState: () => string | null
}

/** Whether the fleet works. */
export interface FleetState {
  /** `stalled`: its process has not responded for some seconds. `down`: it has failed, and is started again. */
  readonly state: 'starting' | 'running' | 'stalled' | 'down'
  /** Since when it is in this state, Unix ms. */
  readonly since: number
  /** How often the agent has started it again. */
  readonly restarts: number
  /** Why it has ended the last time; null if it never has. */
  readonly lastFailure: string | null
  /** False if it has failed a moment ago, or fails whenever this node leads. */
  readonly mayLead: boolean
}

/** The fleet's part of this node's report (`GET /v1/fleet/self`). */
export interface FleetPart {
  /** Fields of the report's `status`. The store passes them on unread. */
  readonly state: Readonly<Record<'structure' | 'rules' | 'nginx', unknown>>
  readonly conditions: readonly Condition[]
}

/** What the store needs to know of the fleet without asking. The fleet sends it twice a second, if it has changed. */
export interface FleetFacts {
  /** The companion of config sync has reported to this agent. */
  readonly hasCompanion: boolean
  /** A certificate follows a key that everybody may write. */
  readonly followsOpenKey: boolean
  readonly part: FleetPart
}

/** The fleet, as the store sees it. `call` rejects with `FleetAway` while the fleet does not run. */
export interface Fleet extends Calls<FleetOffers> {
  state(): FleetState
  /** The last ones that the fleet has sent; null before the first. */
  facts(): FleetFacts | null
}
