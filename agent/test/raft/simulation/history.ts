import { assert } from '../../../src/lib/pure/assert.ts'
import type { Persist } from '../../../src/raft/inputs-and-effects.ts'
import type { Entry, LogIndex, Term } from '../../../src/raft/types.ts'

/**
 * Identifies an entry with all entries before it: two ids are equal only if the whole prefixes
 * are.
 */
export type PrefixId = number

/** Gives equal prefixes of logs the same id, whichever node they are on. */
export class Histories {
  readonly #prefixes = new Map<string, PrefixId>()

  prefix(before: PrefixId, entry: Entry): PrefixId {
    const payload = Buffer.from(entry.payload).toString('latin1')
    const key = `${before}/${entry.term}/${entry.kind}/${payload}`
    const known = this.#prefixes.get(key)
    if (known !== undefined) return known
    this.#prefixes.set(key, this.#prefixes.size + 1)
    return this.#prefixes.size
  }
}

/** The log of one node as its core knows it, including entries that are not durable. */
export class LogMirror {
  /** prefix id of the first entry that the last write replaced; 0: none */
  dropped: PrefixId = 0
  readonly #histories: Histories
  readonly #prefixes: PrefixId[] = []
  readonly #terms: Term[] = []
  /** configuration entries */
  #changes: Entry[] = []

  constructor(histories: Histories, entries: readonly Entry[]) {
    this.#histories = histories
    for (const entry of entries) this.#append(entry)
  }

  get length(): number {
    return this.#prefixes.length
  }

  /** 0 if the log has no such entry. */
  prefixAt(index: LogIndex | number): PrefixId {
    return this.#prefixes[index - 1] ?? 0
  }

  termAt(index: LogIndex | number): Term | null {
    return this.#terms[index - 1] ?? null
  }

  changeAt(index: LogIndex | number): Entry | null {
    return this.#changes.find(entry => entry.index === index) ?? null
  }

  /** The newest configuration entry below `index`. */
  changeBefore(index: LogIndex): Entry | null {
    return this.#changes.findLast(entry => entry.index < index) ?? null
  }

  get changes(): readonly Entry[] {
    return this.#changes
  }

  /** Applies a write of the core. */
  follow({ truncateFrom, entries }: Persist): void {
    this.dropped = 0
    if (truncateFrom !== null) {
      this.dropped = this.prefixAt(truncateFrom)
      this.#prefixes.length = truncateFrom - 1
      this.#terms.length = truncateFrom - 1
      this.#changes = this.#changes.filter(({ index }) => index < truncateFrom)
    }
    for (const entry of entries) this.#append(entry)
  }

  #append(entry: Entry): void {
    assert(entry.index === this.#prefixes.length + 1, 'a log has no gap')
    this.#prefixes.push(this.#histories.prefix(this.#prefixes.at(-1) ?? 0, entry))
    this.#terms.push(entry.term)
    if (entry.kind === 'configuration') this.#changes = [...this.#changes, entry]
  }
}
