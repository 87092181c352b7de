/**
 * Sends this member's messages to the webhook, pauses with exponential backoff after a failure, and
 * remembers the failure for `status`. There is no queue: after a pause, the caller builds a new
 * message from the problems of that moment. Pauses are multiples of the webhook's delay (`--delay`,
 * by default 15 s).
 */

import type { Clock } from '../../../lib/os/clock.ts'
import { pauseAfter } from '../../../lib/pure/backoff.ts'
import type { Logger } from '../../../lib/pure/logger.ts'
import type { Failure } from './delivery.ts'
import type { Message } from './message.ts'

/** The longest pause between attempts, as a multiple of the webhook's delay. */
const PAUSE_DELAYS_MAX = 60
/**
 * A message is dropped after this many attempts. With the default delay, the attempts take about a
 * day.
 */
export const ATTEMPTS_MAX = 100

export interface SenderOptions {
  readonly clock: Pick<Clock, 'now'>
  readonly logger: Pick<Logger, 'warn' | 'info'>
  readonly deliver: (message: Message) => Promise<Failure | null>
}

export class Sender {
  /** Why the last attempt failed. Null if the last attempt succeeded. */
  failure: string | null = null
  readonly #options: SenderOptions
  #failedAttempts = 0
  #pausedUntil = Number.NEGATIVE_INFINITY

  constructor(options: SenderOptions) {
    this.#options = options
  }

  get isPaused(): boolean {
    return this.#options.clock.now() < this.#pausedUntil
  }

  /**
   * Makes one attempt, unless there is a pause. Returns true if the caller need not send the
   * message again, because the message was delivered, or was dropped after `ATTEMPTS_MAX` attempts.
   */
  async send(message: Message, delayMs: number): Promise<boolean> {
    if (this.isPaused) return false
    const failure = await this.sendOnce(message)
    if (failure === null) return true

    const maxMs = PAUSE_DELAYS_MAX * delayMs
    const pauseMs = pauseAfter(++this.#failedAttempts, { firstMs: delayMs, maxMs })
    const askedMs = Math.min(failure.retryAfterMs, maxMs)
    this.#pausedUntil = this.#options.clock.now() + Math.max(pauseMs, askedMs)
    if (this.#failedAttempts < ATTEMPTS_MAX) return false
    this.#options.logger.warn({}, `dropped a message to the webhook after ${ATTEMPTS_MAX} attempts`)
    this.#failedAttempts = 0
    return true
  }

  /** Makes one attempt, even during a pause. A success ends the pause. */
  async sendOnce(message: Message): Promise<Failure | null> {
    const { deliver, logger } = this.#options
    const failure = await deliver(message)
    if (failure === null) {
      if (this.failure !== null) logger.info({}, 'the webhook works again')
      this.reset()
      return null
    }

    if (failure.cause !== this.failure) logger.warn({}, `the webhook fails: ${failure.cause}`)
    this.failure = failure.cause
    return failure
  }

  reset(): void {
    this.failure = null
    this.#failedAttempts = 0
    this.#pausedUntil = Number.NEGATIVE_INFINITY
  }
}
