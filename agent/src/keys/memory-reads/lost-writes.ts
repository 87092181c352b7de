/**
 * Lets nginx resume answering reads from its shared memory after an acknowledged write was lost.
 *
 * nginx keeps a copy of the store, which the agent updates with batches (filler.ts). Once nginx has acknowledged a
 * write, it passes all reads to the agent until its copy has reached that write's log index, the pending index. The
 * comments below say that reads "wait" for that index. But `raft-nginx takeover`, in which one voter continues alone,
 * can lose the write, and the copy may then never reach the index. So if nginx keeps reporting the same pending index,
 * the agent clears it in three steps:
 *
 * 1. A batch sends the index in `doubted`. Reads still wait for it. But new writes may now have smaller indexes than
 *    the lost one, so nginx starts to track those too.
 * 2. The agent runs a Raft read barrier. Every earlier write that was not lost is at or below the index that the
 *    barrier returns.
 * 3. Once the copy has reached the barrier's index, a batch sends the doubted index in `settled`, and nginx's reads
 *    stop waiting for that index.
 *
 * These steps are also safe if the write was only late. njs/src/memory-reads/pending.ts is nginx's side.
 */

import type { Clock } from '../../lib/os/clock.ts'
import type { NodeStatus, ReadOutcome } from '../../store/api/node-api.ts'
import type { Batch } from './batch.ts'

/** A pending index is doubted once nginx has reported it for this long. */
const DOUBT_MS = 1_000
const BARRIER_MS = 5_000

type LostWriteFields = Pick<Batch, 'doubted' | 'settled'>

export interface LocalNode {
  status(): Pick<NodeStatus, 'lastIndex' | 'edge'>
  readBarrier(timeoutMs: number): Promise<ReadOutcome>
}

export class LostWrites {
  readonly #node: LocalNode
  readonly #clock: Pick<Clock, 'now'>
  /**
   * The pending index that nginx has reported last. `#since` is when nginx first reported that
   * index, in monotonic ms.
   */
  #pending = 0
  #since = 0
  /**
   * The index that the read barrier has returned, which nginx's copy must reach. It is Infinity
   * while the barrier is under way, and null while no index is doubted.
   */
  #barrier: number | null = null

  constructor(node: LocalNode, clock: Pick<Clock, 'now'>) {
    this.#node = node
    this.#clock = clock
  }

  /**
   * Whether nginx's copy, which reaches up to `index`, has entries that this node's log lacks. That happens only if the
   * data directory was replaced by an older copy of itself, and nginx's copy may then hold lost writes. The result is
   * false on an edge, which has no log.
   */
  isBeyondLog(index: number): boolean {
    const { lastIndex, edge } = this.#node.status()
    return edge === undefined && index > lastIndex
  }

  /**
   * Returns the field `doubted` or `settled` for the next batch, if one is due. Only a `delta`, a
   * batch that continues nginx's copy from the log index `from`, has these fields.
   */
  fieldsFor({ kind, from }: Pick<Batch, 'kind' | 'from'>): LostWriteFields {
    if (kind !== 'delta' || this.#pending === 0 || this.#clock.now() - this.#since < DOUBT_MS)
      return {}
    if (this.#barrier === null) return { doubted: this.#pending }
    return from >= this.#barrier ? { settled: this.#pending } : {}
  }

  /**
   * Advances the steps after nginx has accepted a batch with these fields.
   * @param pending the greatest index that nginx's reads still wait for, or 0
   */
  onAccepted({ doubted, settled }: LostWriteFields, pending: number): void {
    if (doubted !== undefined) void this.#awaitBarrier()
    else if (settled !== undefined) this.#startOver()
    else if (this.#barrier === null && pending !== this.#pending) {
      this.#since = this.#clock.now()
      this.#pending = pending
    }
  }

  async #awaitBarrier(): Promise<void> {
    this.#barrier = Number.POSITIVE_INFINITY
    const outcome = await this.#node.readBarrier(BARRIER_MS)
    if (outcome.kind === 'ready') this.#barrier = outcome.index
    else this.#startOver()
  }

  #startOver(): void {
    this.#barrier = null
    this.#pending = 0
  }
}
