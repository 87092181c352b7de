import type { Cancel, Clock } from '../../lib/os/clock.ts'
import type { State } from '../../raft/state.ts'

/**
 * `commands`: those of a deployed state machine, which has one batch under way, and several messages for each.
 * `forwarded`: requests for such state machines, on their way to the leader.
 */
type BatchKind = 'writes' | 'reads' | 'commands' | 'forwarded'
export type Batches = Readonly<Record<'writes' | 'reads', Batching>>

/** New writes wait while this many are uncommitted. Reads need no limit: the Raft core runs one read round at a time. A forwarded request may be slow. */
const BUSY = {
  writes: 4,
  reads: Number.POSITIVE_INFINITY,
  commands: 4,
  forwarded: Number.POSITIVE_INFINITY,
}
/** A batch of this size shares its costs well enough. */
const FULL_REQUESTS = 128
/** Between distant members a round takes longer, and several are under way. */
const WAIT_MS_MAX = 5
/** With so many requests under way at once, further clients are about to send theirs. */
const CROWD_REQUESTS = 16
/** A batch then waits for this share of them. The other clients keep nginx busy while it is under way. */
const CROWD_SHARE = { writes: 0.6, reads: 0.35, commands: 0.9, forwarded: 0.35 }
/** Share of the peak that is left after each batch. */
const PEAK_KEPT = 0.99

export function batchesOf(clock: Pick<Clock, 'after'>, onDue: () => void): Batches {
  return { writes: new Batching(clock, onDue), reads: new Batching(clock, onDue, 'reads') }
}

export function uncommittedIn({ role }: Readonly<State>): number {
  return role.kind === 'leader' ? role.uncommitted.length : 0
}

/**
 * Lets the new writes of a busy leader wait until the batch before them is committed, and until more of its clients have sent theirs.
 * A batch costs each node a write to its disk and two messages, which take as much CPU time as some dozen writes in it.
 * Linearizable reads wait for each other likewise, and share the messages that confirm the leader.
 */
export class Batching {
  readonly #clock: Pick<Clock, 'after'>
  readonly #onDue: () => void
  readonly #kind: BatchKind
  /** null: no request waits */
  #cancelTimer: Cancel | null = null
  #isDue = false
  /** recent peak of concurrent requests */
  #peak = 0

  /** @param onDue must lead to another call of `holds` */
  constructor(clock: Pick<Clock, 'after'>, onDue: () => void, kind: BatchKind = 'writes') {
    this.#kind = kind
    this.#clock = clock
    this.#onDue = onDue
  }

  noteConcurrent(requests: number): void {
    this.#peak = Math.max(this.#peak, requests)
  }

  /** Whether the requests that have arrived wait for more. */
  holds(arrived: number, underWay: number): boolean {
    this.noteConcurrent(arrived + underWay)
    const expectsMore =
      this.#peak >= CROWD_REQUESTS && arrived < this.#peak * CROWD_SHARE[this.#kind]
    const isBusy = underWay >= BUSY[this.#kind] || expectsMore
    if (arrived > 0 && arrived < FULL_REQUESTS && isBusy && !this.#isDue) {
      this.#cancelTimer ??= this.#clock.after(WAIT_MS_MAX, this.#end)
      return true
    }
    if (arrived > 0) this.#peak = this.#isDue ? arrived + underWay : this.#peak * PEAK_KEPT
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
