import { messageOf } from '../../agent/src/lib/pure/error-message.ts'
import type { Owner } from '../../agent/test/whole-cluster/harness.ts'

/** Cleanup functions of a run outside of tests. They run in reverse order. */
export class Lifetime implements Owner {
  #ends: (() => unknown)[] = []

  teardown(end: () => unknown): void {
    this.#ends.push(end)
  }

  /** Runs all functions, even if one throws. */
  async end(): Promise<void> {
    const ends = this.#ends.reverse()
    this.#ends = []
    for (const end of ends) {
      try {
        await end()
      } catch (error) {
        process.stderr.write(`${messageOf(error)}\n`)
      }
    }
  }
}
