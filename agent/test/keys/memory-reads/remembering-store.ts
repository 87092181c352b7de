import type { PublicPrefixes } from '../../../src/keys/memory-reads/rows.ts'
import type { CacheSource, EntryChange } from '../../../src/keys/memory-reads/source.ts'
import type { KeyedRow, KvRow } from '../../../src/store/api/kv/row.ts'

export function rowWith(text: string): KvRow {
  const indexes = { createIndex: 1, modifyIndex: 1, lockIndex: 0 }
  return { ...indexes, value: Buffer.from(text), flags: 0n, session: '', contentType: '' }
}

/** The access rules as of a log entry. Every second entry changes them. */
export function openAt(index: number): PublicPrefixes {
  const version = index >> 1
  return version % 3 === 0 ? null : [['a', version % 3 === 1]]
}

/** A store that remembers its state after every log entry. */
export class Store implements CacheSource {
  readonly states: ReadonlyMap<string, string>[] = [new Map()]
  kept: EntryChange[] = []
  #since = 0
  feedStart = () => this.#since
  lastApplied = () => this.states.length - 1
  stalenessMs = () => 0
  trusted = true
  isTrusted = () => this.trusted
  publicAccess = () => ({ version: this.lastApplied() >> 1, open: openAt(this.lastApplied()) })
  onApplied = () => () => {}
  deleted = 0
  deletions = () => this.deleted

  async row(key: Uint8Array): Promise<KeyedRow | null> {
    const value = this.#now().get(Buffer.from(key).toString())
    return value === undefined ? null : { key, ...rowWith(value) }
  }

  changesAfter(after: number): readonly EntryChange[] | null {
    return after < this.#since ? null : this.kept.filter(entry => entry.index > after)
  }

  /** Returns one key per page, so that a full copy takes many batches and a test can write or fail between them. */
  async rowsAfter(after: Uint8Array | null): Promise<readonly KeyedRow[]> {
    const past = after === null ? '' : Buffer.from(after).toString()
    const next = [...this.#now()].sort().find(([key]) => key > past)
    return next === undefined ? [] : [{ key: Buffer.from(next[0]), ...rowWith(next[1]) }]
  }

  write(keys: readonly string[], deletes: boolean): void {
    const state = new Map(this.#now())
    const index = this.states.length
    for (const key of keys) {
      if (deletes) state.delete(key)
      else state.set(key, `${key}${index}`)
    }
    this.states.push(state)
    if (deletes) this.deleted += keys.length
    const changes = keys.map(key => {
      const row = deletes ? null : rowWith(`${key}${index}`)
      return { key: Buffer.from(key), value: row?.value ?? null, row }
    })
    if (changes.length > 0) this.kept.push({ index, changes })
  }

  forget(): void {
    this.kept = []
    this.#since = this.lastApplied()
  }

  #now(): ReadonlyMap<string, string> {
    return this.states.at(-1) ?? new Map()
  }
}
