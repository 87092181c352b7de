import type { Message } from '../../raft/messages.ts'
import type { Raft } from '../../raft/raft.ts'
import { asLogIndex, type Identity, type LogIndex, type NodeId } from '../../raft/types.ts'
import type { StateMachine } from '../../sdk/engine/state-machine.ts'
import type { ClockStatus, NodeStatus } from '../api/node-api.ts'
import type { NodeAddresses, Transport } from '../peers/transport.ts'
import { type CopyProblem, conflictingPeersProblem, duplicateProblem } from './copy-problems.ts'
import { describeQuarantine } from './divergence.ts'
import type { EngineGuard } from './engine-guard.ts'
import type { HistoryCheck } from './history-check.ts'
import type { Membership } from './membership.ts'
import { GONE_BACK, IN_CONFLICT, type OldCopyGuard } from './old-copy.ts'
import type { Snapshots } from './snapshots.ts'
import type { StateHashChecker } from './state-hash-checker.ts'
import type { VoterClocks } from './voter-clocks.ts'
import { WIPED } from './wiped-node.ts'

/**
 * Measures how old the data of this node can be, and whether it has caught up with the leader.
 *
 * The age is proven with this node's monotonic clock alone. The node regularly begins a
 * linearizable read (thesis §6.4). When the read succeeds, the node has everything that was
 * committed when the read began, so the age counts from that moment. A message that waited in a
 * socket, a paused process or a deposed leader cannot make old data look fresh.
 */
export class Freshness {
  /** time between two proofs */
  readonly #intervalMs: number
  /** commit index when the current leader was first heard; null: not known yet */
  #committedAtStart: number | null = null
  /** newest commit index that a leader has sent, with entries or in the response to a linearizable read */
  #latestCommit = 0
  /** when the last successful proof began, monotonic ms */
  #provenAt: number | null = null
  /** when the last proof began, successful or not */
  #proofBeganAt = Number.NEGATIVE_INFINITY
  #isProving = false

  constructor(intervalMs: number) {
    this.#intervalMs = intervalMs
  }

  /** Another node leads, or none: the target for `caughtUp` must be learnt again. */
  leaderChanged(own: { readonly leads: boolean; readonly last: LogIndex }): void {
    this.#committedAtStart = own.leads ? own.last : null
  }

  onMessage(message: Message): void {
    // A heartbeat does not have the leader's full commit index: there it is limited to what this node holds.
    if (message.kind === 'append-entries') {
      // Nor does a probe, whose commit index is 0.
      if (message.commit > 0) this.#committedAtStart ??= message.commit
      this.#latestCommit = Math.max(this.#latestCommit, message.commit)
    } else if (message.kind === 'read-index-reply') {
      // An idle leader sends no entries to a follower that has lost it for a moment.
      this.#committedAtStart ??= message.index
      this.#latestCommit = message.index
    } else if (message.kind === 'install-snapshot' && this.#committedAtStart !== null) {
      // A large snapshot is many minutes old when it arrives.
      this.#committedAtStart = Math.max(this.#committedAtStart, this.#latestCommit)
    }
  }

  /** Whether this node has applied everything that was committed when it first heard the current leader, or got a snapshot. */
  caughtUp(applied: LogIndex): boolean {
    return this.#committedAtStart !== null && applied >= this.#committedAtStart
  }

  get isProving(): boolean {
    return this.#isProving
  }

  /**
   * Begins a proof if one is due.
   * @param read starts a linearizable read
   * @param isEarly the next call comes only after a whole interval, so half of one is enough
   */
  proveIfDue(
    now: number,
    read: () => Promise<{ readonly kind: 'ready' | 'no-leader' }>,
    isEarly = false,
  ): void {
    const intervalMs = isEarly ? this.#intervalMs / 2 : this.#intervalMs
    if (this.#isProving || now - this.#proofBeganAt < intervalMs) return
    this.#isProving = true
    this.#proofBeganAt = now
    void read().then(({ kind }) => {
      this.#isProving = false
      if (kind === 'ready') this.#provenAt = now
    })
  }

  /** Upper bound for the age of this node's data; null before the first proof. */
  stalenessMs(now: number): number | null {
    return this.#provenAt === null ? null : Math.max(0, Math.round(now - this.#provenAt))
  }
}

/** Why a node answers no reads after it has lost its state machine. */
export const MISSING_SNAPSHOT =
  'its state machine ends before its log begins; it is waiting for a snapshot from the leader'

/** The parts of a node that its status is read from. */
export interface StatusSources {
  readonly identity: Identity
  readonly addresses: NodeAddresses
  readonly raft: Raft
  readonly membership: Membership
  readonly transport: Transport
  readonly machine: Pick<StateMachine<never, unknown>, 'applied'>
  readonly stateHashes: StateHashChecker
  readonly oldCopy: Pick<OldCopyGuard, 'problem' | 'isInConflict'>
  readonly history: Pick<HistoryCheck, 'conflictingPeers'>
  readonly engineGuard?: EngineGuard | undefined
  readonly snapshots: Snapshots
  readonly freshness: Freshness
  readonly clocks: VoterClocks
  /** See `DiskWatch`. */
  readonly hang: string | null
  /** See `FeatureLevels`. */
  readonly belowFloor: string | null
  readonly hasSeenUpgrade: boolean
  readonly now: number
  readonly startedAt: number
  readonly stopping: boolean
}

/** A class, so that all statuses have the same shape: every HTTP request reads one. */
export class Status implements NodeStatus {
  readonly id: NodeStatus['id']
  readonly address: string
  readonly role: NodeStatus['role']
  readonly term: NodeStatus['term']
  readonly leader: NodeStatus['leader']
  readonly commitIndex: LogIndex
  readonly appliedIndex: LogIndex
  readonly lastIndex: LogIndex
  readonly firstIndex: LogIndex
  readonly members: NodeStatus['members']
  readonly featureLevel: number
  readonly hasSeenUpgrade: boolean
  readonly ready: boolean
  readonly notReady: string
  readonly quarantine: string | null
  readonly needsSnapshot: boolean
  readonly isOldCopy: boolean
  readonly isInConflict: boolean
  readonly isWiped: boolean
  readonly check: NodeStatus['check']
  readonly engine: NodeStatus['engine']
  readonly stalenessMs: number | null
  readonly uptimeMs: number
  readonly #sources: StatusSources

  constructor(sources: StatusSources) {
    const { identity, addresses, raft, membership, stateHashes, freshness, now } = sources
    const { state, base, last } = raft
    this.id = identity.nodeId
    this.address = addresses.address
    this.role = state.role.kind
    this.term = state.term
    this.leader = state.leader
    this.commitIndex = state.commit
    this.appliedIndex = state.applied
    this.lastIndex = last.index
    this.firstIndex = asLogIndex(base.index + 1)
    this.members = membership.members
    this.featureLevel = membership.configuration.featureLevel
    this.hasSeenUpgrade = sources.hasSeenUpgrade
    this.notReady = whyNotReady(sources)
    this.ready = this.notReady === ''
    this.quarantine = quarantineOf(sources)
    this.needsSnapshot = state.needsSnapshot
    this.isOldCopy = state.isOldCopy
    this.isInConflict = sources.oldCopy.isInConflict
    this.isWiped = state.wiped !== null
    this.check = stateHashes.status
    this.engine = sources.engineGuard?.status
    this.stalenessMs = freshness.stalenessMs(now)
    this.uptimeMs = Math.round(now - sources.startedAt)
    this.#sources = sources
  }

  // Computed on demand, since only operators read these fields.
  get ledger(): NodeStatus['ledger'] {
    return this.#sources.membership.configuration.ledger
  }

  get snapshots(): NodeStatus['snapshots'] {
    return this.#sources.snapshots.status()
  }

  get chain(): NodeStatus['chain'] {
    const { index, chainHash } = this.#sources.machine.applied()
    return { index, hash: Buffer.from(chainHash).toString('hex') }
  }

  get clock(): ClockStatus {
    return this.#sources.clocks.status()
  }

  get copies(): readonly CopyProblem[] {
    const { oldCopy, transport, history } = this.#sources
    const { problem } = oldCopy
    if (problem !== null) return [problem]
    // A node that lags may not know yet that a member was replaced.
    const known = transport.duplicates().filter(({ kind }) => this.ready || kind !== 'other-data')
    const conflicts = this.leader === null ? history.conflictingPeers : []
    return [
      ...conflicts.map(peer => conflictingPeersProblem(this.id, peer)),
      ...known.map(duplicateProblem),
    ]
  }

  get unmetVoters(): readonly NodeId[] {
    return this.isWiped ? [] : this.#sources.membership.unmetVoters
  }

  get links(): NodeStatus['links'] {
    return this.#sources.transport.links()
  }
}

function quarantineOf({ stateHashes: { quarantined }, engineGuard }: StatusSources): string | null {
  return quarantined === null ? null : describeQuarantine(quarantined, engineGuard !== undefined)
}

function whyNotReady(sources: StatusSources): string {
  const { raft, freshness, stopping } = sources
  const { leader, needsSnapshot, install } = raft.state
  if (stopping) return 'stopping'
  if (raft.state.isOldCopy) return sources.oldCopy.isInConflict ? IN_CONFLICT : GONE_BACK
  const quarantine = quarantineOf(sources)
  if (quarantine !== null) return quarantine
  if (needsSnapshot && install === null) return MISSING_SNAPSHOT
  const withheld = sources.engineGuard?.withheld ?? null
  if (withheld !== null && raft.state.quarantined) return withheld
  if (leader === null) return whyNoLeader(sources)
  if (sources.hang) return sources.hang
  if (install !== null) return 'a snapshot from the leader is being installed'
  if (!isCurrent(raft, freshness)) return 'catching up with the leader'
  return sources.belowFloor ?? withheld ?? ''
}

function whyNoLeader({ transport, membership, raft }: StatusSources): string {
  const refusing = transport.links().find(link => link.refused)
  if (refusing !== undefined) return `${refusing.peer} ${refusing.lastError}`
  if (raft.state.wiped !== null) return WIPED
  return membership.members.length === 0 ? 'waits to be added to the cluster' : 'no leader known'
}

/** Whether the node has caught up with its leader. A new leader sends an old commit index until it has committed an entry of its own. */
export function isCurrent(raft: Raft, freshness: Freshness): boolean {
  return freshness.caughtUp(raft.state.applied) && raft.hasAppliedCurrentTerm
}
