/**
 * Keeps the names of rules in the order of their last change, so that the compiler can fetch only
 * what has changed.
 */
import { randomUUID } from 'node:crypto'

/**
 * The journal keeps one name of a removed rule per existing rule, plus this many. Beyond that it
 * starts over, and the compiler reads all rules again.
 */
const SPARE_NAMES = 10_000

export interface NamesSince {
  readonly cursor: string
  readonly isReset: boolean
  readonly names: readonly string[]
  readonly hasMore: boolean
}

export class ChangeJournal {
  readonly #changes = new Map<string, number>()
  readonly #removed = new Set<string>()
  #run = randomUUID()
  #last = 0

  note(name: string, exists: boolean): void {
    this.#changes.delete(name)
    this.#changes.set(name, ++this.#last)
    if (exists) this.#removed.delete(name)
    else this.#removed.add(name)
    if (2 * this.#removed.size <= this.#changes.size + SPARE_NAMES) return
    for (const gone of this.#removed) this.#changes.delete(gone)
    this.#removed.clear()
    this.#run = randomUUID()
  }

  since(cursor: string | null, countMax: number): NamesSince {
    const [run, number] = cursor?.split(' ') ?? []
    const isReset = run !== this.#run
    let reached = isReset ? 0 : Number(number)
    const names: string[] = []
    for (const [name, change] of reached === this.#last ? [] : this.#changes) {
      if (change <= reached) continue
      if (names.length === countMax) break
      names.push(name)
      reached = change
    }
    const hasMore = names.length === countMax
    return { cursor: `${this.#run} ${hasMore ? reached : this.#last}`, isReset, names, hasMore }
  }
}
