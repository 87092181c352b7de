import type { Clock } from '../../lib/os/clock.ts'
import type { ClusterClock } from '../../lib/pure/cluster-time.ts'
import type { Logger } from '../../lib/pure/logger.ts'
import type { Input } from '../../raft/inputs-and-effects.ts'
import type { State } from '../../raft/state.ts'
import type { Identity, LogIndex, NodeId } from '../../raft/types.ts'
import type { StateMachine } from '../../sdk/engine/state-machine.ts'
import type { MemberAddress } from '../api/node-api.ts'
import type { AttachedEngine } from '../engines/attached/attached-engine.ts'
import type { LogStore } from '../log/log-store.ts'
import type { SnapshotStore } from '../log/snapshot-store.ts'
import type { NodeAddresses, Transport } from '../peers/transport.ts'
import type { QuarantineStore } from './divergence.ts'
import type { FaultPointHook } from './fault-points.ts'
import type { Recording } from './flight-recorder.ts'
import type { KeySource } from './key-keeper.ts'
import type { OldCopyStore } from './old-copy-store.ts'

/** How the parts of a node reach its Raft core. */
export interface CoreHandle {
  /** The core's state after the last completed step. */
  readonly state: () => Readonly<State>
  /** Queues an input for the next event-loop tick. */
  readonly post: (input: Input) => void
  /** Stops the node because of this error. */
  readonly fail: (error: unknown) => void
}

/** When old entries are removed from the log. */
export interface CompactionSettings {
  /** `false`: the log keeps all entries. */
  readonly enabled: boolean
  /** Time between two checks whether the log can be compacted. */
  readonly intervalMs: number
  /** Minimum number of entries removed per compaction. */
  readonly threshold: number
  /** Entries kept in the log although they could be removed, for followers that lag a little. */
  readonly trailing: number
  readonly reader?: LogReader
}

/** A part of the agent that reads the log at its own pace. */
export interface LogReader {
  /** Compaction spares the entries after this one, unless they have more than 256 MiB. Null: none are needed. */
  needsAfter: LogIndex | null
}

export interface SnapshotOptions extends CompactionSettings {
  readonly store: SnapshotStore
}

/** The parts that a node is built from, and its settings. */
export interface NodeOptions<Query, Answer> {
  readonly identity: Identity
  /** Addresses under which other nodes reach this one. */
  readonly addresses: NodeAddresses
  /**
   * The voters of a new cluster, this node included; the same list on each of them. `null`: this
   * node waits until an existing cluster adds it.
   */
  readonly initialMembers: readonly MemberAddress[] | null
  /**
   * This data directory has never seen another member, so lost data cannot be fetched from one.
   * Default: false.
   */
  readonly neverMetPeers?: boolean
  /** Whether this data directory was ever connected to the peer; only for `status`. Default: true. */
  readonly hasMet?: ((peer: NodeId) => boolean) | undefined
  readonly log: LogStore
  readonly machine: StateMachine<Query, Answer> & {
    /** Whether a long `apply` is under way. Requests time out later meanwhile. */
    readonly isApplyingInTurns?: boolean
    /** `apply` waits for a commit or a checkpoint in another thread. */
    readonly isWaitingForDisk?: boolean
    /** The highest time of all applied entries, Unix ms. */
    readonly storedTimeMs?: number
  }
  /** Set if `machine` is an attached engine. */
  readonly attached?: AttachedEngine | undefined
  readonly snapshots: SnapshotOptions
  readonly transport: Transport
  /** Default: agents have no certificates, so no keys are recorded or revoked. */
  readonly keys?: KeySource | undefined
  readonly clock: Clock
  /** The node sets it by the voters' clocks. Default: one that only the node reads. */
  readonly clusterClock?: ClusterClock
  readonly logger: Logger
  /** Seed of the random election timeouts. Use another one on each node and at each start. */
  readonly seed: number
  readonly electionTimeoutMs: number
  readonly heartbeatIntervalMs: number
  /** A proposal that is neither applied nor replaced within this time is answered with `unknown`. */
  readonly commitTimeoutMs: number
  /**
   * How long writes wait for a leader, for example during an election; reads wait until their own
   * deadline. Default 0: both are rejected at once.
   */
  readonly leaderWaitMs?: number
  /** Called when the node has stopped itself: a disk failed, or an assertion did. */
  readonly onFatal: (error: unknown, recording: Recording | null) => void
  /** Time between two comparisons of the members' state hashes; 0: never. Default: 10 s. */
  readonly checkIntervalMs?: number
  /** Log indexes of commands that are not executed, because every node fails at them. Default: none. */
  readonly skippedEntries?: readonly number[]
  /** Highest feature level that this node can read. Default: that of this release. */
  readonly featureLevel?: number
  /** Default: the cluster cannot have edges. */
  readonly edgeLevel?: EdgeLevel
  /** Keeps a quarantine over a restart. Default: it is forgotten. */
  readonly quarantineStore?: QuarantineStore
  /** Keeps over a restart that this node has gone back in time. Default: it is forgotten. */
  readonly oldCopyStore?: OldCopyStore
  /** Default: a restart forgets that this node is wiped. */
  readonly wipedMark?: WipedMark
  /** Whether hosts join this cluster with a join token; only for advice to the operator. Default: false. */
  readonly takesJoinTokens?: boolean
  /** Called when this node is quarantined. Stop serving data that were read from its state machine. */
  readonly onQuarantine?: () => void
  /** Called at each fault point, where tests end the process. Default: nothing. */
  readonly reach?: FaultPointHook
}

/** Keeps over a restart that a voter knows this node with another data directory. */
export interface WipedMark {
  exists(): boolean
  /** Durable when it returns. It blocks, so that the node does nothing between the refusal and its record. */
  set(): void
  clear(): void
}

/** Edges read the log too, but the node does not know them. */
export interface EdgeLevel {
  /** Finds the highest feature level that all edges can read. Null while the agent starts. The level stays if it rejects. */
  read: (() => Promise<number>) | null
}
