import type { Database, Statement } from 'better-sqlite3'
import { latin1 } from '../../../lib/os/buffers.ts'
import { assert } from '../../../lib/pure/assert.ts'
import type { Work } from '../../../lib/pure/work.ts'
import { MachineDamaged } from '../../../sdk/engine/state-machine.ts'
import {
  ANSWER_ROWS_BYTES_MAX,
  checksumOf,
  DELETE_TREE_KEYS_MAX,
  isReservedKey,
  type KvRow,
  RESERVED_KEYS_END,
  ROW_OVERHEAD_BYTES,
  rowBytes,
  type StoredRow,
} from '../../api/kv/row.ts'
import { KeyListing, PrefixAggregate, PrefixScan, Tombstones } from './key-ranges.ts'
import { RowCache } from './row-cache.ts'
import { FastSetStatements, WriteBuffer } from './write-buffer.ts'

/** A row as SQLite returns it: `flags` are text, because SQLite has no unsigned 64-bit integers. */
type SelectedRow = Omit<StoredRow, 'flags'> & { readonly flags: string; readonly checksum: number }

/** Rows that one statement of `sizeOf` measures. */
const MEASURED_ROWS = 4096
/** Rows that one statement of `deleteTree` deletes. Few, because each may have a large value. */
const DELETED_ROWS = 32

const COLUMNS = `key, value, create_index AS createIndex, modify_index AS modifyIndex, checksum, flags,
  lock_index AS lockIndex, session, ttl_ms AS ttlMs, content_type AS contentType`

/**
 * The table `kv` with the write buffer in front of it and the row cache beside it.
 *
 *     get, getCached:  write buffer ─▶ row cache (getCached only) ─▶ table
 *
 * All other methods see the table only: the rows they concern must be flushed before. Every method
 * that changes rows of the table removes them from buffer and cache. Methods that read throw
 * MachineDamaged if a value does not match its checksum.
 */
export class KvTable {
  readonly tombstones: Tombstones
  readonly keyListing: KeyListing
  readonly writeBuffer: WriteBuffer
  /** Called before a command changes or deletes a key. Null while no prefix has versions. */
  beforeChange: ((key: Uint8Array) => void) | null = null
  readonly #cache = new RowCache()
  readonly #file: string
  readonly #fastSet: FastSetStatements
  readonly #select: Statement<[Uint8Array], SelectedRow>
  readonly #replace: Statement<
    [Uint8Array, Uint8Array, number, number, number, string, number, string, number, string]
  >
  readonly #delete: Statement<[Uint8Array]>
  readonly #deleteRange: Statement<[Uint8Array, Uint8Array]>
  readonly #selectHeldBy: Statement<[string, Uint8Array], SelectedRow>
  readonly #countHeldBy: Statement<[string], { readonly count: number }>
  readonly #selectAfter: Statement<[Uint8Array], SelectedRow>
  readonly #selectPrefix: PrefixScan<SelectedRow>
  readonly #sizes: PrefixAggregate
  readonly #selectKeys: PrefixScan<{ readonly key: Uint8Array }>

  constructor(db: Database) {
    this.tombstones = new Tombstones(db)
    this.keyListing = new KeyListing(db)
    this.#fastSet = new FastSetStatements(db, this.#cache)
    this.writeBuffer = new WriteBuffer(this.#fastSet)
    this.#file = db.name
    this.#select = db.prepare(`SELECT ${COLUMNS} FROM kv WHERE key = ?`)
    this.#replace = db.prepare('INSERT OR REPLACE INTO kv VALUES(?, ?, ?, ?, ?, ?, ?, ?, ?, ?)')
    this.#delete = db.prepare('DELETE FROM kv WHERE key = ?')
    this.#deleteRange = db.prepare('DELETE FROM kv WHERE key BETWEEN ? AND ?')
    const held = "FROM kv WHERE session = ? AND session <> ''"
    this.#selectHeldBy = db.prepare(`SELECT ${COLUMNS} ${held} AND key > ? ORDER BY key LIMIT 1`)
    this.#countHeldBy = db.prepare(`SELECT count(*) AS count ${held}`)
    this.#selectAfter = db.prepare(`SELECT ${COLUMNS} FROM kv WHERE key > ? ORDER BY key`)
    this.#selectPrefix = new PrefixScan(db, `SELECT ${COLUMNS} FROM kv`)
    this.#sizes = new PrefixAggregate(db, {
      value: `${ROW_OVERHEAD_BYTES} + length(key) + length(value)`,
      combine: 'sum',
      rowsMax: MEASURED_ROWS,
    })
    this.#selectKeys = new PrefixScan(db, 'SELECT key FROM kv')
  }

  get(key: Uint8Array): StoredRow | null {
    const buffered = this.writeBuffer.isEmpty ? null : this.writeBuffer.find(key, latin1(key))
    return buffered ?? this.#read(key)
  }

  /**
   * Like `get`, and caches the row. For queries only: a command reads rows that a failing
   * transaction may roll back, and they must not stay in the cache.
   */
  getCached(key: Uint8Array): StoredRow | null {
    const keyText = latin1(key)
    const known = this.writeBuffer.find(key, keyText) ?? this.#cache.find(keyText)
    if (known !== null) return known
    const row = this.#read(key)
    if (row !== null) this.#cache.add(keyText, row)
    return row
  }

  /** Must be called when the open transaction was rolled back. */
  discardUncommitted(): void {
    this.writeBuffer.clear()
    this.#cache.clear()
  }

  /** Inserts or replaces a whole row. */
  put(row: StoredRow): void {
    const { key, value, createIndex, modifyIndex, flags, lockIndex, session } = row
    this.beforeChange?.(key)
    this.#forget(key)
    this.#replace.run(
      key,
      value,
      createIndex,
      modifyIndex,
      checksumOf(key, value),
      String(flags),
      lockIndex,
      session,
      row.ttlMs,
      row.contentType,
    )
  }

  /** Stores a reserved key that has nothing but a value. */
  putReserved(key: Uint8Array, value: Uint8Array, index: number): void {
    this.#fastSet.put(key, value, { keyText: latin1(key), createIndex: index, modifyIndex: index })
  }

  /** Executes the command `set` for one key. @returns the new row */
  setValue(key: Uint8Array, value: Uint8Array, index: number): KvRow {
    this.beforeChange?.(key)
    this.writeBuffer.forget(key)
    const indexes = { createIndex: index, modifyIndex: index }
    this.#fastSet.put(key, value, { keyText: latin1(key), ...indexes })
    const kept = this.#fastSet.keptFields(key)
    assert(kept !== undefined, 'a key exists after it was set')
    return { ...kept, value, modifyIndex: index, flags: 0n, contentType: '' }
  }

  /** @returns false if the key does not exist */
  delete(key: Uint8Array, index: number): boolean {
    this.#beforeDelete(key)
    if (this.#delete.run(key).changes === 0) return false
    if (!isReservedKey(key)) this.tombstones.add({ kind: 'key', bytes: key }, index)
    return true
  }

  /**
   * Deletes all keys with a prefix.
   * @returns the keys in order; null if there are more than `DELETE_TREE_KEYS_MAX`, and then none
   *   is deleted
   */
  *deleteTree(prefix: Uint8Array, index: number): Work<Uint8Array[] | null> {
    const keys: Uint8Array[] = []
    yield* this.#selectKeys.visit(prefix, ({ key }) => keys.push(key) <= DELETE_TREE_KEYS_MAX)
    if (keys.length > DELETE_TREE_KEYS_MAX) return null
    // Enough, because buffer and cache have no other keys with this prefix: all buffered rows are
    // flushed.
    for (let at = 0; at < keys.length; at += DELETED_ROWS) {
      const part = keys.slice(at, at + DELETED_ROWS)
      for (const key of part) this.#beforeDelete(key)
      this.#deleteRange.run(part[0] as Uint8Array, part.at(-1) as Uint8Array)
      yield part.length
    }
    if (keys.length > 0) this.tombstones.add({ kind: 'prefix', bytes: prefix }, index)
    return keys
  }

  /** The keys that a session has locked, in order. Each is read when it is asked for. */
  *heldBy(session: string): Iterable<StoredRow> {
    let row = this.#selectHeldBy.get(session, new Uint8Array(0))
    for (; row !== undefined; row = this.#selectHeldBy.get(session, row.key))
      yield this.#checked(row)
  }

  countHeldBy(session: string): number {
    return this.#countHeldBy.get(session)?.count ?? 0
  }

  /** The rows with a prefix, in the sense of `rowCost`: an upper bound, unless there are thousands. */
  estimateRows(prefix: Uint8Array): number {
    const [first] = this.#sizes.values(prefix)
    const buffered = this.writeBuffer.hasPrefix(prefix) ? this.writeBuffer.unflushedRows : 0
    return buffered + (first?.value ?? 0) / ROW_OVERHEAD_BYTES
  }

  /** Size of all rows with a prefix; if above `ANSWER_ROWS_BYTES_MAX`, perhaps only of a part. */
  sizeOf(prefix: Uint8Array): number {
    let bytes = 0
    for (const { value } of this.#sizes.values(prefix)) {
      bytes += value
      if (bytes > ANSWER_ROWS_BYTES_MAX) break
    }
    return bytes
  }

  /** Returns all rows with a prefix; null if they are larger than `ANSWER_ROWS_BYTES_MAX`. */
  *list(prefix: Uint8Array): Work<StoredRow[] | null> {
    const rows: StoredRow[] = []
    let bytes = 0
    yield* this.#selectPrefix.visit(prefix, row => {
      bytes += rowBytes(row)
      if (bytes > ANSWER_ROWS_BYTES_MAX) return false
      rows.push(this.#checked(row))
      return true
    })
    return bytes > ANSWER_ROWS_BYTES_MAX ? null : rows
  }

  /** See the query `page`. */
  page(after: Uint8Array | null, bytesMax: number): StoredRow[] {
    const rows: StoredRow[] = []
    let bytes = 0
    for (const row of this.#selectAfter.iterate(after ?? RESERVED_KEYS_END)) {
      rows.push(this.#checked(row))
      bytes += row.key.length + row.value.length
      if (bytes >= bytesMax) break
    }
    return rows
  }

  #read(key: Uint8Array): StoredRow | null {
    const row = this.#select.get(key)
    return row === undefined ? null : this.#checked(row)
  }

  #beforeDelete(key: Uint8Array): void {
    this.beforeChange?.(key)
    this.#forget(key)
  }

  #forget(key: Uint8Array): void {
    this.writeBuffer.forget(key)
    this.#cache.forget(latin1(key))
  }

  #checked(row: SelectedRow): StoredRow {
    const { key, value, createIndex, modifyIndex, lockIndex, session, ttlMs, contentType } = row
    if (row.checksum !== checksumOf(key, value)) {
      // Without the key: logs must not show reserved keys, and a client's key may be confidential.
      throw new MachineDamaged(this.#file, 'a value in table kv differs from its checksum')
    }
    const flags = BigInt(row.flags)
    return { key, value, createIndex, modifyIndex, lockIndex, session, ttlMs, contentType, flags }
  }
}
