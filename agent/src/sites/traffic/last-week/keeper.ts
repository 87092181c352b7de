/**
 * Wraps the store of the traffic history (store.ts), and recovers from its errors. A damaged file
 * or a full disk may lose counts, but must never stop the agent. So after a failed write this class
 * reopens the store, replaces a damaged file, and falls back to memory if the file cannot be used.
 */

import { mkdirSync } from 'node:fs'
import { dirname } from 'node:path'
import { removeSqliteFile } from '../../../lib/os/sqlite-files.ts'
import { messageOf } from '../../../lib/pure/error-message.ts'
import type { Gap } from '../collect/tally.ts'
import { Store } from './store.ts'
import type { Additions, HistoryQuery, HistoryResult } from './types.ts'

export const FILE_BYTES_MAX = 256 * 1024 * 1024
/** The size limit of a history that is kept in memory. */
export const MEMORY_BYTES_MAX = 32 * 1024 * 1024

export class RecoveringStore {
  readonly #file: string | null
  readonly #warn: (message: string) => void
  #store: Store
  /**
   * The period of the counts that were added since the last commit. If these counts are lost, the
   * period is stored as a *gap*, which tells readers that requests are missing.
   */
  #unsaved: Gap | null = null

  /** @param file null keeps the history in memory */
  constructor(file: string | null, warn: (message: string) => void) {
    this.#file = file
    this.#warn = warn
    this.#store = this.#open()
  }

  /** Returns how far nginx's traffic logs had been read at the last commit. */
  position(): string | null {
    return this.#store.position
  }

  /** Adds new counts. Each of `additions.entries` has counters for the Unix second `at`. */
  add(additions: Additions): void {
    const spans = [...additions.entries.map(({ at }) => ({ from: at, to: at })), ...additions.gaps]
    for (const span of spans) {
      const { from, to } = this.#unsaved ?? span
      this.#unsaved = { from: Math.min(from, span.from), to: Math.max(to, span.to) }
    }
    this.#writeOrRecover(store => store.add(additions))
  }

  commit({ position, now }: { readonly position: string | null; readonly now: number }): void {
    this.#writeOrRecover(store => {
      store.commit(position, now)
      this.#unsaved = null
    })
  }

  /**
   * Reads the counts that a query selects. If that fails because the file is damaged, the file is
   * replaced by an empty one. The error is thrown in any case.
   */
  read(query: HistoryQuery): HistoryResult {
    try {
      return this.#store.read(query)
    } catch (error) {
      if (isDamage(error)) this.#recover(error)
      throw error
    }
  }

  close(): void {
    this.#store.close()
  }

  #writeOrRecover(write: (store: Store) => void): void {
    try {
      write(this.#store)
    } catch (error) {
      this.#recover(error)
    }
  }

  /** Rolls back to the last commit, and records the lost seconds as a gap. */
  #recover(error: unknown): void {
    this.#warn(`the latest counts are lost from the traffic history: ${messageOf(error)}`)
    this.#store.close()
    this.#store = this.#open(isDamage(error))
    // Only the gap is added, without counters (`entries`) and without rankings (`notes`).
    this.#store.add({ entries: [], notes: [], gaps: this.#unsaved ? [this.#unsaved] : [] })
  }

  /** Opens the store. If `isDamaged` is set, the old file is deleted first. */
  #open(isDamaged = false): Store {
    const file = this.#file
    if (file === null) return new Store(null, MEMORY_BYTES_MAX)
    try {
      mkdirSync(dirname(file), { recursive: true, mode: 0o700 })
      if (isDamaged) removeSqliteFile(file)
      return new Store(file, FILE_BYTES_MAX)
    } catch (error) {
      const startsAnew = !isDamaged && isDamage(error)
      const effect = startsAnew ? 'starts anew' : 'is kept in memory until the agent restarts'
      this.#warn(`${file}: ${messageOf(error)}. The history of traffic ${effect}`)
      return startsAnew ? this.#open(true) : new Store(null, MEMORY_BYTES_MAX)
    }
  }
}

/** Whether the error means a corrupt file: a broken database, or invalid JSON in it. */
function isDamage(error: unknown): boolean {
  const { code = '' } = error as { readonly code?: string }
  return error instanceof SyntaxError || /^SQLITE_(?:CORRUPT|NOTADB)/.test(code)
}
