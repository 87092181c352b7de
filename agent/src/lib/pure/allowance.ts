import type { Logger } from './logger.ts'

interface Clock {
  /** monotonic, ms */
  now(): number
}

export interface Rate {
  readonly perSecond: number
  readonly burst: number
  /** How far `spend` may overdraw the allowance. Default: without limit. */
  readonly debtMax?: number
}

/** A token bucket: how much of something may still be used. */
export class Allowance {
  readonly #rate: Rate
  readonly #clock: Clock
  #left: number
  #at: number

  constructor(rate: Rate, clock: Clock) {
    this.#rate = rate
    this.#clock = clock
    this.#left = rate.burst
    this.#at = clock.now()
  }

  /** @returns false if less than `amount` is left; nothing is taken then */
  take(amount = 1): boolean {
    this.#refill()
    if (this.#left < amount) return false
    this.#left -= amount
    return true
  }

  /** Takes the amounts of as many items as are left, at most `count`, and returns their number. */
  takeUpTo(count: number, amountEach: number): number {
    this.#refill()
    const taken = Math.min(count, Math.floor(this.#left / amountEach))
    if (taken <= 0) return 0
    this.#left -= taken * amountEach
    return taken
  }

  /** Takes an amount that is already used, even if less is left. */
  spend(amount: number): void {
    const { debtMax = Number.POSITIVE_INFINITY } = this.#rate
    this.#refill()
    this.#left = Math.max(-debtMax, this.#left - amount)
  }

  /** The time from which the allowance is not overdrawn, by its clock. */
  get freeAt(): number {
    return this.#at - (1000 * this.#left) / this.#rate.perSecond
  }

  #refill(): void {
    const { perSecond, burst } = this.#rate
    const now = this.#clock.now()
    this.#left = Math.min(burst, this.#left + ((now - this.#at) * perSecond) / 1000)
    this.#at = now
  }
}

/** For warnings that a neighbour can cause at will: it logs one in ten seconds, after the first few. */
export function throttled(logger: Logger, clock: Clock): Logger {
  const allowance = new Allowance({ perSecond: 0.1, burst: 5 }, clock)
  return {
    info: (fields, message) => logger.info(fields, message),
    warn: (fields, message) => allowance.take() && logger.warn(fields, message),
    error: (fields, message) => logger.error(fields, message),
  }
}
