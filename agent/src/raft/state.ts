import { assert } from '../lib/pure/assert.ts'
import { Prng } from '../lib/pure/prng.ts'
import { type Configuration, isQuorum } from './configuration.ts'
import { RaftLog, type RaftLogImage } from './log.ts'
import type { Message } from './messages.ts'
import { Outbox, type OutboxImage } from './outbox.ts'
import { Progress, type ProgressImage, type SendWindow } from './progress.ts'
import {
  asLogIndex,
  type HardState,
  type LogIndex,
  type LogPosition,
  type NodeId,
  type RequestId,
  type SnapshotHeader,
  type Term,
  type TermStart,
  ZERO_POSITION,
} from './types.ts'

/** Settings of a core. They do not change while it runs. */
export interface RaftOptions {
  readonly id: NodeId
  /** identifies this node's data directory (B17) */
  readonly incarnation: string
  /**
   * This node was in the cluster's initial configuration. Only such a node may vote and campaign
   * under a configuration that does not record its incarnation yet.
   */
  readonly isInitialMember: boolean
  /** seed of all random choices */
  readonly seed: number
  /** E, the minimum election timeout: an election begins after [E, 2E) ticks without a leader (§5.2). */
  readonly electionTicks: number
  readonly heartbeatTicks: number
  readonly window: SendWindow
  /** Bytes of entries in one AppendEntries. A single larger entry is sent by itself. */
  readonly messageBytesMax: number
  /** Proposals above either limit are rejected as `overloaded`. */
  readonly uncommittedBytesMax: number
  readonly uncommittedEntriesMax: number
  /** linearizable reads that may wait at the same time, including those of followers */
  readonly readsMax: number
  /** Bytes of applied entries kept in memory for slow followers. Much less is kept if there are none. */
  readonly cacheBytesMax: number
}

/** Limits for a real cluster. */
export const DEFAULT_LIMITS = {
  window: { messagesMax: 256, bytesMax: 4 * 1024 * 1024 },
  messageBytesMax: 1024 * 1024,
  uncommittedBytesMax: 8 * 1024 * 1024,
  uncommittedEntriesMax: 1024,
  readsMax: 16_384,
  cacheBytesMax: 4 * 1024 * 1024,
} as const

/** What a node has found on its disk at start. */
export interface RecoveredState {
  readonly hardState: HardState
  /** The last compacted entry; `ZERO_POSITION` if the log was never compacted. */
  readonly base: LogPosition
  readonly last: LogPosition
  readonly termStarts: readonly TermStart[]
  /**
   * The last entry that the state machine has applied. If it is below `base`, entries are missing
   * between the two, and the core asks its leader for a snapshot.
   */
  readonly applied: LogPosition
  /** the active configuration at `applied`; `EMPTY_CONFIGURATION` if the node has not joined yet */
  readonly configuration: Configuration
  /** An earlier process has reported the effect `old-copy`. Default: false. */
  readonly isOldCopy?: boolean
}

export type Role = { readonly kind: 'follower' } | Candidate | Leader

export interface Candidate {
  readonly kind: 'candidate'
  /** It asks whether a campaign would succeed, and keeps its term (thesis §9.6). */
  readonly preVote: boolean
  readonly granted: Set<NodeId>
  /** With `preVote`: the votes of its campaign in the current term, which has timed out. More may arrive. */
  readonly lateVotes?: Set<NodeId> | undefined
  /** With `preVote`: it has left the next term to a rival, in this attempt or in one before it (B21). */
  readonly gaveWay?: 'now' | 'before' | undefined
  /** the leader that has asked for this campaign */
  readonly predecessor?: NodeId | undefined
}

/** A leadership transfer that is under way. */
export interface Transfer {
  readonly to: NodeId
  /** the target's `match` at the start */
  readonly match: LogIndex
  /** ticks since the start, or since the last sign that the target only waits for its disk */
  ticks: number
  /** ticks since the start */
  age: number
}

export interface Leader {
  readonly kind: 'leader'
  /** replication to each member except the leader itself */
  readonly progress: Map<NodeId, Progress>
  /** uncommitted entries that this leader has appended, oldest first */
  readonly uncommitted: { readonly index: LogIndex; readonly bytes: number }[]
  uncommittedBytes: number
  /** The last membership change may be at this index. No other one is appended before it is applied. */
  pendingConfIndex: LogIndex
  /** During a transfer, proposals are rejected. */
  transfer: Transfer | null
}

/** A read that waits for its read index: of this node's client, or of a follower. */
export type PendingRead =
  | { readonly kind: 'own'; readonly id: RequestId }
  | { readonly kind: 'peer'; readonly from: NodeId; readonly roundId: number }

/** Reads that are confirmed together, by one round of heartbeats. */
export interface ReadRound {
  readonly id: number
  /** The leader's commit index when the round began. Null on a follower, which has asked its leader. */
  readonly index: LogIndex | null
  readonly reads: readonly PendingRead[]
  /** the leader, and the peers that have answered a heartbeat of this round */
  readonly confirmed: Set<NodeId>
  /** ticks since a follower has asked its leader */
  ticks: number
}

/** Linearizable reads under way (thesis §6.4). */
export interface Reads {
  /** Never used twice, not even after a restart. */
  lastRoundId: number
  round: ReadRound | null
  /** reads that arrived since the round began */
  waiting: PendingRead[]
  /** the voters that have confirmed the leader's last round */
  fastest: readonly NodeId[]
  /** the term and the leader that the round depends on */
  term: Term
  leader: NodeId | null
}

/** A snapshot that is about to replace the log and the state machine (§7). */
export interface Install {
  readonly header: SnapshotHeader
  readonly whenInstalled: readonly Message[]
  /** false while earlier log writes or applies are still under way */
  readonly started: boolean
}

/** The state of Figure 2, and timers. */
export interface State {
  /** never decreases */
  term: Term
  /** the stored term when this process started */
  readonly termAtStart: Term
  /** set at most once per term */
  vote: NodeId | null
  /** the leader of `term`, this node included; null if not known */
  leader: NodeId | null
  role: Role
  /** highest `match` that this process has reported, or will report once durable, in `term`; 0: none */
  acceptedUpTo: LogIndex
  /** never decreases; ≤ log.last.index */
  commit: LogIndex
  /** Entries up to here were given to the state machine. ≤ commit and ≤ log.durable */
  applying: LogIndex
  /** Entries up to here are applied. ≤ applying */
  applied: LogIndex
  /** While a snapshot is being installed, nothing is appended to the log and nothing is applied. */
  install: Install | null
  /**
   * The state machine ends before the log begins. Until a snapshot is installed, this node applies
   * nothing, rejects reads and does not lead. It still votes and stores entries as any other node.
   */
  needsSnapshot: boolean
  /**
   * The state machine differs from the majority's. This node rejects reads and does not lead. It
   * still votes and stores entries, so that the cluster does not lose a voter, and it still applies
   * them, so that it knows the members.
   */
  quarantined: boolean
  /** This node has lost entries that it had acknowledged. It ignores all messages, and does not campaign (B18). */
  isOldCopy: boolean
  /** Null unless this node is wiped (wiped.ts). `follows` is the only leader to which it may reply. */
  wiped: { readonly follows: { readonly leader: NodeId; readonly term: Term } | null } | null
  /** This node does not campaign, because its state machine is yet to be compared with the others. */
  defersCampaign: boolean
  /** the last configuration that was applied */
  configuration: Configuration
  /**
   * Ticks since the last sign of a leader, a vote given, or the start of a campaign. On a leader:
   * ticks since it last checked that a quorum is active.
   */
  electionElapsed: number
  /** drawn at random from [E, 2E) for each wait */
  electionTimeout: number
  /** Ticks of this wait in which the node's vote was being written. They are not in `electionElapsed`. */
  voteTicks: number
  heartbeatElapsed: number
  readonly reads: Reads
}

/** Everything that the functions of the core share. */
export interface Core {
  readonly options: RaftOptions
  readonly state: State
  readonly log: RaftLog
  readonly outbox: Outbox
  readonly prng: Prng
}

/** Each start of a process has room for this many rounds of reads before ids of two starts could meet. */
const ROUND_IDS_PER_START = 2 ** 20

export function createCore(options: RaftOptions, recovered: RecoveredState): Core {
  const { hardState, base, last, termStarts, applied, configuration } = recovered
  const prng = new Prng(options.seed)
  // Only committed entries are compacted, so `base` is committed even if the saved index is older.
  const commit = asLogIndex(Math.max(hardState.commit, applied.index, base.index))
  const isAlone = isQuorum(configuration, id => id === options.id)
  const state: State = {
    term: hardState.term,
    termAtStart: hardState.term,
    vote: hardState.vote,
    leader: null,
    role: { kind: 'follower' },
    acceptedUpTo: ZERO_POSITION.index,
    commit,
    applying: applied.index,
    applied: applied.index,
    install: null,
    needsSnapshot: applied.index < base.index,
    quarantined: false,
    isOldCopy: recovered.isOldCopy ?? false,
    wiped: null,
    defersCampaign: false,
    configuration,
    electionElapsed: 0,
    // No other node can lead a cluster of one, so there is no leader to wait for.
    electionTimeout: isAlone ? 1 : drawElectionTimeout(options, prng),
    voteTicks: 0,
    heartbeatElapsed: 0,
    reads: {
      lastRoundId: prng.next() * ROUND_IDS_PER_START,
      round: null,
      waiting: [],
      fastest: [],
      term: hardState.term,
      leader: null,
    },
  }
  const log = new RaftLog(last, termStarts, base)
  return { options, state, log, outbox: new Outbox(hardState), prng }
}

/** Random, so that two nodes rarely campaign at the same time and split the vote (§5.2, §9.3). */
function drawElectionTimeout(options: RaftOptions, prng: Prng): number {
  return prng.between(options.electionTicks, options.electionTicks * 2)
}

export function restartElectionTimer({ options, state, prng }: Core): void {
  state.electionElapsed = 0
  state.voteTicks = 0
  state.electionTimeout = drawElectionTimeout(options, prng)
}

/** Every term begins without a vote and without a leader (Figure 2). */
export function enterTerm({ state }: Core, term: Term): void {
  assert(term > state.term, 'a node only moves to a later term')
  state.term = term
  state.vote = null
  state.leader = null
  state.acceptedUpTo = ZERO_POSITION.index
}

/**
 * Follows `leader` in `term`; null if the leader is not known yet. A deposed leader keeps its
 * uncommitted entries, since the next leader may still commit them.
 */
export function becomeFollower(core: Core, term: Term, leader: NodeId | null): void {
  const { state } = core
  const wasLeader = state.role.kind === 'leader'
  if (term > state.term) enterTerm(core, term)
  assert(
    state.leader === null || leader === null || state.leader === leader,
    'a term has at most one leader',
  )
  state.leader = leader
  state.role = { kind: 'follower' }
  // A leader uses the same timer for its quorum check.
  if (wasLeader || leader !== null) restartElectionTimer(core)
}

/** Whether a leader was heard within the minimum election timeout (§6, thesis §4.2.3). */
export function hasLiveLeader({ options, state }: Core): boolean {
  if (state.leader === null) return false
  return state.role.kind === 'leader' || state.electionElapsed < options.electionTicks
}

type LeaderImage = Omit<Leader, 'progress'> & {
  readonly progress: readonly (readonly [NodeId, ProgressImage])[]
}
type RoleImage = Exclude<Role, Leader> | LeaderImage

/** A copy of the core as plain data. With it and the inputs that followed, a run can be replayed exactly. */
export interface CoreImage {
  readonly options: RaftOptions
  readonly state: Omit<State, 'role'> & { readonly role: RoleImage }
  readonly log: RaftLogImage
  readonly outbox: OutboxImage
  /** state of the random generator */
  readonly seed: number
}

/** Copies everything except log entries, which never change. */
export function imageOf({ options, state, log, outbox, prng }: Core): CoreImage {
  return {
    options,
    state: { ...state, role: roleImage(state.role), reads: copyReads(state) },
    log: log.image(),
    outbox: outbox.image(),
    seed: prng.state,
  }
}

/** @param image not modified, so it can be used again */
export function coreFromImage({ options, state, log, outbox, seed }: CoreImage): Core {
  return {
    options,
    state: { ...state, role: roleFromImage(state.role), reads: copyReads(state) },
    log: RaftLog.from(log),
    outbox: Outbox.from(outbox),
    prng: new Prng(seed),
  }
}

function copyReads({ reads }: Pick<State, 'reads'>): State['reads'] {
  const { round } = reads
  return {
    ...reads,
    waiting: [...reads.waiting],
    round: round === null ? null : { ...round, confirmed: new Set(round.confirmed) },
  }
}

function roleImage(role: Role): RoleImage {
  if (role.kind === 'follower') return role
  if (role.kind === 'candidate') return copyOfCandidate(role)
  const progress = [...role.progress].map(([id, peer]) => [id, peer.image()] as const)
  return { ...role, ...copyOfLeader(role), progress }
}

function roleFromImage(role: RoleImage): Role {
  if (role.kind === 'follower') return role
  if (role.kind === 'candidate') return copyOfCandidate(role)
  const progress = new Map(role.progress.map(([id, peer]) => [id, Progress.from(peer)]))
  return { ...role, ...copyOfLeader(role), progress }
}

function copyOfCandidate(role: Candidate): Candidate {
  const copy = { ...role, granted: new Set(role.granted) }
  return role.lateVotes ? { ...copy, lateVotes: new Set(role.lateVotes) } : copy
}

function copyOfLeader({ uncommitted, transfer }: Pick<Leader, 'uncommitted' | 'transfer'>) {
  return { uncommitted: [...uncommitted], transfer: transfer === null ? null : { ...transfer } }
}
