import type { Clock } from '../../lib/os/clock.ts'
import type { Message } from '../../raft/messages.ts'
import type { NodeId } from '../../raft/types.ts'

/** How long a notice waits for the next entries, ms. */
const WAIT_MS = 3
/** Notices wait once so many of a series were followed by entries within `WAIT_MS`. */
const STREAK_MIN = 16
/** A longer pause ends the series. A shorter one only counts against it: on a busy host, a client is often a little late. */
const PAUSE_MS = 50
const LATE_PENALTY = 4

/**
 * Sends the empty AppendEntries that tell idle followers a new commit index. They leave after the responses to clients.
 *
 * While writes follow each other closely, the next entries carry the same news a moment later. A notice then waits for
 * them and is dropped, which saves two of the six messages of a write in a cluster of three.
 */
export class CommitNotices {
  readonly #clock: Clock
  readonly #send: (messages: readonly Message[]) => void
  /** at most one for each follower */
  #waiting: Message[] = []
  /** time of the latest notice; null: entries have followed it */
  #addedAt: number | null = null
  #streak = 0
  #cancelWait: (() => void) | null = null

  constructor(clock: Clock, send: (messages: readonly Message[]) => void) {
    this.#clock = clock
    this.#send = send
  }

  add(notice: Message): void {
    this.#drop(notice.to)
    this.#addedAt = this.#clock.now()
    if (this.#waiting.push(notice) > 1) return
    if (this.#streak < STREAK_MIN) this.#clock.immediate(this.#flush)
    // Timers count whole milliseconds, so they may fire up to 1 ms early.
    else this.#cancelWait = this.#clock.after(WAIT_MS + 1, this.#flush)
  }

  /** To be called for every other message of the Raft core. */
  onMessage(message: Message): void {
    if (message.kind !== 'append-entries' || message.entries.length === 0) return
    this.#drop(message.to)
    if (this.#addedAt === null) return
    this.#streak = streakAfter(this.#streak, this.#clock.now() - this.#addedAt)
    this.#addedAt = null
  }

  #drop(follower: NodeId): void {
    if (this.#waiting.length === 0) return
    this.#waiting = this.#waiting.filter(({ to }) => to !== follower)
    if (this.#waiting.length === 0) this.#cancelWait?.()
  }

  readonly #flush = (): void => {
    const notices = this.#waiting
    this.#waiting = []
    if (notices.length > 0) this.#send(notices)
  }
}

function streakAfter(streak: number, gapMs: number): number {
  if (gapMs <= WAIT_MS) return Math.min(streak + 1, 2 * STREAK_MIN)
  return gapMs < PAUSE_MS ? Math.max(0, streak - LATE_PENALTY) : 0
}
