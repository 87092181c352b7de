/** Keeps the store usable. The history is a convenience: a damaged file or a full disk costs counts, and nothing else. */
import { mkdirSync, rmSync } from 'node:fs'
import { dirname } from 'node:path'
import { messageOf } from '../../../lib/error-message.ts'
import type { Gap } from '../collect/tally.ts'
import { Store } from './store.ts'
import type { Additions, Question, Reading } from './types.ts'

export const FILE_BYTES_MAX = 256 * 1024 * 1024
/** The size limit of a history that is kept in memory. */
export const MEMORY_BYTES_MAX = 32 * 1024 * 1024

export class Keeper {
  readonly #file: string | null
  readonly #warn: (message: string) => void
  #store: Store
  /** The seconds of what was added since the last commit. */
  #unsaved: Gap | null = null

  /** @param file null keeps the history in memory */
  constructor(file: string | null, warn: (message: string) => void) {
    this.#file = file
    this.#warn = warn
    this.#store = this.#open()
  }

  position(): string | null {
    return this.#store.position
  }

  add(additions: Additions): void {
    const spans = [...additions.entries.map(({ at }) => ({ from: at, to: at })), ...additions.gaps]
    for (const span of spans) {
      const { from, to } = this.#unsaved ?? span
      this.#unsaved = { from: Math.min(from, span.from), to: Math.max(to, span.to) }
    }
    this.#attempt(store => store.add(additions))
  }

  commit({ position, now }: { readonly position: string | null; readonly now: number }): void {
    this.#attempt(store => {
      store.commit(position, now)
      this.#unsaved = null
    })
  }

  /** @throws Error */
  read(question: Question): Reading {
    try {
      return this.#store.read(question)
    } catch (error) {
      if (isDamage(error)) this.#recover(error)
      throw error
    }
  }

  close(): void {
    this.#store.close()
  }

  #attempt(write: (store: Store) => void): void {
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
    this.#store.add({ entries: [], notes: [], gaps: this.#unsaved ? [this.#unsaved] : [] })
  }

  #open(isDamaged = false): Store {
    const file = this.#file
    if (file === null) return new Store(null, MEMORY_BYTES_MAX)
    try {
      mkdirSync(dirname(file), { recursive: true, mode: 0o700 })
      for (const each of isDamaged ? [file, `${file}-wal`] : []) rmSync(each, { force: true })
      return new Store(file, FILE_BYTES_MAX)
    } catch (error) {
      const startsAnew = !isDamaged && isDamage(error)
      const effect = startsAnew ? 'starts anew' : 'is kept in memory until the agent restarts'
      this.#warn(`${file}: ${messageOf(error)}. The history of traffic ${effect}`)
      return startsAnew ? this.#open(true) : new Store(null, MEMORY_BYTES_MAX)
    }
  }
}

function isDamage(error: unknown): boolean {
  const { code = '' } = error as { readonly code?: string }
  return error instanceof SyntaxError || /^SQLITE_(?:CORRUPT|NOTADB)/.test(code)
}
