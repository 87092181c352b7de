/**
 * The journal keeps the names (`kind/id`) of rules in the order of their last change, so that the
 * compiler process can fetch only what has changed. `RuleBook.changesSince` reads the journal page
 * by page.
 *
 * A cursor marks the reader's position, and has the form `EPOCH NUMBER`. The epoch is a random id
 * that changes whenever the journal starts over. The number counts the changes.
 */
import { randomUUID } from 'node:crypto'

/**
 * The journal also remembers removed rules. Once there are this many more removed rules than
 * existing ones, the next removal makes the journal forget them and start a new epoch. The compiler
 * then reads all rules again.
 */
const EXTRA_REMOVED_MAX = 10_000

/** One page of the journal. */
export interface JournalPage {
  /** The cursor to pass for the next page. */
  readonly cursor: string
  /**
   * True if the given cursor was missing or of another epoch, so this page starts at the beginning.
   */
  readonly isReset: boolean
  readonly names: readonly string[]
  readonly hasMore: boolean
}

export class ChangeJournal {
  /** The number of each rule's last change, by name, in ascending order of the numbers. */
  readonly #changes = new Map<string, number>()
  readonly #removed = new Set<string>()
  #epoch = randomUUID()
  #lastNumber = 0

  /** Notes that a rule was written, or that it was removed if `exists` is false. */
  note(name: string, exists: boolean): void {
    // Deleting the name first moves it to the end of the map.
    this.#changes.delete(name)
    this.#changes.set(name, ++this.#lastNumber)
    if (exists) this.#removed.delete(name)
    else this.#removed.add(name)

    const existingCount = this.#changes.size - this.#removed.size
    if (this.#removed.size <= existingCount + EXTRA_REMOVED_MAX) return
    // Too many names belong to removed rules, so forget them and start over.
    for (const gone of this.#removed) this.#changes.delete(gone)
    this.#removed.clear()
    this.#epoch = randomUUID()
  }

  /** Returns the names of up to `countMax` rules that have changed after the cursor. */
  since(cursor: string | null, countMax: number): JournalPage {
    const [epoch, number] = cursor?.split(' ') ?? []
    const isReset = epoch !== this.#epoch
    let lastRead = isReset ? 0 : Number(number)

    const names: string[] = []
    for (const [name, changeNumber] of lastRead === this.#lastNumber ? [] : this.#changes) {
      if (changeNumber <= lastRead) continue
      if (names.length === countMax) break
      names.push(name)
      lastRead = changeNumber
    }

    const hasMore = names.length === countMax
    const next = `${this.#epoch} ${hasMore ? lastRead : this.#lastNumber}`
    return { cursor: next, isReset, names, hasMore }
  }
}
