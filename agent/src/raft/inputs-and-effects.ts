/** What goes into `Raft.step` and what comes out of it. */
import type { Configuration, MembershipChange } from './configuration.ts'
import type { Message } from './messages.ts'
import type {
  Entry,
  HardState,
  LogIndex,
  LogPosition,
  NodeId,
  RequestId,
  SnapshotHeader,
  Term,
} from './types.ts'

/** States what a write has made durable. The node returns it unchanged in the input `persisted`. */
export interface Receipt {
  /** the term and vote written */
  readonly term: Term
  readonly vote: NodeId | null
  /** The last entry of the log at the time. Ignored if the term has changed since. */
  readonly last: LogPosition
}

/** Removes the entries from `truncateFrom` on, appends `entries` and stores the hard state: atomically. */
export interface Persist {
  readonly kind: 'persist'
  /** False: there is nothing to sync; the messages only wait for the writes before this one. */
  readonly sync: boolean
  readonly hardState: HardState
  /** null: remove no entries */
  readonly truncateFrom: LogIndex | null
  readonly entries: readonly Entry[]
  readonly receipt: Receipt
  /** Messages to send only after this write and all earlier ones are durable. */
  readonly whenDurable: readonly Message[]
}

/** Why a request was rejected. A rejected request has no effect, now or later. */
export type RejectReason =
  /** another node is the leader */
  | 'not-leader'
  /** no leader is known, or the leader cannot commit at the moment */
  | 'no-leader'
  /** a limit is reached: try again later */
  | 'overloaded'
  /** An earlier change, the first commit of a new leader, or a learner is still pending: try again. */
  | 'change-pending'
  /** the change is not possible; `planChange` gives the reason */
  | 'bad-change'

/**
 * What the core asks the node to do. The effects of a step have to be started in the order given.
 * Where safety needs one effect to wait for another, a field such as `whenDurable` says so.
 */
export type Effect =
  /** Send a message at once. With `lowPriority` it may wait briefly, and later entries to the same peer replace it. */
  | { readonly kind: 'send'; readonly message: Message; readonly lowPriority?: true }
  | Persist
  /** Read entries from the disk for a peer: at least one, then up to `bytesMax` bytes of payload. */
  | {
      readonly kind: 'load'
      readonly to: NodeId
      readonly from: LogIndex
      readonly upTo: LogIndex
      /** Returned with the entries. The core ignores them if its term has changed. */
      readonly term: Term
      readonly bytesMax: number
    }
  /**
   * Apply entries to the state machine. They are committed and durable on this node.
   * `entries` is null if they have to be read from the disk.
   */
  | {
      readonly kind: 'apply'
      readonly from: LogIndex
      readonly upTo: LogIndex
      readonly entries: readonly Entry[] | null
    }
  /** Send a peer a snapshot that includes at least `atLeast`: the log no longer has what it needs. */
  | { readonly kind: 'send-snapshot'; readonly to: NodeId; readonly atLeast: LogIndex }
  /**
   * Replace the state machine and the log by a snapshot. No log write and no apply is under way when
   * this starts, and until it ends only term and vote are written.
   */
  | {
      readonly kind: 'install-snapshot'
      readonly header: SnapshotHeader
      /** Messages to send only after the installed snapshot is durable. */
      readonly whenInstalled: readonly Message[]
    }
  /**
   * This node had acknowledged entries up to `acknowledged` to the leader of `term`, and has lost them. Store that, and
   * report it at every later start as `RecoveredState.isOldCopy`.
   */
  | {
      readonly kind: 'old-copy'
      readonly leader: NodeId
      readonly term: Term
      readonly acknowledged: LogIndex
    }
  /** The proposals `ids` were appended at consecutive positions, beginning with `first`. */
  | { readonly kind: 'accepted'; readonly first: LogPosition; readonly ids: readonly RequestId[] }
  /** The configuration is as the change asks for already. */
  | { readonly kind: 'unchanged'; readonly id: RequestId }
  /** The reads may be answered once the state machine has applied `index`. */
  | { readonly kind: 'read-ready'; readonly ids: readonly RequestId[]; readonly index: LogIndex }
  | { readonly kind: 'reject'; readonly ids: readonly RequestId[]; readonly reason: RejectReason }

export interface Proposal {
  readonly id: RequestId
  readonly payload: Uint8Array
}

/** What the node reports to the core, including the passing of time and finished writes. */
export type Input =
  /** One unit of time has passed. */
  | { readonly kind: 'tick' }
  | { readonly kind: 'receive'; readonly message: Message }
  /** Append a log entry for each proposal. All of them share one write. */
  | { readonly kind: 'propose'; readonly proposals: readonly Proposal[] }
  /** Prepare linearizable reads (thesis §6.4). */
  | { readonly kind: 'read'; readonly ids: readonly RequestId[] }
  /** Change the membership (§6). */
  | { readonly kind: 'change'; readonly id: RequestId; readonly change: MembershipChange }
  /** Append an entry at which the nodes compare the hashes of their state machines. */
  | { readonly kind: 'propose-check'; readonly id: RequestId; readonly withState?: boolean }
  /** Transfer the leadership (thesis §3.10); null: to the voter with the most complete log. */
  | { readonly kind: 'transfer'; readonly to: NodeId | null }
  /** A `persist` is durable. Reported in the order in which the writes were issued. */
  | { readonly kind: 'persisted'; readonly receipt: Receipt }
  /** Answers `load`. The entries begin at its `from`; none if the log was compacted meanwhile. */
  | {
      readonly kind: 'loaded'
      readonly to: NodeId
      readonly term: Term
      readonly entries: readonly Entry[]
    }
  /** The state machine has applied everything up to `position`. */
  | {
      readonly kind: 'applied'
      readonly position: LogPosition
      /** the newest configuration among the applied entries; null: there was none */
      readonly configuration: Configuration | null
    }
  /** The log is about to drop its entries up to `base`: the core must not load them any more. */
  | { readonly kind: 'compacted'; readonly base: LogPosition }
  /** Answers `send-snapshot`. `ok`: the whole file and the message `install-snapshot` were sent. */
  | { readonly kind: 'snapshot-sent'; readonly to: NodeId; readonly ok: boolean }
  /** Answers `install-snapshot`: state machine and log now begin at `position`. */
  | {
      readonly kind: 'snapshot-installed'
      readonly position: LogPosition
      readonly configuration: Configuration
    }
  /**
   * This node's state machine differs from that of the majority, while its log and vote are intact.
   * Holds until the process ends; after a restart it has to be reported again, before other inputs.
   */
  | { readonly kind: 'quarantine' }
  /** A voter knows this node with another data directory. After a restart it has to be reported again, before other inputs. */
  | { readonly kind: 'wiped' }
  /** Whether this node leaves the leadership to others for now. */
  | { readonly kind: 'defer-campaign'; readonly defers: boolean }
  /** The connection to the leader broke: an election may start without waiting for the full timeout. */
  | { readonly kind: 'forget-leader' }
  /** Commits the log, and this encoded configuration after its last entry, without a quorum: see takeover.ts. */
  | { readonly kind: 'take-over'; readonly after: LogPosition; readonly configuration: Uint8Array }
  /** Ends the election timeout now, unless a leader is known. */
  | { readonly kind: 'campaign' }
  /** Messages to this peer were lost, because there is no connection. */
  | { readonly kind: 'unreachable'; readonly peer: NodeId }
