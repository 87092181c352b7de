/** Shares for which a caller waits, and is not refused. One caller's tasks begin in their order. */
import type { CallerId } from '../../../shared/caller-id.ts'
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

  /** It skips only callers who have a slot, so the number of slots limits its time. */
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
