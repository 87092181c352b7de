/**
 * An edge's node: what features and the HTTP server use in place of a Raft node. It has no Raft core, and never leads.
 *
 *     parent ─► feed/ ──────► EdgeStore ─► state machine ◄─ query ── EdgeNode ◄── features, HTTP
 *     a voter ◄── tunnel (edges/links) ◄───────────────── readBarrier ──┘
 *
 * `propose` only names the leader. As on a follower, nginx then sends the write to the forwarder, whose streams are tunnels.
 *
 * What must never happen: an edge answers from a state that it merely passes through. A new edge that replays the log would
 * otherwise serve the time before the first token, and give nginx the rules of last year. So it serves nothing until `hasData`.
 */

import type { Clock } from '../../../lib/os/clock.ts'
import { clusterClock } from '../../../lib/os/cluster-clock.ts'
import { Histogram } from '../../../lib/pure/histogram.ts'
import { belowFloorText, FLOOR_LEVEL } from '../../../lib/pure/releases.ts'
import { asLogIndex, type LogIndex, type NodeId } from '../../../raft/types.ts'
import {
  type Idempotency,
  QueryFailed,
  type StateMachine,
} from '../../../sdk/engine/state-machine.ts'
import {
  type ChangeOutcome,
  type ClockStatus,
  type EdgeStatus,
  type NodeApi,
  type NodeStatus,
  NotServing,
  type ReadOutcome,
  type TransferOutcome,
  type WaitLimit,
  type WriteOutcome,
} from '../../../store/api/node-api.ts'
import { type CopyProblem, edgeCloneProblem } from '../../../store/node/copy-problems.ts'
import { memberStatuses } from '../../../store/node/membership.ts'
import type { NodeMetrics } from '../../../store/node/metrics.ts'
import type { FeedStatus } from '../feed/feed-api.ts'
import type { EdgeStore } from './edge-store.ts'

/** With older data an edge is not `ready`, and knows no leader. */
const CURRENT_MS = 5_000
/** An edge that has been cut off for this long lets no request wait for a leader. */
const CUT_OFF_MS = 20_000
const POLL_MS = 50
const NO_DATA = "this edge has not received the cluster's data yet"

/** What the node needs of feed and links. */
export interface Upstream {
  /** As the newest signed batch names it. */
  leader(): NodeId | null
  stalenessMs(): number | null
  status(): FeedStatus
  /** Asks a voter up to which entry a linearizable read must wait. Null: no response in time. */
  readIndex(timeoutMs: number): Promise<number | null>
}

export interface EdgeNodeOptions<Query, Answer> {
  readonly id: NodeId
  /** of its HTTP port */
  readonly address: string
  readonly machine: StateMachine<Query, Answer>
  readonly store: EdgeStore
  readonly upstream: Upstream
  readonly hasData: () => boolean
  readonly clock: Clock
  readonly leaderWaitMs: number
  readonly onFatal: (error: unknown) => void
}

interface IndexWaiter {
  readonly index: number
  settle(isReached: boolean): void
}

type Elsewhere = Extract<WriteOutcome, { readonly kind: 'not-leader' | 'no-leader' }>

export class EdgeNode<Query, Answer> implements NodeApi<Query, Answer> {
  readonly #options: EdgeNodeOptions<Query, Answer>
  readonly #startedAt: number
  readonly #waiters = new Set<IndexWaiter>()
  #members: { readonly of: unknown; readonly list: NodeStatus['members'] } = { of: null, list: [] }
  #isStopping = false

  constructor(options: EdgeNodeOptions<Query, Answer>) {
    this.#options = options
    this.#startedAt = options.clock.now()
    const { store } = options
    store.onApplied(() => {
      for (const waiter of this.#waiters) {
        if (waiter.index <= store.position.index) waiter.settle(true)
      }
    })
  }

  async propose(
    _command: Uint8Array,
    _idempotency?: Idempotency | null,
    waitLimit?: WaitLimit,
  ): Promise<WriteOutcome> {
    const { clock, leaderWaitMs } = this.#options
    const deadline = clock.now() + Math.min(leaderWaitMs, waitLimit?.waitMs ?? leaderWaitMs)
    while (this.#leader() === null && !waitLimit?.connection.destroyed) {
      if (!(await this.#pauseBefore(deadline))) break
    }
    return this.#elsewhere()
  }

  async query(query: Query): Promise<Answer> {
    const { machine, hasData, onFatal } = this.#options
    if (!hasData()) throw new NotServing(NO_DATA)
    try {
      return await (machine.queryInTurns?.(query) ?? machine.query(query))
    } catch (error) {
      if (!this.#isStopping && !(error instanceof QueryFailed)) onFatal(error)
      throw error
    }
  }

  async readBarrier(timeoutMs: number): Promise<ReadOutcome> {
    const { clock, upstream } = this.#options
    const deadline = clock.now() + timeoutMs
    do {
      const found = this.#isCutOff() ? null : await upstream.readIndex(deadline - clock.now())
      if (found === null) continue
      const index = asLogIndex(found)
      if (await this.waitApplied(index, deadline - clock.now())) return { kind: 'ready', index }
    } while (await this.#pauseBefore(deadline))
    return { kind: 'no-leader' }
  }

  waitApplied(index: LogIndex, timeoutMs: number): Promise<boolean> {
    const { store, clock } = this.#options
    if (store.position.index >= index) return Promise.resolve(true)
    return new Promise(resolve => {
      const cancel = clock.after(Math.max(0, timeoutMs), () => waiter.settle(false))
      const waiter: IndexWaiter = {
        index,
        settle: isReached => {
          cancel()
          this.#waiters.delete(waiter)
          resolve(isReached)
        },
      }
      this.#waiters.add(waiter)
    })
  }

  async changeMembership(): Promise<ChangeOutcome> {
    return this.#elsewhere()
  }

  async transferLeadership(): Promise<TransferOutcome> {
    return this.#elsewhere()
  }

  /** Before a shutdown: no request waits for a leader from now on. */
  stopAwaitingLeader(): void {
    this.#isStopping = true
  }

  status(): NodeStatus {
    const { store, clock } = this.#options
    const { configuration } = store
    if (this.#members.of !== configuration) {
      this.#members = { of: configuration, list: memberStatuses(configuration) }
    }
    return new Status(this.#options, this.#members.list, clock.now() - this.#startedAt)
  }

  metrics(): NodeMetrics {
    const { applySeconds, batches, snapshots, installs } = this.#options.store
    const { bytesReceived } = snapshots
    const unused = { built: 0, sent: 0, failed: 0, bytesSent: 0 }
    return {
      persistSeconds: new Histogram(),
      applySeconds,
      campaigns: 0,
      leaderChanges: 0,
      logBytes: batches.bytes,
      compactions: 0,
      peers: [],
      snapshots: { ...unused, received: installs, bytesReceived, installs },
      queued: { proposals: 0, uncommitted: 0, reads: 0, indexes: this.#waiters.size, persists: 0 },
    }
  }

  #leader(): NodeId | null {
    const { upstream } = this.#options
    return isCurrent(upstream.stalenessMs()) ? upstream.leader() : null
  }

  #elsewhere(): Elsewhere {
    const leader = this.#leader()
    return leader === null ? { kind: 'no-leader' } : { kind: 'not-leader', leader }
  }

  #isCutOff(): boolean {
    const { upstream, clock } = this.#options
    const ageMs = upstream.stalenessMs() ?? clock.now() - this.#startedAt
    return ageMs > CUT_OFF_MS && upstream.status().problem !== null
  }

  /** @returns false at once if no other attempt is worth waiting for */
  async #pauseBefore(deadline: number): Promise<boolean> {
    const { clock } = this.#options
    if (this.#isStopping || this.#isCutOff() || clock.now() + POLL_MS >= deadline) return false
    await new Promise<void>(resume => clock.after(POLL_MS, resume))
    return true
  }
}

export function isCurrent(stalenessMs: number | null): boolean {
  return stalenessMs !== null && stalenessMs <= CURRENT_MS
}

const NO_LINKS: NodeStatus['links'] = []

/** A class, so that all statuses have the same shape: every HTTP request reads one. */
class Status implements NodeStatus {
  readonly role = 'follower'
  readonly quarantine = null
  readonly check = null
  readonly links = NO_LINKS
  readonly id: NodeId
  readonly address: string
  readonly term: NodeStatus['term']
  readonly leader: NodeId | null
  readonly commitIndex: LogIndex
  readonly appliedIndex: LogIndex
  readonly lastIndex: LogIndex
  readonly firstIndex: LogIndex
  readonly members: NodeStatus['members']
  readonly featureLevel: number
  readonly ready: boolean
  readonly needsSnapshot: boolean
  readonly stalenessMs: number | null
  readonly uptimeMs: number
  readonly #sources: Pick<EdgeNodeOptions<never, unknown>, 'store' | 'upstream'>

  constructor(
    sources: EdgeNodeOptions<never, unknown>,
    members: NodeStatus['members'],
    uptimeMs: number,
  ) {
    const { store, upstream } = sources
    const { index, term } = store.position
    const stalenessMs = upstream.stalenessMs()
    this.id = sources.id
    this.address = sources.address
    this.term = term
    this.leader = isCurrent(stalenessMs) ? upstream.leader() : null
    this.commitIndex = index
    this.appliedIndex = index
    this.lastIndex = index
    this.firstIndex = asLogIndex((store.batches.oldest() ?? index) + 1)
    this.members = members
    this.featureLevel = store.configuration.featureLevel
    this.needsSnapshot = !sources.hasData()
    this.ready = isCurrent(stalenessMs) && !this.needsSnapshot && this.featureLevel >= FLOOR_LEVEL
    this.stalenessMs = stalenessMs
    this.uptimeMs = Math.round(uptimeMs)
    this.#sources = sources
  }

  // Computed on demand, since only operators read these fields.
  get notReady(): string {
    if (this.ready) return ''
    if (isCurrent(this.stalenessMs) && !this.needsSnapshot) return belowFloorText(this.featureLevel)
    const { parent, problem } = this.edge
    const why = problem?.message ?? (parent ? `catching up with ${parent}` : 'looking for a parent')
    return this.needsSnapshot ? `${NO_DATA}: ${why}` : why
  }

  get edge(): EdgeStatus {
    const { parent, depth, children, problem } = this.#sources.upstream.status()
    return { parent, depth, children, problem }
  }

  get clock(): ClockStatus {
    return { offsetMs: clusterClock.hostOffsetMs(), storedAheadMs: 0, disputedBy: [] }
  }

  get copies(): readonly CopyProblem[] {
    return this.#sources.upstream.status().hasClone ? [edgeCloneProblem(this.id)] : []
  }

  get ledger(): NodeStatus['ledger'] {
    return this.#sources.store.configuration.ledger
  }

  get snapshots(): NodeStatus['snapshots'] {
    const { snapshots, isInstalling: installing } = this.#sources.store
    const { keptIndex } = snapshots
    return { stored: keptIndex === null ? null : asLogIndex(keptIndex), sending: null, installing }
  }

  get chain(): NodeStatus['chain'] {
    const { index, chainHash } = this.#sources.store.applied()
    return { index, hash: Buffer.from(chainHash).toString('hex') }
  }
}
