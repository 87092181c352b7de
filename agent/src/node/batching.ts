import type { Cancel, Clock } from '../os/clock.ts'
import type { State } from '../raft/state.ts'

/** So many entries on their way to a majority show that the leader is busy. */
const BUSY_ENTRIES = 4
/** A batch of this size shares its costs well enough. */
const FULL_WRITES = 128
/** Between distant members a round takes longer, and several are under way. */
const WAIT_MS_MAX = 5
/** With so many writes under way at once, further clients are about to send theirs. */
const CROWD_WRITES = 16
/** A batch then waits for this share of them. The other clients keep nginx busy while it is committed. */
const CROWD_SHARE = 0.6
/** Share of the peak that is left after each batch. */
const PEAK_KEPT = 0.99

export function uncommittedIn({ role }: Readonly<State>): number {
  return role.kind === 'leader' ? role.uncommitted.length : 0
}

/**
 * Lets the new writes of a busy leader wait until the batch before them is committed, and until more of its clients have sent theirs.
 * A batch costs each node a write to its disk and two messages, which take as much CPU time as some dozen writes in it.
 */
export class Batching {
  readonly #clock: Pick<Clock, 'after'>
  readonly #onDue: () => void
  /** null: no write waits */
  #cancelTimer: Cancel | null = null
  #isDue = false
  /** the most writes that were under way at once recently */
  #peak = 0

  /** @param onDue must lead to another call of `holds` */
  constructor(clock: Pick<Clock, 'after'>, onDue: () => void) {
    this.#clock = clock
    this.#onDue = onDue
  }

  /** Whether the writes that have arrived wait for more. */
  holds(writes: number, uncommitted: number): boolean {
    this.#peak = Math.max(this.#peak, writes + uncommitted)
    const expectsMore = this.#peak >= CROWD_WRITES && writes < this.#peak * CROWD_SHARE
    const isBusy = uncommitted >= BUSY_ENTRIES || expectsMore
    if (writes > 0 && writes < FULL_WRITES && isBusy && !this.#isDue) {
      this.#cancelTimer ??= this.#clock.after(WAIT_MS_MAX, this.#end)
      return true
    }
    if (writes > 0) this.#peak = this.#isDue ? writes + uncommitted : this.#peak * PEAK_KEPT
    this.#cancelTimer?.()
    this.#cancelTimer = null
    this.#isDue = false
    return false
  }

  readonly #end = (): void => {
    this.#isDue = true
    this.#onDue()
  }
}
