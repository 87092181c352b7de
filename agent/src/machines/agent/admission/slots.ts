/**
 * Limits how many tasks run at a time, by the rule of shares.ts. A caller waits for a slot instead of being refused, and its
 * tasks begin in order.
 */
import type { CallerId } from '../../shared/caller-id.ts'
import { type Holder, type Share, Shares } from './shares.ts'

interface Waiter {
  readonly holder: Holder
  readonly amount: number
  begin(share: Share): void
}

export class Slots extends Shares {
  /** No list is empty. The caller who was served last comes last. */
  readonly #waiting = new Map<CallerId, Waiter[]>()

  /** @param amount the slots that the task takes. @throws the reason of `signal`, if that ends the wait */
  async run<Result>(
    holder: Holder,
    task: () => Promise<Result>,
    amount = 1,
    signal?: AbortSignal,
  ): Promise<Result> {
    const atOnce = this.#waiting.has(holder.caller) ? null : this.take(holder, amount)
    const share = atOnce ?? (await this.#wait(holder, amount, signal))
    try {
      return await task()
    } finally {
      share.release()
      this.#serveWaiting()
    }
  }

  #wait(holder: Holder, amount: number, signal?: AbortSignal): Promise<Share> {
    const waiters = this.#waiting.get(holder.caller) ?? []
    this.#waiting.set(holder.caller, waiters)
    return new Promise((begin, reject) => {
      const waiter = { holder, amount, begin }
      waiters.push(waiter)
      signal?.addEventListener('abort', () => {
        if (!waiters.includes(waiter)) return
        waiters.splice(waiters.indexOf(waiter), 1)
        if (waiters.length === 0) this.#waiting.delete(holder.caller)
        reject(signal.reason)
        this.#serveWaiting()
      })
    })
  }

  /**
   * Gives free slots to the waiting callers in turn. Only a caller who holds a slot or needs several can be skipped, so for small
   * tasks the loop stays short however many wait.
   */
  #serveWaiting(): void {
    for (const [caller, waiters] of this.#waiting) {
      if (this.free < 1) return
      const { holder, amount } = waiters[0] as Waiter
      const share = this.take(holder, amount)
      if (share === null) continue
      waiters.shift()?.begin(share)
      this.#waiting.delete(caller)
      if (waiters.length > 0) this.#waiting.set(caller, waiters)
    }
  }
}
