/** Writes that the cluster makes by itself, such as health verdicts. They share log entries, and give way to operators. */
import type { Operation } from '../../machine/kv/transaction.ts'
import type { RuleChange } from '../../model/rules/api-types.ts'
import type { Clock } from '../../os/clock.ts'
import type { RuleWrite } from '../rule-writer.ts'

interface Waiting {
  readonly change: RuleChange
  readonly condition: Operation
  readonly settle: (result: Promise<RuleWrite>) => void
}

type Write = (
  changes: readonly RuleChange[],
  conditions: readonly Operation[],
) => Promise<RuleWrite>

/** An operator's write waits for one batch at most. */
const BATCH_MAX = 10
const PAUSE_MS = 25
/** After an operator's write, which is seldom alone. */
const LONG_PAUSE_MS = 250

export class SlowLane {
  readonly #write: Write
  readonly #clock: Pick<Clock, 'after'>
  #waiting: Waiting[] = []
  #isRunning = false
  #wasPassed = false

  constructor(write: Write, clock: Pick<Clock, 'after'>) {
    this.#write = write
    this.#clock = clock
  }

  add(change: RuleChange, condition: Operation): Promise<RuleWrite> {
    return new Promise(settle => {
      this.#waiting.push({ change, condition, settle })
      if (!this.#isRunning) void this.#run()
    })
  }

  /** An operator writes. */
  giveWay(): void {
    this.#wasPassed = this.#isRunning
  }

  async #run(): Promise<void> {
    this.#isRunning = true
    for (let [first] = this.#waiting; first !== undefined; [first] = this.#waiting) {
      const { condition } = first
      const batch = this.#waiting.filter(each => each.condition === condition).slice(0, BATCH_MAX)
      this.#waiting = this.#waiting.filter(each => !batch.includes(each))
      const changes = batch.map(({ change }) => change)
      this.#wasPassed = false
      const result = this.#write(changes, [condition])
      for (const { settle } of batch) settle(result)
      await result.catch(() => {})
      await this.#pause(PAUSE_MS)
      if (this.#wasPassed && this.#waiting.length > BATCH_MAX) await this.#pause(LONG_PAUSE_MS)
    }
    this.#isRunning = false
  }

  #pause(ms: number): Promise<void> {
    return new Promise(resolve => this.#clock.after(ms, resolve))
  }
}
