/**
 * Limits how many tasks run at a time, by the rule of shares.ts. A caller waits for a slot instead of being refused, and its
 * tasks begin in order.
 */
import type { CallerId } from '../../shared/caller-id.ts'
import { type Holder, type Share, Shares } from './shares.ts'

interface Waiter {
  readonly holder: Holder
  begin(share: Share): void
}

export class Slots extends Shares {
  /** No list is empty. The caller who was served last comes last. */
  readonly #waiting = new Map<CallerId, Waiter[]>()

  async run<Result>(holder: Holder, task: () => Promise<Result>): Promise<Result> {
    const atOnce = this.#waiting.has(holder.caller) ? null : this.take(holder)
    const share = atOnce ?? (await this.#wait(holder))
    try {
      return await task()
    } finally {
      share.release()
      this.#serveWaiting()
    }
  }

  #wait(holder: Holder): Promise<Share> {
    const waiters = this.#waiting.get(holder.caller) ?? []
    this.#waiting.set(holder.caller, waiters)
    return new Promise(begin => waiters.push({ holder, begin }))
  }

  /**
   * Gives free slots to the waiting callers in turn. Only a caller who holds a slot can be skipped, so the loop stays short
   * however many wait.
   */
  #serveWaiting(): void {
    for (const [caller, waiters] of this.#waiting) {
      if (this.free < 1) return
      const share = this.take((waiters[0] as Waiter).holder)
      if (share === null) continue
      waiters.shift()?.begin(share)
      this.#waiting.delete(caller)
      if (waiters.length > 0) this.#waiting.set(caller, waiters)
    }
  }
}
