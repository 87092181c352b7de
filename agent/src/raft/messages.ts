/** The messages that nodes exchange. `agent/src/store/peers` encodes and sends them. */
import type { Entry, LogIndex, LogPosition, NodeId, SnapshotHeader, Term } from './types.ts'

interface Envelope {
  readonly from: NodeId
  readonly to: NodeId
  /** The sender's term. For a pre-vote and a granted pre-vote, the term of the planned campaign. */
  readonly term: Term
}

/** RequestVote (§5.2). With `preVote` it only asks whether the campaign would succeed (thesis §9.6). */
export interface RequestVote extends Envelope {
  readonly kind: 'request-vote'
  readonly preVote: boolean
  /**
   * The leader asked for this campaign, so a voter that hears the leader may grant its vote (thesis §3.10).
   * With `preVote` it tells that leader that the candidate is still writing its vote, and needs no reply.
   */
  readonly transfer: boolean
  /** The voter's incarnation in the candidate's configuration; '' if it is not recorded there yet. */
  readonly incarnation: string
  /** the candidate's last entry, compared by §5.4.1 */
  readonly last: LogPosition
  /** The last entry that the candidate knows to be committed. A receiver that has it may commit it. */
  readonly commit: LogPosition
}

export interface RequestVoteReply extends Envelope {
  readonly kind: 'request-vote-reply'
  readonly preVote: boolean
  readonly granted: boolean
  /**
   * The last entry that the voter knows to be committed. A candidate may need it to learn that a
   * configuration is committed, without which nobody can be elected (etcd#12359).
   */
  readonly commit: LogPosition
}

/** AppendEntries (§5.3). `prev` is the entry just before `entries`. */
export interface AppendEntries extends Envelope {
  readonly kind: 'append-entries'
  readonly prev: LogPosition
  readonly entries: readonly Entry[]
  readonly commit: LogIndex
}

/** The sender's log equals the leader's up to `match`, and is durable up to there. */
export interface AppendEntriesReply extends Envelope {
  readonly kind: 'append-entries-reply'
  readonly match: LogIndex
}

/** The sender has no entry `prev`. */
export interface AppendEntriesRefusal extends Envelope {
  readonly kind: 'append-entries-refusal'
  /** index of the `prev` that was refused */
  readonly prevIndex: LogIndex
  /** The sender's last entry whose index and term are not above those of `prev`: it may match. */
  readonly hint: LogPosition
}

/** Keeps followers from starting an election. */
export interface Heartbeat extends Envelope {
  readonly kind: 'heartbeat'
  /** how far the receiver may commit: at most up to its `match` */
  readonly commit: LogIndex
  /** the read round that a reply confirms (thesis §6.4); 0: none */
  readonly roundId: number
}

export interface HeartbeatReply extends Envelope {
  readonly kind: 'heartbeat-reply'
  readonly roundId: number
  /**
   * The sender's state machine ends before its log begins, so it needs a snapshot that includes at
   * least this index. 0: it needs none, or is installing one.
   */
  readonly neededSnapshot: LogIndex
}

/** A follower asks for the index up to which it must apply before it answers a linearizable read (thesis §6.4). */
export interface ReadIndexRequest extends Envelope {
  readonly kind: 'read-index'
  /** New for every attempt, so that a late reply to an earlier one is not mistaken for this one's. */
  readonly roundId: number
}

export interface ReadIndexReply extends Envelope {
  readonly kind: 'read-index-reply'
  readonly roundId: number
  readonly index: LogIndex
}

/** InstallSnapshot (§7). Sent after the file itself; the reply is an `AppendEntriesReply`. */
export interface InstallSnapshot extends Envelope {
  readonly kind: 'install-snapshot'
  readonly header: SnapshotHeader
}

/** The leader transfers its leadership: the receiver starts a campaign without a pre-vote (thesis §3.10). */
export interface TimeoutNow extends Envelope {
  readonly kind: 'timeout-now'
}

export type Message =
  | RequestVote
  | RequestVoteReply
  | AppendEntries
  | AppendEntriesReply
  | AppendEntriesRefusal
  | Heartbeat
  | HeartbeatReply
  | ReadIndexRequest
  | ReadIndexReply
  | TimeoutNow
  | InstallSnapshot
