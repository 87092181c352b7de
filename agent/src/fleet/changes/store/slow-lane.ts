/**
 * Queues the writes of rules that the cluster makes by itself, such as the results of health checks
 * (`RuleBook.writeBehind`). Hundreds may come at once. They are written in batches with pauses in
 * between, so that operators' writes go first.
 */

import type { Clock } from '../../../shared/os/clock.ts'
import type { Operation } from '../../../store/machine/kv/transaction.ts'
import type { RuleChange } from '../../model/rules/api-types.ts'
import { URGENT_CHANGES_MAX } from '../plan/room.ts'
import type { RuleWriteResult } from '../rule-writer.ts'

interface QueuedChange {
  readonly change: RuleChange
  /** A condition of the transaction. Only changes with the same condition share a batch. */
  readonly condition: Operation
  readonly settle: (result: Promise<RuleWriteResult>) => void
}

type Write = (
  changes: readonly RuleChange[],
  conditions: readonly Operation[],
) => Promise<RuleWriteResult>

/**
 * The limits for the number of changes in a batch. `usual` is small, because an operator's write
 * may have to wait for one batch. But each batch makes every agent process all pools, so a long
 * queue is written in fewer, larger batches. Each of those takes the fraction `partOfQueue` of the
 * waiting changes, but at most `URGENT_CHANGES_MAX`. A larger batch is used only if its JSON has at
 * most `charsMax` characters.
 */
const BATCH = { usual: 10, partOfQueue: 1 / 10, charsMax: 256 * 1024 } as const
const PAUSE_MS = 25
/**
 * The additional pause after an operator has written, since more of the operator's writes usually
 * follow.
 */
const LONG_PAUSE_MS = 250

export class BackgroundWriteQueue {
  readonly #write: Write
  readonly #clock: Pick<Clock, 'after'>
  #waiting: QueuedChange[] = []
  #isRunning = false
  #hasOperatorWritten = false

  constructor(write: Write, clock: Pick<Clock, 'after'>) {
    this.#write = write
    this.#clock = clock
  }

  add(change: RuleChange, condition: Operation): Promise<RuleWriteResult> {
    return new Promise(settle => {
      this.#waiting.push({ change, condition, settle })
      if (!this.#isRunning) void this.#run()
    })
  }

  /** Notes that an operator is writing, so that the queue pauses longer. */
  noteOperatorWrite(): void {
    this.#hasOperatorWritten = this.#isRunning
  }

  async #run(): Promise<void> {
    this.#isRunning = true
    for (let [first] = this.#waiting; first !== undefined; [first] = this.#waiting) {
      const { condition } = first
      const batch = nextBatch(this.#waiting.filter(queued => queued.condition === condition))
      const taken = new Set(batch)
      this.#waiting = this.#waiting.filter(queued => !taken.has(queued))

      const changes = batch.map(({ change }) => change)
      this.#hasOperatorWritten = false
      const result = this.#write(changes, [condition])
      for (const { settle } of batch) settle(result)
      await result.catch(() => {})

      await this.#pause(PAUSE_MS)
      if (this.#hasOperatorWritten && this.#waiting.length > BATCH.usual)
        await this.#pause(LONG_PAUSE_MS)
    }
    this.#isRunning = false
  }

  #pause(ms: number): Promise<void> {
    return new Promise(resolve => this.#clock.after(ms, resolve))
  }
}

/** Returns the next batch: a tenth of the queue, within the limits of `BATCH`. */
function nextBatch(queue: readonly QueuedChange[]): QueuedChange[] {
  const count = Math.min(URGENT_CHANGES_MAX, Math.floor(queue.length * BATCH.partOfQueue))
  const larger = queue.slice(0, Math.max(BATCH.usual, count))
  const chars = JSON.stringify(larger.map(({ change }) => change)).length
  return chars <= BATCH.charsMax ? larger : larger.slice(0, BATCH.usual)
}
