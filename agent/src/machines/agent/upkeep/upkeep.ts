/** Runs what the leader does for a deployed state machine besides commands, such as snapshots, and tries again after a failure. */

import { oneAtATime } from '../../../lib/os/one-at-a-time.ts'
import { pauseAfter } from '../../../lib/pure/backoff.ts'
import { messageOf } from '../../../lib/pure/error-message.ts'
import { OUTCOME_PROBLEMS, type Problem } from '../../../platform/http/reply.ts'
import { WriteFailed } from '../../../platform/records.ts'
import { NotServing } from '../../../store/api/node-api.ts'
import { fullProblem } from '../../shared/client-problems.ts'
import { ProcessGone } from '../processes/machine-process.ts'
import { type Current, Overtaken } from '../records.ts'
import { DatabaseUpkeep } from './database-upkeep.ts'
import { MemoryUpkeep } from './memory-upkeep.ts'
import type { UpkeepOptions, UpkeepStrategy } from './strategy.ts'

const RETRY = { firstMs: 5_000, maxMs: 300_000 }

export class Upkeep {
  /** Why the last snapshot has failed; null if it has not. */
  failure: string | null = null
  readonly #mutex = oneAtATime()
  /** The number of calls of `exclusively` that wait for the mutex. */
  #waiting = 0
  readonly #options: UpkeepOptions
  #isBusy = false
  #strategy: UpkeepStrategy
  #failures = 0
  /** The monotonic time of the next attempt. */
  #notBefore = 0

  constructor(options: UpkeepOptions) {
    this.#options = options
    this.#strategy = new MemoryUpkeep(options)
  }

  /** Starts afresh for a new version. */
  reset(): void {
    this.failure = null
    this.#failures = 0
    this.#notBefore = 0
    this.#strategy = this.#options.current()?.head.database
      ? new DatabaseUpkeep(this.#options, () => this.#waiting > 0)
      : new MemoryUpkeep(this.#options)
  }

  /** Runs a deployment, or anything else that takes a claim. */
  exclusively<Result>(act: () => Promise<Result>): Promise<Result> {
    this.#waiting++
    return this.#mutex(() => {
      this.#waiting--
      return act()
    })
  }

  askForSnapshot(insteadOf: string): void {
    this.#strategy.askForSnapshot?.(insteadOf)
  }

  /** Makes due what should be stored before the agent stops. @returns whether any of that is left */
  prepareStop(): boolean {
    const current = this.#options.current()
    if (current === null || this.failure !== null) return false
    this.#notBefore = 0
    return this.#strategy.prepareStop?.(current) ?? false
  }

  /** Why no command may run. */
  refusal(current: Current): Problem | null {
    const refusal = this.#strategy.refusal(current)
    if (refusal !== 'backlog') return refusal
    if (this.failure === null) return OUTCOME_PROBLEMS.overloaded
    return fullProblem('snapshots fail, and the commands since the last one have reached the limit')
  }

  /** Starts what is due. Call it on the leader. */
  run(): void {
    if (this.#isBusy || this.#due() === null) return
    this.#isBusy = true
    void this.exclusively(async () => {
      await this.#do().catch(error => this.#onError(error))
      this.#isBusy = false
    })
  }

  /** Returns the state machine's records if some work is due, and else null. */
  #due(): Current | null {
    const current = this.#options.current()
    if (current === null || this.#options.clock.now() < this.#notBefore) return null
    return this.#strategy.isDue(current) ? current : null
  }

  async #do(): Promise<void> {
    const process = this.#options.running()
    const current = this.#due()
    if (current === null || process === null) return
    await this.#strategy.run(current, process)
    this.failure = null
    this.#failures = 0
  }

  /**
   * A change of leader, or a process that ends during other work, is only retried. Any other error becomes `failure`, which
   * `status` shows.
   */
  #onError(error: unknown): void {
    const isPassing =
      [WriteFailed, Overtaken, NotServing].some(kind => error instanceof kind) ||
      (error instanceof ProcessGone && error.part !== 'snapshot')
    if (!isPassing) this.failure = messageOf(error)
    const pauseMs = isPassing ? RETRY.firstMs : pauseAfter(++this.#failures, RETRY)
    this.#notBefore = this.#options.clock.now() + pauseMs
  }
}
