/** Reads the versions that writer.ts stores. Versioned keys are never in the write buffer, so the table has all of them. */
import type { Database, Statement } from 'better-sqlite3'
import { latin1 } from '../../../../lib/os/buffers.ts'
import { assert } from '../../../../lib/pure/assert.ts'
import { finish, mapInSteps, rowCost, type Work } from '../../../../lib/pure/work.ts'
import type { Moment } from '../../../api/kv/command.ts'
import type { KeyScope } from '../../../api/kv/query.ts'
import {
  ANSWER_ROWS_BYTES_MAX,
  DELETE_TREE_KEYS_MAX,
  type KeyedRow,
  rowBytes,
} from '../../../api/kv/row.ts'
import { PrefixScan } from '../key-ranges.ts'
import type { KvTable } from '../kv-table.ts'
import type {
  Action,
  ChangePage,
  KeyChanges,
  NoPast,
  PastKeys,
  RollbackPlan,
  RollbackStep,
  Version,
  VersionPage,
} from './answers.ts'
import {
  type Content,
  decodeContent,
  decodeProvenance,
  decodeState,
  EMPTY,
  isSameContent,
  logKey,
  type Pointer,
  type PrefixState,
  parseLogKey,
  parsePointerKey,
  pointerKey,
  pointersOf,
  STATES,
  stateKey,
} from './codec.ts'

/** A page of versions ends when its values reach this size. */
const PAGE_BYTES = 4 * 1024 * 1024
const NAMED_KEYS_MAX = 10
const LAST_INDEX = Number.MAX_SAFE_INTEGER

type KeyRow = { readonly key: Uint8Array }

export class VersionReader {
  readonly #table: KvTable
  readonly #first: Statement<[Uint8Array, Uint8Array], KeyRow>
  readonly #last: Statement<[Uint8Array, Uint8Array], KeyRow>
  readonly #keys: PrefixScan<KeyRow>

  constructor(db: Database, table: KvTable) {
    this.#table = table
    const range = 'SELECT key FROM kv WHERE key >= ? AND key < ? ORDER BY key'
    this.#first = db.prepare(`${range} LIMIT 1`)
    this.#last = db.prepare(`${range} DESC LIMIT 1`)
    this.#keys = new PrefixScan(db, 'SELECT key FROM kv')
  }

  /** Also of prefixes that are turned off and still have rows. */
  states(): PrefixState[] {
    return (finish(this.#table.list(STATES)) ?? []).map(({ value }) => decodeState(value))
  }

  state(prefix: Uint8Array): PrefixState | null {
    const row = this.#table.get(stateKey(prefix))
    return row && decodeState(row.value)
  }

  /** The log's time from which a trim would remove versions of the prefix; null: it has none. */
  trimDueMs({ prefix, bytes, bytesMax, ageMsMax, sinceIndex }: PrefixState): number | null {
    const row = this.logRowFrom(prefix, 0)
    if (row === null) return null
    const isOver = bytes > bytesMax || parseLogKey(prefix, row.key).index <= sinceIndex
    return isOver ? 0 : decodeProvenance(row.value).timeMs + ageMsMax
  }

  /** The first row of the first entry from `index` on. After `sinceIndex` that is its provenance. */
  logRowFrom(prefix: Uint8Array, index: number): KeyedRow | null {
    const found = this.#first.get(logKey(prefix, index), logKey(prefix, LAST_INDEX))
    return found === undefined ? null : this.#table.get(found.key)
  }

  /** The versions of a key before the log entry `before`, newest first. */
  versions(key: Uint8Array, before: number, limit: number): VersionPage | NoPast {
    const state = this.#stateOver(key)
    if (state === null) return 'not-versioned'
    const { prefix, sinceIndex } = state
    const versions: Version[] = []
    for (let end = before, bytes = 0; end > sinceIndex;) {
      const found = this.#last.get(pointerKey(key, sinceIndex + 1), pointerKey(key, end))
      const index = found === undefined ? sinceIndex : parsePointerKey(found.key).index
      const content = this.#contentAt(prefix, key, index)
      if (found === undefined && content === null) break
      if (versions.length === limit || bytes >= PAGE_BYTES) return { versions, next: end }
      const provenance =
        found === undefined ? null : decodeProvenance(this.#value(logKey(prefix, index)))
      versions.push({ index, provenance, content })
      bytes += content?.value.length ?? 0
      end = index
    }
    return { versions, next: null }
  }

  /** The log entries before `before` that changed keys with a prefix, newest first. */
  *changes(keys: Uint8Array, before: number, limit: number): Work<ChangePage | NoPast> {
    const state = this.#stateOver(keys)
    if (state === null) return 'not-versioned'
    const { prefix, sinceIndex } = state
    const changes: KeyChanges[] = []
    for (let end = before; ;) {
      const found = this.#last.get(logKey(prefix, sinceIndex + 1), logKey(prefix, end))
      if (found === undefined) return { changes, next: null }
      const change = yield* this.#changeAt(prefix, keys, parseLogKey(prefix, found.key).index)
      if (change.count > 0 && changes.length === limit) return { changes, next: end }
      if (change.count > 0) changes.push(change)
      end = change.index
      yield 2 * (1 + change.keys.length)
    }
  }

  *#changeAt(prefix: Uint8Array, keys: Uint8Array, index: number): Work<KeyChanges> {
    const named: Uint8Array[] = []
    let count = 0
    yield* this.#keys.visit(logKey(prefix, index, keys), row => {
      if (++count <= NAMED_KEYS_MAX) named.push(parseLogKey(prefix, row.key).key)
      return true
    })
    const actionAt = (key: Uint8Array): Action =>
      actionOf(this.replacedBy(prefix, { key, index }), this.#contentAt(prefix, key, index))
    const provenance = decodeProvenance(this.#value(logKey(prefix, index)))
    return { index, provenance, count, keys: named.map(key => ({ key, action: actionAt(key) })) }
  }

  /** A key, or the keys with a prefix, as they were. @param hasValues false: the values are left empty */
  *past(scope: KeyScope, at: Moment, applied: number, hasValues: boolean): Work<PastKeys | NoPast> {
    const start = this.#resolve(scope.bytes, at, applied)
    if (typeof start === 'string') return start
    const { prefix, index } = start
    const keys = scope.kind === 'key' ? [scope.bytes] : yield* this.#keysSince(scope.bytes, index)
    if (keys === null) return 'too-large'
    const rows: PastKeys['rows'][number][] = []
    let bytes = 0
    for (const key of keys) {
      const content = this.#contentAt(prefix, key, index)
      yield rowCost(content?.value.length ?? 0)
      if (content === null) continue
      const row = { ...content, key, value: hasValues ? content.value : EMPTY }
      bytes += rowBytes(row)
      if (bytes > ANSWER_ROWS_BYTES_MAX) return 'too-large'
      rows.push(row)
    }
    return { index, rows }
  }

  /** The keys with a prefix that differ from what they were, in byte order. */
  *plan(keys: Uint8Array, to: Moment, applied: number): Work<RollbackPlan | NoPast> {
    const start = this.#resolve(keys, to, applied)
    if (typeof start === 'string') return start
    const steps: RollbackStep[] = []
    for (const pointer of yield* this.#firstChangesAfter(keys, start.index)) {
      const then = this.replacedBy(start.prefix, pointer)
      const now = this.#table.get(pointer.key)
      yield rowCost(then?.value.length ?? 0)
      if (isSameContent(then, now)) continue
      const action = then?.session || now?.session ? 'skip' : actionOf(now, then)
      if (steps.push({ ...pointer, action }) > DELETE_TREE_KEYS_MAX) return 'too-large'
    }
    return { index: start.index, steps }
  }

  /** What a key was before the entry that changed it. @param prefix the versioned one */
  replacedBy(prefix: Uint8Array, { key, index }: Pointer): Content | null {
    return decodeContent(this.#value(logKey(prefix, index, key)))
  }

  #contentAt(prefix: Uint8Array, key: Uint8Array, index: number): Content | null {
    const next = this.#first.get(pointerKey(key, index + 1), pointerKey(key, LAST_INDEX))
    if (next === undefined) return this.#table.get(key)
    return this.replacedBy(prefix, parsePointerKey(next.key))
  }

  /** The keys that exist now or were changed after `index`, in byte order; null: too many for one response. */
  *#keysSince(prefix: Uint8Array, index: number): Work<Uint8Array[] | null> {
    const listed = yield* this.#table.keyListing.list(prefix, EMPTY)
    if (listed === null) return null
    const changed = (yield* this.#firstChangesAfter(prefix, index)).map(({ key }) => key)
    const names = new Set<string>()
    yield* mapInSteps([...listed.keys, ...changed], key => names.add(latin1(key)))
    return yield* mapInSteps([...names].sort(), name => Buffer.from(name, 'latin1'))
  }

  *#firstChangesAfter(prefix: Uint8Array, index: number): Work<Pointer[]> {
    const found: Pointer[] = []
    yield* this.#keys.visit(pointersOf(prefix), row => {
      const pointer = parsePointerKey(row.key)
      const last = found.at(-1)?.key ?? EMPTY
      if (pointer.index > index && Buffer.compare(last, pointer.key) !== 0) found.push(pointer)
      return true
    })
    return found
  }

  /** The versioned prefix of `keys`, and the log entry at a moment. */
  #resolve(
    keys: Uint8Array,
    { kind, value }: Moment,
    applied: number,
  ): { readonly prefix: Uint8Array; readonly index: number } | NoPast {
    const state = this.#stateOver(keys)
    if (state === null) return 'not-versioned'
    if (value < (kind === 'index' ? state.sinceIndex : state.sinceMs)) return 'too-old'
    const index = kind === 'index' ? value : this.#lastChangeUpTo(state, value, applied)
    return index > applied ? 'in-future' : { prefix: state.prefix, index }
  }

  /** A binary search: the log's time never falls. */
  #lastChangeUpTo({ prefix, sinceIndex }: PrefixState, timeMs: number, applied: number): number {
    let low = sinceIndex
    let high = applied
    while (low < high) {
      const middle = low + Math.ceil((high - low) / 2)
      const row = this.logRowFrom(prefix, middle)
      if (row === null || decodeProvenance(row.value).timeMs > timeMs) high = middle - 1
      else low = parseLogKey(prefix, row.key).index
    }
    return low
  }

  #stateOver(key: Uint8Array): PrefixState | null {
    const name = latin1(key)
    const covers = ({ prefix, bytesMax }: PrefixState) =>
      bytesMax > 0 && name.startsWith(latin1(prefix))
    return this.states().find(covers) ?? null
  }

  #value(key: Uint8Array): Uint8Array {
    const row = this.#table.get(key)
    assert(row !== null, 'every change after sinceIndex has all its rows')
    return row.value
  }
}

function actionOf(from: Content | null, to: Content | null): Action {
  if (to === null) return 'remove'
  return from === null ? 'add' : 'replace'
}
