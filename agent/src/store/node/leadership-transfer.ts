import type { Clock } from '../../lib/os/clock.ts'
import { isVoter, votersOf } from '../../raft/configuration.ts'
import type { Input } from '../../raft/inputs-and-effects.ts'
import { TRANSFER_TIMEOUTS_MAX } from '../../raft/leader.ts'
import type { State } from '../../raft/state.ts'
import type { Identity, NodeId } from '../../raft/types.ts'
import type { TransferOutcome } from '../api/node-api.ts'

export interface LeadershipTransferOptions {
  readonly identity: Identity
  readonly clock: Clock
  readonly electionTimeoutMs: number
}

/** The longest wait for the new leader, in election timeouts: for the Raft core's transfer, and then for the votes. */
const WAIT_TIMEOUTS_MAX = TRANSFER_TIMEOUTS_MAX + 4

interface PendingTransfer {
  deadline: number
  /** `prolong` does not go beyond it */
  readonly latest: number
  /** also wait until this node's pending writes are settled */
  readonly afterWrites: boolean
  /** called with the new leader; null: timeout */
  readonly done: (leader: NodeId | null) => void
}

/** Transfers the leadership to another voter (thesis §3.10), and waits until that node leads. */
export class LeadershipTransfers {
  readonly #options: LeadershipTransferOptions
  readonly #post: (input: Input) => void
  #pending: PendingTransfer[] = []
  /** while this node resigns: when it asks again, and whom */
  #resigning: { againAt: number; readonly to: NodeId | null } | null = null

  constructor(options: LeadershipTransferOptions, post: (input: Input) => void) {
    this.#options = options
    this.#post = post
  }

  get isPending(): boolean {
    return this.#pending.length > 0
  }

  /**
   * Gives up the leadership before a shutdown. Resolves when another node leads and the pending
   * writes of this node are settled, or after `timeoutMs`. Does nothing if this node does not lead.
   * @param state null: the node is stopped
   * @param excluded quarantined members, which cannot lead
   */
  async resign(
    state: Readonly<State> | null,
    timeoutMs: number,
    excluded: readonly NodeId[] = [],
  ): Promise<void> {
    if (state?.role.kind !== 'leader' || !this.#hasOtherVoters(state)) return
    const to = excluded.length === 0 ? null : this.#bestSuccessor(state, excluded)
    const { clock, electionTimeoutMs } = this.#options
    this.#post({ kind: 'transfer', to })
    this.#resigning = { againAt: clock.now() + electionTimeoutMs, to }
    await this.#newLeader({ withinMs: timeoutMs, maxMs: timeoutMs }, true)
    this.#resigning = null
  }

  /** @param to null: the most up-to-date voter */
  async transfer(state: Readonly<State> | null, to: NodeId | null): Promise<TransferOutcome> {
    const leader = state?.leader ?? null
    if (state === null || leader === null) return { kind: 'no-leader' }
    if (to === leader) return { kind: 'done', leader }
    if (state.role.kind !== 'leader') return { kind: 'not-leader', leader }
    if (to !== null && !votersOf(state.configuration).includes(to)) {
      return { kind: 'refused', why: `${to} is not a voter` }
    }
    if (!this.#hasOtherVoters(state)) {
      return { kind: 'refused', why: 'the cluster has no other voter' }
    }
    this.#post({ kind: 'transfer', to })
    // The Raft core gives up a transfer after one election timeout, unless it waits for a disk.
    const { electionTimeoutMs } = this.#options
    const wait = { withinMs: 2 * electionTimeoutMs, maxMs: WAIT_TIMEOUTS_MAX * electionTimeoutMs }
    const successor = await this.#newLeader(wait, false)
    return successor === null ? { kind: 'failed' } : { kind: 'done', leader: successor }
  }

  /** The transfer, or the election after it, is still under way. */
  prolong(now: number): void {
    for (const pending of this.#pending) {
      const wanted = Math.min(now + this.#options.electionTimeoutMs, pending.latest)
      pending.deadline = Math.max(pending.deadline, wanted)
    }
  }

  /** @param uncommitted number of this node's writes that are not settled */
  tick(now: number, leader: NodeId | null, uncommitted: number): void {
    if (this.#pending.length === 0) return
    const newLeader = leader === this.#options.identity.nodeId ? null : leader
    const isFinished = ({ deadline, afterWrites }: PendingTransfer): boolean =>
      now >= deadline || (newLeader !== null && (!afterWrites || uncommitted === 0))
    const finished = this.#pending.filter(isFinished)
    this.#pending = this.#pending.filter(each => !isFinished(each))
    for (const { done } of finished) done(newLeader)
    if (this.isPending && leader === this.#options.identity.nodeId) this.#resignAgain(now)
  }

  /** The node stops: ends all waiting. */
  abandon(): void {
    this.tick(Number.POSITIVE_INFINITY, null, 0)
  }

  /** The Raft core gives up a transfer after one election timeout, which a short stall can use up. */
  #resignAgain(now: number): void {
    if (this.#resigning === null || now < this.#resigning.againAt) return
    this.#resigning.againAt = now + this.#options.electionTimeoutMs / 2
    this.#post({ kind: 'transfer', to: this.#resigning.to })
  }

  #newLeader(
    { withinMs, maxMs }: { readonly withinMs: number; readonly maxMs: number },
    afterWrites: boolean,
  ): Promise<NodeId | null> {
    const now = this.#options.clock.now()
    return new Promise(done => {
      this.#pending.push({ deadline: now + withinMs, latest: now + maxMs, afterWrites, done })
    })
  }

  /** The reachable voter with the longest log; null: none. */
  #bestSuccessor(
    { role, configuration }: Readonly<State>,
    excluded: readonly NodeId[],
  ): NodeId | null {
    if (role.kind !== 'leader') return null
    const voters = votersOf(configuration).filter(id => !excluded.includes(id))
    const reached = [...role.progress].filter(([id, peer]) => peer.reachable && voters.includes(id))
    return reached.sort(([, a], [, b]) => b.match - a.match)[0]?.[0] ?? null
  }

  #hasOtherVoters({ configuration }: Readonly<State>): boolean {
    const { nodeId } = this.#options.identity
    return configuration.members.some(({ id }) => id !== nodeId && isVoter(configuration, id))
  }
}
