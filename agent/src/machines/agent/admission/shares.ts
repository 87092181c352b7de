/**
 * Divides a limited resource of the agent, such as connections or bytes of memory, among state machines and their callers. When the
 * resource is short, whoever holds most of it waits or loses first.
 *
 * - Below the limit, any caller gets any amount.
 * - At the limit, the agent makes room by ending the oldest stream of the largest caller of the largest machine, if that machine or
 *   caller holds more than the one that asks. Only a share with `onLoss` can be ended.
 * - A request is never ended, since its command may run. So a limit on requests has a *reserve* on top. A caller may take from the
 *   reserve only if what it holds, plus the new amount, fits into what is still free. So no caller gets more than about half of it.
 *
 * Example, with a limit of 100 and a reserve of 50: caller `a` holds 100, and is refused. `b` still gets 25, and then `c` 13.
 */
import type { CallerId } from '../../shared/caller-id.ts'
import { UsageTree } from './usage-tree.ts'

export interface Holder {
  readonly machine: string
  readonly caller: CallerId
}

/** What one request or stream has taken. */
export class Share {
  readonly #amount: number
  #caller: UsageTree | null
  #ending: (() => void) | undefined

  constructor(caller: UsageTree, amount: number) {
    this.#caller = caller
    this.#amount = amount
    caller.add(amount)
  }

  /** From now on the share can go to a smaller caller. `end` must then free what it stands for. */
  onLoss(end: () => void): void {
    if (this.#caller === null) return
    this.#ending = () => {
      this.release()
      end()
    }
    this.#caller.endings ??= new Set()
    this.#caller.endings.add(this.#ending)
  }

  /** A second call does nothing. */
  release(): void {
    if (this.#ending) this.#caller?.endings?.delete(this.#ending)
    this.#caller?.add(-this.#amount)
    this.#caller = null
  }
}

export class Shares {
  limit: number
  readonly #reserve: number
  readonly #all = new UsageTree()

  /** @param reserve comes on top of the limit */
  constructor(limit: number, reserve = 0) {
    this.limit = limit
    this.#reserve = reserve
  }

  get isUnused(): boolean {
    return this.#all.amount === 0
  }

  /** The amount that is still free, including the reserve. */
  get free(): number {
    return this.limit + this.#reserve - this.#all.amount
  }

  /** @param amount a positive integer. @returns null if this holder must wait or be refused */
  take(holder: Holder, amount = 1): Share | null {
    if (!this.#makeRoom(holder, amount)) return null
    return new Share(this.#all.findOrAdd(holder.machine).findOrAdd(holder.caller), amount)
  }

  #makeRoom({ machine, caller }: Holder, amount: number): boolean {
    while (this.#all.amount + amount > this.limit) {
      const ownMachine = this.#all.find(machine)
      const wanted = (ownMachine?.find(caller)?.amount ?? 0) + amount
      const largerMachine = largestAbove(this.#all, (ownMachine?.amount ?? 0) + amount)
      const loser = largerMachine?.largest ?? largestAbove(ownMachine, wanted)
      // Ending a stream is pointless if its caller could at once get a new share from the reserve.
      const mayLose = loser !== undefined && loser.amount + amount > this.free
      const end = mayLose ? loser.endings?.values().next().value : undefined
      if (end === undefined) return wanted <= this.free
      end()
    }
    return true
  }
}

/**
 * Takes a share of each of these limits, or of none, and holds them until `stream` closes. The loss of one share releases them
 * all.
 */
export function holdWhileOpen(
  stream: NodeJS.EventEmitter,
  limits: readonly Shares[],
  holder: Holder,
  amount = 1,
): Pick<Share, 'onLoss'> | null {
  const taken: Share[] = []
  const release = (): void => {
    for (const share of taken) share.release()
  }
  for (const limit of limits) {
    const share = limit.take(holder, amount)
    if (share === null) {
      release()
      return null
    }
    taken.push(share)
  }
  stream.on('close', release)
  return {
    onLoss(end) {
      const lose = (): void => {
        release()
        end()
      }
      for (const share of taken) share.onLoss(lose)
    },
  }
}

function largestAbove(whole: UsageTree | undefined, amount: number): UsageTree | undefined {
  const largest = whole?.largest
  return largest && largest.amount > amount ? largest : undefined
}

interface Waiter {
  readonly holder: Holder
  readonly amount: number
  begin(share: Share): void
}

/**
 * Limits how many tasks run at a time, by the rule of shares.ts. A caller waits for a slot instead of being refused, and its
 * tasks begin in order.
 */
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
