/** Spaces out the writing of generations, so that a single change follows at once and a stream of them costs little. */

/** of one core */
const SHARE = 0.025
/** CPU time that may be spent without a pause, ms. */
const BURST_MS = 500
/** The files are never further behind than this, whatever they cost. */
const PAUSE_MS_MAX = 15_000

/** A token bucket. All times are in ms. */
export class CpuBudget {
  /** when all that was spent is earned again */
  #evenAt = Number.NEGATIVE_INFINITY

  spend(cpuMs: number, now: number): void {
    const latest = now + BURST_MS / SHARE + PAUSE_MS_MAX
    this.#evenAt = Math.min(Math.max(this.#evenAt, now) + cpuMs / SHARE, latest)
  }

  /** No generation is written before this time. */
  get freeAt(): number {
    return this.#evenAt - BURST_MS / SHARE
  }
}
