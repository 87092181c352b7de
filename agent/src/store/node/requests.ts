import type { MembershipChange } from '../../raft/configuration.ts'
import type { Effect, Input, RejectReason } from '../../raft/inputs-and-effects.ts'
import { asLogIndex, type LogIndex, type NodeId, type RequestId } from '../../raft/types.ts'
import type { CommittedEntry, Result } from '../../sdk/engine/state-machine.ts'
import type { ChangeOutcome, ReadOutcome, WaitLimit, WriteOutcome } from '../api/node-api.ts'
import type { Batches } from './batching.ts'
import type { NodeMetrics } from './metrics.ts'
import { IndexWaiters, PendingReads, PendingWrites, type Settle } from './pending-requests.ts'
import { isOverdue, WAITING_LIMITS, type WaitingWrite, WriteQueue } from './write-queue.ts'

type Accepted = Extract<Effect, { kind: 'accepted' }>
type ReadReady = Extract<Effect, { kind: 'read-ready' }>
type Reject = Extract<Effect, { kind: 'reject' }>
type SettleChange = (outcome: ChangeOutcome) => void

interface Change {
  readonly settle: SettleChange
  /** text for the client if the change is not possible */
  readonly why: () => string
}

/**
 * How many writes a leader has in its log and not yet applied. More would not raise the throughput.
 * Further writes wait in the `WriteQueue`.
 */
const WRITES_IN_LOG = 512

interface Limits {
  /** A write that is in the log but not applied within this time is settled with `unknown`. */
  readonly commitTimeoutMs: number
  /** How long a write waits for a leader; 0: writes and reads without a leader are rejected at once. */
  readonly leaderWaitMs: number
}

/** What the requests need to know about their node. */
interface NodeView {
  readonly leader: () => NodeId | null
  /** False if this node answers nobody, whoever leads. Its requests then need not wait for a leader. */
  readonly isServing: () => boolean
  readonly isLeader: () => boolean
  readonly now: () => number
}

/**
 * The pending requests of this node's clients. Each is settled exactly once, at the latest at its
 * deadline.
 *
 * The core rejects writes and reads while the cluster has no leader that can commit: during an
 * election or a transfer of the leadership. They wait here and are given to the core again with
 * each timer tick. So do writes that exceed the core's limit of uncommitted bytes. That cannot
 * apply a write twice, since a rejected write is not in the log.
 */
export class ClientRequests {
  readonly #limits: Limits
  readonly #node: NodeView
  readonly #pendingWrites: PendingWrites
  readonly #pendingReads = new PendingReads()
  readonly #waiters = new IndexWaiters()
  readonly #queue = new WriteQueue()
  /** Why the core has rejected the first writes of the queue. It gets no more until something has changed. */
  #blockedBy: RejectReason | null = null
  /** The writes of the last `collect`, until the core has accepted or rejected them. */
  readonly #offered = new Map<RequestId, WaitingWrite>()
  /** for the Raft core, in the next tick */
  #reads: RequestId[] = []
  /** reads that wait for a leader */
  #leaderlessReads: RequestId[] = []
  #changes: Extract<Input, { kind: 'change' }>[] = []
  readonly #changeSettlers = new Map<RequestId, Change>()
  #awaitsLeader: boolean
  #nextId: RequestId = 1

  constructor(limits: Limits, node: NodeView) {
    this.#limits = limits
    this.#node = node
    this.#awaitsLeader = limits.leaderWaitMs > 0
    this.#pendingWrites = new PendingWrites(() => ({ kind: 'not-leader', leader: node.leader() }))
  }

  /** Number of writes in the log that are not settled. */
  get uncommitted(): number {
    return this.#pendingWrites.size
  }

  /** Queue lengths for `NodeMetrics`. */
  get queued(): Omit<NodeMetrics['queued'], 'persists'> {
    return {
      proposals: this.#queue.length,
      uncommitted: this.#pendingWrites.size,
      reads: this.#pendingReads.size,
      indexes: this.#waiters.size,
    }
  }

  propose(payload: Uint8Array, waitLimit?: WaitLimit): Promise<WriteOutcome> {
    return new Promise(settle => {
      const arrivedAt = this.#node.now()
      this.#queue.add({ id: this.#nextId++, payload, settle, waitLimit, arrivedAt })
    })
  }

  /** @param why returns the text for the client if the change is not possible */
  change(change: MembershipChange, why: () => string): Promise<ChangeOutcome> {
    return new Promise(settle => {
      const id = this.#nextId++
      this.#changes.push({ kind: 'change', id, change })
      this.#changeSettlers.set(id, { settle, why })
    })
  }

  read(deadline: number): Promise<ReadOutcome> {
    return new Promise(settle => {
      const id = this.#nextId++
      this.#reads.push(id)
      this.#pendingReads.add(id, deadline, settle)
    })
  }

  waitApplied(index: LogIndex, deadline: number): Promise<boolean> {
    return new Promise(resolve => this.#waiters.add({ index, deadline, resolve }))
  }

  /** Returns what has arrived and need not wait for a larger batch, as inputs for the Raft core. */
  collect(batches?: Batches, uncommitted = 0): Input[] {
    const inputs: Input[] = this.#changes
    this.#changes = []
    const due = Math.min(this.#queue.length, this.#room)
    if (!batches?.writes.holds(due, uncommitted) && due > 0) inputs.push(this.#offer(due))
    if (batches?.reads.holds(this.#reads.length, this.#pendingReads.size - this.#reads.length))
      return inputs
    if (this.#reads.length > 0) inputs.push({ kind: 'read', ids: this.#reads })
    this.#reads = []
    return inputs
  }

  /** How many writes the core may get now. A node that does not lead only learns from it why they are rejected. */
  get #room(): number {
    if (this.#blockedBy !== null) return 0
    return Math.max(0, WRITES_IN_LOG - (this.#node.isLeader() ? this.#pendingWrites.size : 0))
  }

  #offer(count: number): Input {
    const writes = this.#queue.take(count)
    for (const write of writes) this.#offered.set(write.id, write)
    // Plain data, because the flight recorder keeps the core's inputs.
    return { kind: 'propose', proposals: writes.map(({ id, payload }) => ({ id, payload })) }
  }

  accepted({ first, ids }: Accepted, now: number): void {
    const deadline = now + this.#limits.commitTimeoutMs
    ids.forEach((id, at) => {
      const settle = this.#takeSettler(id)
      const position = { index: asLogIndex(first.index + at), term: first.term }
      if (settle !== null) this.#pendingWrites.add(position, deadline, settle)
    })
  }

  unchanged(id: RequestId): void {
    this.#changeSettlers.get(id)?.settle({ kind: 'unchanged' })
    this.#changeSettlers.delete(id)
  }

  rejected({ ids, reason }: Reject): void {
    const awaitsLeader = reason === 'no-leader' && this.#awaitsLeader && this.#node.isServing()
    const writes: WaitingWrite[] = []
    for (const id of ids) {
      const write = this.#offered.get(id)
      this.#offered.delete(id)
      if (write !== undefined) writes.push(write)
      else if (awaitsLeader && this.#pendingReads.has(id)) this.#leaderlessReads.push(id)
      else this.#reject(id, reason)
    }
    if (writes.length === 0) return
    this.#queue.putBack(writes)
    // The writes behind these would be rejected for the same reason.
    if (awaitsLeader) this.#refuseOverdue(reason, this.#limits.leaderWaitMs)
    else if (reason !== 'overloaded') this.#queue.refuse(this.#rejection(reason))
    this.#blockedBy = this.#queue.length > 0 ? reason : null
  }

  stopAwaitingLeader(): void {
    this.#awaitsLeader = false
  }

  /** Rejects a read or a membership change. */
  #reject(id: RequestId, reason: RejectReason): void {
    const change = this.#changeSettlers.get(id)
    change?.settle(this.#changeRejection(reason, change))
    this.#changeSettlers.delete(id)
    this.#pendingReads.reject([id])
  }

  /** @param spared so many of the first writes need not wait any more */
  #refuseOverdue(kind: 'no-leader' | 'overloaded', limitMs: number, spared = 0): void {
    const now = this.#node.now()
    this.#queue.refuse({ kind }, (write, at) => at >= spared && isOverdue(write, now, limitMs))
  }

  /**
   * Lets the next `collect` return what the core has rejected. Called with each timer tick, and when a leader is found.
   * @returns false if nothing waits for that
   */
  retry(): boolean {
    const reads = this.#leaderlessReads.splice(0).filter(id => this.#pendingReads.has(id))
    // They came before the new ones.
    if (reads.length > 0) this.#reads = [...reads, ...this.#reads]
    this.#blockedBy = null
    return reads.length > 0 || this.#queue.length > 0
  }

  readReady({ ids, index }: ReadReady, applied: LogIndex): void {
    this.#pendingReads.ready(ids, index, applied)
  }

  /** Settles the writes that were applied in this batch. */
  settleWrites(entries: readonly CommittedEntry[], results: readonly (Result | null)[]): void {
    this.#pendingWrites.settle(entries, results)
    this.#blockedBy = null
  }

  /** A snapshot up to `index` was installed. The results of writes up to there are unknown on this node. */
  onSnapshotInstalled(index: LogIndex): void {
    this.#pendingWrites.onSnapshotInstalled(index)
  }

  /** Settles the reads that wait until this node has applied `index`. */
  settleReads(index: LogIndex): void {
    this.#waiters.settle(index)
    this.#pendingReads.settle(index)
  }

  expire(now: number): void {
    this.#pendingWrites.expire(now)
    this.#pendingReads.expire(now)
    this.#waiters.expire(now)
    // Without a leader, `rejected` ends the waits.
    if (this.#queue.length === 0 || this.#blockedBy === 'no-leader') return
    // Writes that have waited through a long election get their turn.
    const limitMs = Math.max(WAITING_LIMITS.ms, this.#limits.leaderWaitMs)
    this.#refuseOverdue('overloaded', limitMs, this.#room)
  }

  /** The node stops. Writes that are not in the log did not happen; the outcome of the others is unknown. */
  abandon(): void {
    for (const { settle } of this.#offered.values()) settle({ kind: 'no-leader' })
    this.#queue.refuse({ kind: 'no-leader' })
    for (const { settle } of this.#changeSettlers.values()) settle({ kind: 'no-leader' })
    this.#offered.clear()
    this.#changeSettlers.clear()
    this.#leaderlessReads = []
    this.#changes = []
    this.expire(Number.POSITIVE_INFINITY)
  }

  /** Removes and returns the callback of a write or a membership change. */
  #takeSettler(id: RequestId): Settle | null {
    const settle = this.#offered.get(id)?.settle
    if (settle !== undefined) {
      this.#offered.delete(id)
      return settle
    }
    const change = this.#changeSettlers.get(id)
    if (change === undefined) return null
    this.#changeSettlers.delete(id)
    return outcome => change.settle(outcome.kind === 'applied' ? { kind: 'applied' } : outcome)
  }

  #changeRejection(reason: RejectReason, { why }: Change): ChangeOutcome {
    if (reason === 'bad-change') return { kind: 'refused', why: why() }
    return reason === 'change-pending' ? { kind: reason } : this.#rejection(reason)
  }

  #rejection(reason: RejectReason): Exclude<WriteOutcome, { kind: 'applied' }> {
    switch (reason) {
      case 'not-leader':
        return { kind: reason, leader: this.#node.leader() }
      case 'no-leader':
      case 'overloaded':
        return { kind: reason }
      default:
        throw new Error(`only a membership change can be rejected as ${reason}, not a write`)
    }
  }
}
