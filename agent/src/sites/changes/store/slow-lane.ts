/**
 * Queues the writes of rules that the cluster makes by itself, such as the results of health checks
 * (`RuleBook.writeBehind`). Hundreds may come at once. They are written in batches with pauses in
 * between, so that operators' writes go first.
 */

import type { Clock } from '../../../lib/os/clock.ts'
import type { Operation } from '../../../store/api/kv/transaction.ts'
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
 * An operator's write may have to wait for one batch. But each batch makes every agent process all
 * pools, so batches are as large as an urgent write may be. If their JSON has more than `charsMax`
 * characters, they have only `ofLarge` changes.
 */
const BATCH = { changes: URGENT_CHANGES_MAX, ofLarge: 10, charsMax: 256 * 1024 } as const
/**
 * The pause after a batch. Health checks are spread over their interval, so the verdicts of one
 * outage arrive one by one, and the pause collects them. A full batch waits only `fullMs`, unless an
 * operator has just written: more of the operator's writes usually follow.
 */
const PAUSE = { usualMs: 250, fullMs: 25 } as const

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

      const isFull = this.#waiting.length >= BATCH.changes && !this.#hasOperatorWritten
      await this.#pause(isFull ? PAUSE.fullMs : PAUSE.usualMs)
    }
    this.#isRunning = false
  }

  #pause(ms: number): Promise<void> {
    return new Promise(resolve => this.#clock.after(ms, resolve))
  }
}

function nextBatch(queue: readonly QueuedChange[]): QueuedChange[] {
  const batch = queue.slice(0, BATCH.changes)
  const chars = JSON.stringify(batch.map(({ change }) => change)).length
  return chars <= BATCH.charsMax ? batch : batch.slice(0, BATCH.ofLarge)
}
