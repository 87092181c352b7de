/** Paces this member's attempts to post, and remembers why they fail. There is no queue: each attempt has the news of its time. */
import type { Logger } from '../../lib/logger.ts'
import type { Clock } from '../../os/clock.ts'
import type { Failure } from './delivery.ts'
import type { Message } from './message.ts'

/** The longest pause between attempts, as a multiple of the setting's delay. */
const PAUSE_MAX = 60
/** With the default delay, this many attempts take about a day. */
export const ATTEMPTS_MAX = 100

export interface SenderOptions {
  readonly clock: Pick<Clock, 'now'>
  readonly logger: Pick<Logger, 'warn' | 'info'>
  readonly deliver: (message: Message) => Promise<Failure | null>
}

export class Sender {
  /** Why the last attempt failed. Null if it succeeded. */
  failure: string | null = null
  readonly #options: SenderOptions
  #attempts = 0
  #notBefore = Number.NEGATIVE_INFINITY

  constructor(options: SenderOptions) {
    this.#options = options
  }

  get isPaused(): boolean {
    return this.#options.clock.now() < this.#notBefore
  }

  /** @returns whether the message is done with: delivered, or given up */
  async send(message: Message, delayMs: number): Promise<boolean> {
    if (this.isPaused) return false
    const failure = await this.sendOnce(message)
    if (failure === null) return true
    const pauseMs = Math.max(2 ** this.#attempts * delayMs, failure.retryAfterMs)
    this.#notBefore = this.#options.clock.now() + Math.min(pauseMs, PAUSE_MAX * delayMs)
    if (++this.#attempts < ATTEMPTS_MAX) return false
    this.#options.logger.warn({}, `dropped a message to the webhook after ${ATTEMPTS_MAX} attempts`)
    this.#attempts = 0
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
    this.#attempts = 0
    this.#notBefore = Number.NEGATIVE_INFINITY
  }
}
