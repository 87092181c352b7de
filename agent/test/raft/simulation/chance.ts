import { Prng } from '../../../src/lib/pure/prng.ts'

/**
 * Random draws for one purpose. Each purpose has its own generator, so that a change of one does
 * not shift the others.
 */
export class Chance {
  readonly #prng: Prng

  constructor(seed: number, concern: string) {
    let mixed = seed >>> 0
    for (const char of concern) mixed = Math.imul(mixed ^ char.charCodeAt(0), 0x01000193) >>> 0
    this.#prng = new Prng(mixed)
    this.#prng.next()
  }

  /** True with this probability, 0 to 1. */
  happens(share: number): boolean {
    return this.#prng.next() < share * 0x1_0000_0000
  }

  /** An integer in [from, to]. */
  within(from: number, to: number): number {
    return this.#prng.between(from, to + 1)
  }

  share(): number {
    return this.#prng.next() / 0x1_0000_0000
  }

  oneOf<T>(values: readonly T[]): T {
    const value = values[this.within(0, values.length - 1)]
    if (value === undefined) throw new RangeError('nothing to choose from')
    return value
  }
}
