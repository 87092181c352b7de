import type { Logger } from '../../shared/lib/logger.ts'
import type { Clock } from '../../shared/os/clock.ts'

/** Two writes in a row that take this long show a slow disk. Any disk has a single one now and then. */
const SLOW_MS = 500
/** One write that takes this long shows it too. It may never end. */
const STUCK_MS = 5_000
/** Without further writes, the disk counts as slow for this long. */
const VALID_MS = 300_000
const WARN_EVERY_MS = 60_000

/**
 * Notices within seconds that writes to the log are slow, and says so in the agent's log.
 *
 * It counts the node's timer ticks during a write. By the clock, a blocked event loop or a paused process would look like a
 * slow disk.
 */
export class DiskWatch {
  readonly #clock: Pick<Clock, 'now'>
  readonly #logger: Logger
  readonly #tickMs: number
  #running: { readonly began: number; waitedMs: number } | null = null
  #wasLastSlow = false
  #found: { readonly at: number; readonly writeMs: number } | null = null
  #warnedAt = Number.NEGATIVE_INFINITY

  constructor({ clock, logger }: { clock: Pick<Clock, 'now'>; logger: Logger }, tickMs: number) {
    this.#clock = clock
    this.#logger = logger
    this.#tickMs = tickMs
  }

  get isWriting(): boolean {
    return this.#running !== null
  }

  /** How long the last write took, or the running one has taken so far; null unless the disk is slow. */
  get slowWriteMs(): number | null {
    const found = this.#found
    return found !== null && this.#clock.now() - found.at < VALID_MS ? found.writeMs : null
  }

  onWriteStart(): void {
    this.#running = { began: this.#clock.now(), waitedMs: 0 }
  }

  tick(): void {
    if (this.#running === null) return
    this.#running.waitedMs += this.#tickMs
    if (this.#running.waitedMs >= STUCK_MS) this.#report(this.#running.began)
  }

  onWriteEnd(): void {
    if (this.#running === null) return
    const isSlow = this.#running.waitedMs >= SLOW_MS
    if (!isSlow) this.#found = null
    else if (this.#wasLastSlow) this.#report(this.#running.began)
    this.#wasLastSlow = isSlow
    this.#running = null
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
