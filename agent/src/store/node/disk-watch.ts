import type { Clock } from '../../lib/os/clock.ts'
import type { Logger } from '../../lib/pure/logger.ts'
import type { State } from '../../raft/state.ts'
import type { NodeOptions } from './node-options.ts'

type Machine = NodeOptions<never, unknown>['machine']

/** Two writes in a row that take this long show a slow disk. Any disk has a single one now and then. */
const SLOW_MS = 500
/** One write that takes this long hangs. It may never end. */
const STUCK_MS = 5_000
/** A late tick counts for up to so long towards a hang, so that a busy host notices one in time too. */
const LATE_TICK_MS = 250
/** Without further writes, the disk counts as slow for this long. */
const VALID_MS = 300_000
const WARN_EVERY_MS = 60_000

const LOG_HANGS = `its disk hangs: a write to its log has not ended after ${STUCK_MS / 1000} s`
const MACHINE_HANGS = `its state machine hangs: it has applied nothing for ${STUCK_MS / 1000} s, probably because of its disk`

/**
 * Notices within seconds that writes to the log are slow, and says so in the agent's log. It also notices that the log or the
 * state machine hangs.
 *
 * It counts the node's timer ticks during a write. By the clock, a blocked event loop or a paused process would look like a
 * slow disk.
 */
export class DiskWatch {
  readonly #clock: Pick<Clock, 'now'>
  readonly #logger: Logger
  readonly #tickMs: number
  #running: { readonly began: number; readonly since: number; waitedMs: number } | null = null
  /** The applied index at which the state machine stands although it has entries, and since when. */
  #applying: { readonly index: number; readonly since: number } | null = null
  /** The time without long pauses of the process. Each `since` goes by it. */
  #awakeMs = 0
  #tickedAt: number
  #wasLastSlow = false
  #found: { readonly at: number; readonly writeMs: number } | null = null
  #warnedAt = Number.NEGATIVE_INFINITY

  constructor({ clock, logger }: { clock: Pick<Clock, 'now'>; logger: Logger }, tickMs: number) {
    this.#clock = clock
    this.#logger = logger
    this.#tickMs = tickMs
    this.#tickedAt = clock.now()
  }

  get isWriting(): boolean {
    return this.#running !== null || this.#applying !== null
  }

  /** What hangs now, as a reason for `/readyz`; null if nothing does. */
  get hang(): string | null {
    if (this.#isStuck(this.#running)) return LOG_HANGS
    return this.#isStuck(this.#applying) ? MACHINE_HANGS : null
  }

  /** How long the last write took, or the running one has taken so far; null unless the disk is slow. */
  get slowWriteMs(): number | null {
    const found = this.#found
    return found !== null && this.#clock.now() - found.at < VALID_MS ? found.writeMs : null
  }

  onWriteStart(): void {
    this.#running = { began: this.#clock.now(), since: this.#awakeMs, waitedMs: 0 }
  }

  tick(): void {
    const now = this.#clock.now()
    this.#awakeMs += Math.min(now - this.#tickedAt, Math.max(this.#tickMs, LATE_TICK_MS))
    this.#tickedAt = now
    if (this.#running === null) return
    this.#running.waitedMs += this.#tickMs
    if (this.#isStuck(this.#running)) this.#report(this.#running.began)
  }

  /** Call it with each tick. A state machine that computes a long entry does not hang. */
  tickMachine({ applied, applying }: Pick<State, 'applied' | 'applying'>, machine: Machine): void {
    const isComputing = machine.isApplyingInTurns && !machine.isWaitingForDisk
    if (applying === applied || isComputing) this.#applying = null
    else if (this.#applying?.index !== applied)
      this.#applying = { index: applied, since: this.#awakeMs }
  }

  onWriteEnd(): void {
    if (this.#running === null) return
    const isSlow = this.#running.waitedMs >= SLOW_MS
    if (!isSlow) this.#found = null
    else if (this.#wasLastSlow) this.#report(this.#running.began)
    this.#wasLastSlow = isSlow
    this.#running = null
  }

  #isStuck(work: { readonly since: number } | null): boolean {
    return work !== null && this.#awakeMs - work.since >= STUCK_MS
  }

  #report(began: number): void {
    const at = this.#clock.now()
    const writeMs = Math.round(at - began)
    this.#found = { at, writeMs }
    if (at - this.#warnedAt < WARN_EVERY_MS) return
    this.#warnedAt = at
    this.#logger.warn(
      { writeMs },
      `the disk is slow: a write to the Raft log takes ${writeMs} ms. Find out what else uses the disk, or give the log a disk of its own (log.log_dir)`,
    )
  }
}
