/** The times in which this host has kept the client from running. What failed then says nothing about a change. */
import type { Owner } from '../../../agent/test/whole-cluster/harness.ts'

const TICK_MS = 250
const STALL_MS = 1_000

export class Stalls {
  /** Unix ms */
  readonly #spans: (readonly [from: number, to: number])[] = []

  constructor(owner: Owner) {
    let last = Date.now()
    const timer = setInterval(() => {
      const now = Date.now()
      if (now - last > TICK_MS + STALL_MS) this.#spans.push([last, now])
      last = now
    }, TICK_MS)
    owner.teardown(() => clearInterval(timer))
  }

  /** The ms of this time in which the client stood still. */
  within(from: number, to: number): number {
    return this.#spans.reduce(
      (sum, span) => sum + Math.max(0, Math.min(to, span[1]) - Math.max(from, span[0])),
      0,
    )
  }
}
