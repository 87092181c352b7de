/**
 * A process that hangs or aborts sends no last message. So before each handler it writes one line of JSON at the start of a
 * file that it has inherited, and the agent reads that line when the process has ended. The latest lines of its log follow in
 * the same file.
 */

/** The first descriptor after the channel. */
export const NOTE_FD = 4
export const NOTE_BYTES_MAX = 1024
export const NOTED_LINES_BYTES = 64 * 1024

export interface TimerAttempt {
  readonly id: string
  readonly name: string
  readonly attempts: number
}

/** A piece of the author's code, and for whom it runs. A watched query has neither a request nor a timer. */
export interface Handler {
  /** The handler's kind and name, such as `query report`. */
  readonly name: string
  readonly request?: number | undefined
  readonly timer?: TimerAttempt | undefined
}

/**
 * After a handler has ended a process, its caller or timer is held back for this time, so that the next process serves the
 * others first.
 */
export const CULPRIT_REST_MS = 5_000

/** A report has only the newest lines of each kind. */
export const REPORTED_LINES_MAX = { console: 1_000, error: 200 } as const
