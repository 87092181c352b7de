/**
 * A takeover can lose a write that this nginx has acknowledged. Its edge reads would then wait for a log index that the
 * cluster does not have. So if nginx keeps reporting the same pending index:
 *
 * 1. A batch names it as `doubted`. nginx sets it aside: reads still wait for it, but it no longer stands for later writes.
 * 2. A read barrier returns an index that includes all earlier writes that have survived.
 * 3. Once the copy has reached that index, a batch names the pending one as `settled`, and nginx deletes it.
 *
 * These steps are also safe if the write was only late. njs/src/edge-reads/pending.ts is nginx's side.
 */

import type { ReadOutcome } from '../../node/node-api.ts'
import type { Batch } from './batch.ts'

/** About a second of heartbeats. */
const REPORTS_MIN = 4
const BARRIER_MS = 5_000

type Fields = Pick<Batch, 'doubted' | 'settled'>

export interface BarrierSource {
  readBarrier(timeoutMs: number): Promise<ReadOutcome>
}

export class LostWrites {
  readonly #node: BarrierSource
  /** the index that nginx has reported last, and how often in a row */
  #pending = 0
  #reports = 0
  /** the index that the copy must reach; Infinity: the barrier is under way; null: nothing is set aside */
  #barrier: number | null = null

  constructor(node: BarrierSource) {
    this.#node = node
  }

  /** What to add to the next batch. */
  fieldsFor({ kind, from }: Pick<Batch, 'kind' | 'from'>): Fields {
    if (kind !== 'delta' || this.#pending === 0 || this.#reports < REPORTS_MIN) return {}
    if (this.#barrier === null) return { doubted: this.#pending }
    return from >= this.#barrier ? { settled: this.#pending } : {}
  }

  /** @param pending the greatest index that nginx's edge reads still wait for; 0: none */
  onAccepted({ doubted, settled }: Fields, pending: number): void {
    if (doubted !== undefined) void this.#awaitBarrier()
    else if (settled !== undefined) this.#startOver()
    else if (this.#barrier === null) {
      this.#reports = pending === this.#pending ? this.#reports + 1 : 1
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
    this.#reports = 0
  }
}
