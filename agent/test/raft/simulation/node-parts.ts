import type { Configuration } from '../../../src/raft/configuration.ts'
import type { RaftOptions } from '../../../src/raft/state.ts'
import type { NodeId } from '../../../src/raft/types.ts'
import type { Chance } from './chance.ts'
import type { FaultMix } from './fault-mix.ts'
import type { Histories } from './history.ts'
import type { Packet } from './network.ts'
import type { Observer } from './observer.ts'
import type { Scheduler } from './scheduler.ts'
import type { SnapshotFiles } from './snapshot-files.ts'
import type { Tally } from './tally.ts'

/** Everything that a simulated node needs. */
export interface NodeParts {
  readonly options: RaftOptions
  /** the initial configuration; `EMPTY_CONFIGURATION` for a node that has not joined yet */
  readonly first: Configuration
  /** incarnations of known peers, by name */
  readonly knownPeers: ReadonlyMap<NodeId, string>
  /** A peer becomes known when a message from it arrives, and not already when one is sent to it. */
  readonly meetsOnArrival: boolean
  /** the incarnation that a name has now */
  readonly incarnationOf: (id: NodeId) => string
  /** Whether this node can connect to the peer now. */
  readonly reaches: (peer: NodeId) => boolean
  /** Tells the peer that this node knows it with another incarnation. */
  readonly refuse: (peer: NodeId) => void
  /** returns an id for a request of the node itself */
  readonly nextId: () => number
  readonly mix: FaultMix
  readonly chance: Chance
  readonly clock: Chance
  readonly damage: Chance
  readonly scheduler: Scheduler
  readonly faults: Tally
  readonly reached: Tally
  readonly histories: Histories
  readonly snapshots: SnapshotFiles
  readonly observer: Observer
  readonly send: (packet: Packet) => void
}
