/** What the features of the store get. `platform/feature.ts` says what a feature is. */
import type { KeyObject } from 'node:crypto'
import type { Clock } from '../lib/os/clock.ts'
import type { Logger } from '../lib/pure/logger.ts'
import type { AcknowledgedWrites } from '../platform/acknowledged-writes.ts'
import type { SendToAgent } from '../platform/agent-client.ts'
import type { Feature as AnyFeature } from '../platform/feature.ts'
import type { Gather } from '../platform/gather/gather.ts'
import type { Tree } from '../platform/gather/tree.ts'
import type { Api } from '../platform/http/exchange.ts'
import type { Ledger } from '../platform/ledger.ts'
import type { Config } from '../platform/settings/config.ts'
import type { Identity } from '../raft/types.ts'
import type { ConfiguredEngine } from '../store/engines/registry.ts'
import type { LogStore } from '../store/log/log-store.ts'
import type { EdgeLevel, LogReader } from '../store/node/node-options.ts'
import type { Takeover } from '../store/node/takeover.ts'
import type { TcpTransport } from '../store/peers/tcp-transport.ts'
import type { Roster } from './edges/roster/roster.ts'
import type { SiteManager } from './site-manager/site-manager.ts'

/** The parts of the agent that every feature may use. */
export interface Agent {
  readonly config: Config
  readonly version: string
  readonly clock: Clock
  readonly logger: Logger
  /** The ids by which Raft identifies this node and its cluster. */
  readonly identity: Identity
  /**
   * A repair replaces this node's copy of the data. This is the name of the last repair, or empty
   * if there was none.
   */
  readonly lastRepair: string
  /**
   * The Raft node, for the agent's own writes. It accepts them even while a disk is nearly full.
   */
  readonly node: Api['node']
  /**
   * The same Raft node, for the writes of clients. While a disk is nearly full, the leader refuses
   * the writes that are made through this object.
   */
  readonly clientNode: Api['node']
  readonly ledger: Ledger
  readonly roster: Roster
  /** The Raft log on disk. */
  readonly log: LogStore
  /**
   * Lets a feature keep `log` from being compacted until the feature has read the entries. Only one
   * feature may use it.
   */
  readonly logReader: LogReader
  /**
   * Lets a feature hold the cluster's feature level down, so that the edges can still read all log
   * entries. Only one feature may use it. The field is missing on an edge.
   */
  readonly edgeLevel?: EdgeLevel
  /** The engine to which the log is applied, such as the key-value store. */
  readonly engine: ConfiguredEngine
  /** The connections to the other members. A notice is a message that gets no response. */
  readonly peers: Pick<TcpTransport, 'notify' | 'onNotice'> & {
    /** Sends a request to another agent's encrypted port. Null if agents do not authenticate each other. */
    readonly send: SendToAgent | null
    /** Reads the files of this agent's credentials again. @throws Error if they are invalid */
    readonly reloadCredentials: () => void
  }
  /**
   * Records the index of this agent's latest acknowledged write, so that nginx's memory reads
   * include it. Null if memory reads are off, or if nginx has no socket to the agent.
   */
  readonly acknowledged: AcknowledgedWrites | null
  /**
   * In a cluster of two hosts, lets this node continue alone after the other has failed
   * (cluster/two-hosts). The field is missing on an edge.
   */
  readonly takeover?: Takeover
  /** Sends a query to all gateways, members and edges alike. */
  readonly gather: Gather
  /**
   * This node's connections to its parent and its children in the tree of edges, for messages that
   * `gather` cannot send.
   */
  readonly tree: Tree
  /** It may be away. */
  readonly siteManager: SiteManager
  /** Set only on an edge. `key` is the edge's private key; the roster has its public key. */
  readonly edge: { readonly key: KeyObject } | null
  /** Aborted when this node is quarantined, because its data differs from that of the majority. */
  readonly quarantine: AbortSignal
  /** Aborted when the agent begins to stop. Background work ends then. */
  readonly stopping: AbortSignal
}

export type Feature<Service, Needs = void> = AnyFeature<Service, Needs, Agent>
