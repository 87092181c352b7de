/**
 * A recent snapshot of a small state, and the commands that have run since. It stays in the leader's process. After a command
 * has thrown, it gives the state back without a replay of all stored batches.
 */
import type { Result } from '../../../sdk/engine/state-machine.ts'
import { realNow } from '../real-clocks.ts'
import type { Moment } from './formats.ts'

/** The snapshot of a larger state would hold requests up. */
export const CHECKPOINT_BYTES_MAX = 512 * 1024
/** Checkpoints take at most 1 / `SHARE` of the time. After a quiet period they may take `BURST_MS` at once. */
const BUDGET = { SHARE: 40, BURST_MS: 100 }

/** A command that has reached the user's code. One with a repeated `Idempotency-Key` does not. */
interface Executed {
  readonly bytes: Uint8Array
  readonly index: number
  readonly result: Result
}

export class Checkpoint {
  readonly state: Uint8Array
  /** The commands since the snapshot, in their order. The commands of one moment share its random values. */
  readonly since: Map<Moment, Executed[]> = new Map()

  constructor(state: Uint8Array) {
    this.state = new Uint8Array(state)
  }

  add(moment: Moment, command: Executed): void {
    const commands = this.since.get(moment)
    if (commands === undefined) this.since.set(moment, [command])
    else commands.push(command)
  }
}

export class CheckpointBudget {
  /** At this time, the checkpoints so far will have had their share of the time. */
  #paidAt = 0

  /** Runs `act` if the budget allows it. */
  spend(act: () => void): void {
    const start = realNow()
    if (this.#paidAt > start + BUDGET.SHARE * BUDGET.BURST_MS) return
    act()
    this.#paidAt = Math.max(this.#paidAt, start) + BUDGET.SHARE * (realNow() - start)
  }
}
