/**
 * The rule for all that callers share in the agent: when something is short, whoever has most of it waits or loses first.
 *
 * Up to the limit, anybody gets any amount. Beyond it, the largest caller of the largest module loses streams to smaller
 * callers. A request is never ended, since its command may run. So a limit on requests has a reserve, which is open to
 * those who hold less than what is left of it: no caller gets more than half of that.
 */
import type { CallerId } from '../../../shared/caller-id.ts'
import { Holdings } from './holdings.ts'

export interface Holder {
  readonly module: string
  readonly caller: CallerId
}

/** What one request or stream has taken. */
export class Share {
  readonly #amount: number
  #caller: Holdings | null
  #ending: (() => void) | undefined

  constructor(caller: Holdings, amount: number) {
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
  readonly #all = new Holdings()

  /** @param reserve comes on top of the limit */
  constructor(limit: number, reserve = 0) {
    this.limit = limit
    this.#reserve = reserve
  }

  get isUnused(): boolean {
    return this.#all.amount === 0
  }

  /** With the reserve. */
  get free(): number {
    return this.limit + this.#reserve - this.#all.amount
  }

  /** @param amount a positive integer. @returns null if this holder must wait or be refused */
  take(holder: Holder, amount = 1): Share | null {
    if (!this.#makeRoom(holder, amount)) return null
    return new Share(this.#all.findOrAdd(holder.module).findOrAdd(holder.caller), amount)
  }

  #makeRoom({ module, caller }: Holder, amount: number): boolean {
    while (this.#all.amount + amount > this.limit) {
      const ownModule = this.#all.find(module)
      const wanted = (ownModule?.find(caller)?.amount ?? 0) + amount
      const largerModule = largestAbove(this.#all, (ownModule?.amount ?? 0) + amount)
      const loser = largerModule?.largest ?? largestAbove(ownModule, wanted)
      // A caller who could come back through the reserve loses nothing.
      const mayLose = loser !== undefined && loser.amount + amount > this.free
      const end = mayLose ? loser.endings?.values().next().value : undefined
      if (end === undefined) return wanted <= this.free
      end()
    }
    return true
  }
}

/** Takes from all these limits or from none, until `stream` closes. The shares are lost together, so one loser is enough. */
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

function largestAbove(whole: Holdings | undefined, amount: number): Holdings | undefined {
  const largest = whole?.largest
  return largest && largest.amount > amount ? largest : undefined
}
