/** Tracks the keys that clients have read. If not all keys fit into nginx's memory, only these and their changes are sent. */

import type { KeyedRow } from '../../machine/kv/row.ts'
import { latin1 } from '../../os/buffers.ts'
import type { CacheSource, EntryChange, KeyChange } from './source.ts'

const KEYS_MAX = 50_000
/** The agent answers reads of larger values: sending each of their changes would cost more. */
const VALUE_BYTES_MAX = 16 * 1024
/** Keys that one batch adds. */
const WANTED_MAX = 1_000

export class ReadKeys {
  /** Keys whose rows nginx may have. None is taken out, as a batch that deletes its row may fail. */
  readonly #held = new Set<string>()
  #wanted = new Map<string, Uint8Array>()

  get isEmpty(): boolean {
    return this.#held.size === 0 && this.#wanted.size === 0
  }

  get isFull(): boolean {
    return this.#held.size >= KEYS_MAX
  }

  /** nginx has passed a read of this row to the agent. @returns whether the next batch has one more row */
  want({ key, value }: Pick<KeyedRow, 'key' | 'value'>): boolean {
    if (value.length > VALUE_BYTES_MAX || this.#wanted.size >= WANTED_MAX) return false
    const name = latin1(key)
    if (this.isFull && !this.#held.has(name)) return false
    this.#wanted.set(name, Uint8Array.from(key))
    return true
  }

  /** The present rows of the keys that were wanted. Their changes are followed from now on. */
  async admit(source: Pick<CacheSource, 'row'>): Promise<KeyChange[]> {
    const wanted = this.#wanted
    this.#wanted = new Map()
    for (const name of wanted.keys()) this.#held.add(name)
    const rows = await Promise.all([...wanted.values()].map(key => source.row(key)))
    return rows.flatMap(row => (row === null ? [] : withoutLarge({ ...row, row })))
  }

  /** The changes of the keys that nginx may have. */
  filter(entries: readonly EntryChange[]): EntryChange[] {
    const kept: EntryChange[] = []
    for (const { index, changes } of entries) {
      const held = changes.filter(({ key }) => this.#held.has(latin1(key)))
      if (held.length > 0) kept.push({ index, changes: held.map(withoutLarge) })
    }
    return kept
  }
}

function withoutLarge(change: KeyChange): KeyChange {
  const isLarge = (change.value?.length ?? 0) > VALUE_BYTES_MAX
  return isLarge ? { key: change.key, value: null, row: null } : change
}
