/**
 * Fast-path sets wait in memory before they are written to the table `kv`. A key that changes a
 * hundred times between two commits is written once.
 *
 *     set k=1, set j=7, set k=2 ──▶ WriteBuffer { k=2, j=7 } ── flush ──▶ table kv ──▶ COMMIT
 *
 * The buffer keeps no copy of a value. Each row refers to the last command that set its key, in the
 * memory of the change feed, which has copied the command for watchers anyway.
 *
 * Rows are flushed
 * - before each COMMIT, all of them: the applied position is stored with it, and claims that they
 *   are in the table;
 * - before a command or query, the rows that it reads or changes: flush-before.ts;
 * - beyond the limits of keys and bytes: `enforceLimits`;
 * - in small portions when a COMMIT is near, so that it does not block the event loop for long.
 *
 * Or all of them are handed over to the commit thread. Reads find them here until it has committed.
 */

import type { Database, Statement } from 'better-sqlite3'
import { latin1 } from '../../../lib/os/buffers.ts'
import { assert } from '../../../lib/pure/assert.ts'
import { keyOffset, valueOffset } from '../../api/kv/command.ts'
import {
  checksumOf,
  isReservedKey,
  type KeptFields,
  type KvRow,
  type StoredRow,
} from '../../api/kv/row.ts'
import type { BufferedRows } from '../sqlite/buffered-rows.ts'
import type { ChangeSegment } from './change-segment.ts'
import { type PackedRows, pack } from './packed-rows.ts'
import type { RowCache } from './row-cache.ts'

/** Fields that the command `set` writes besides key and value. */
interface FastSetRow extends Pick<KvRow, 'createIndex' | 'modifyIndex'> {
  /** the key as text, one character per byte */
  readonly keyText: string
}

/**
 * SQL of the command `set`. It replaces the value, keeps a lock on the key, and resets flags,
 * expiry and content type.
 */
export class FastSetStatements {
  readonly #upsert: Statement<[Uint8Array, Uint8Array, number, number, number]>
  readonly #selectKeptFields: Statement<[Uint8Array], KeptFields>
  readonly #cache: RowCache

  constructor(db: Database, cache: RowCache) {
    this.#cache = cache
    this.#upsert = db.prepare(
      `INSERT INTO kv(key, value, create_index, modify_index, checksum) VALUES(?, ?, ?, ?, ?)
       ON CONFLICT(key) DO UPDATE SET value = excluded.value, modify_index = excluded.modify_index,
         checksum = excluded.checksum, flags = '0', ttl_ms = 0, content_type = ''`,
    )
    this.#selectKeptFields = db.prepare(
      'SELECT create_index AS createIndex, lock_index AS lockIndex, session FROM kv WHERE key = ?',
    )
  }

  /** An existing key keeps its `createIndex`. */
  put(key: Uint8Array, value: Uint8Array, { keyText, createIndex, modifyIndex }: FastSetRow): void {
    this.#cache.forget(keyText)
    this.#upsert.run(key, value, createIndex, modifyIndex, checksumOf(key, value))
  }

  /** Another connection has changed the key. */
  onChanged(keyText: string, read: (key: Uint8Array) => StoredRow): void {
    this.#cache.refresh(keyText, read)
  }

  /** Returns undefined if the key does not exist. */
  keptFields(key: Uint8Array): KeptFields | undefined {
    return this.#selectKeptFields.get(key)
  }
}

/** A young generation of this size becomes the old one when the buffer is flushed. */
const GENERATION_KEYS = 16_384
/** At this size of the young generation everything is flushed. */
const YOUNG_KEYS_MAX = 4 * GENERATION_KEYS
/** Beyond this size of the unflushed commands the oldest are flushed. */
const UNFLUSHED_BYTES_MAX = 16 * 1024 * 1024

/** Limits for what is handed over at once. With one more batch the young generation stays below its own. */
const DEFERRED_ROWS_MAX = 40_000
const DEFERRED_BYTES_MAX = 24 * 1024 * 1024

/** A key that was set recently, whether it is flushed or not. */
export interface BufferedRow extends KeptFields {
  /** the key as text, one character per byte */
  readonly keyText: string
  readonly keyLength: number
  modifyIndex: number
  /** contains the last command that set the key; null once the row is flushed */
  commandBuffer: Buffer | null
  commandOffset: number
  commandLength: number
  /** The commit thread is writing that command. */
  isHandedOver: boolean
}

/**
 * Keys that were set recently. Flushed rows stay for a while, so that the next `set` of the same
 * key need not read its `KeptFields` from the table.
 */
export class WriteBuffer {
  readonly #table: FastSetStatements
  /** Rows by key as text. `RowCache` explains the two generations. */
  #young = new Map<string, BufferedRow>()
  #old = new Map<string, BufferedRow>()
  /**
   * Oldest first. A row stays in the list when it is flushed alone, and can then be in it twice.
   */
  #queue: BufferedRow[] = []
  /** All rows of `#queue` before this one are flushed. */
  #queueStart = 0
  #unflushedRows = 0
  #unflushedBytes = 0
  #flushedRows = 0
  #handedOver: BufferedRow[] = []

  constructor(table: FastSetStatements) {
    this.#table = table
  }

  /** Number of keys whose last value is not in the table yet. */
  get unflushedRows(): number {
    return this.#unflushedRows
  }

  /** Whether the table has the last value of every key. */
  get isEmpty(): boolean {
    return this.#unflushedRows === 0 && this.#handedOver.length === 0
  }

  get isFull(): boolean {
    return this.#unflushedRows >= DEFERRED_ROWS_MAX || this.#unflushedBytes >= DEFERRED_BYTES_MAX
  }

  /** Number of rows flushed since the process started. */
  get flushedRows(): number {
    return this.#flushedRows
  }

  /**
   * Returns the row of a key that is about to be set. If the key does not exist, returns a new row.
   * @param keyText the key as text, one character per byte
   * @param index of the entry that sets the key
   */
  rowOf(keyText: string, key: Uint8Array, index: number): BufferedRow {
    const young = this.#young.get(keyText)
    if (young !== undefined) return young
    const row = this.#old.get(keyText) ?? this.#read(keyText, key, index)
    this.#young.set(keyText, row)
    return row
  }

  /** Sets a key. The command must be at the end of `segment`. */
  put(
    row: BufferedRow,
    index: number,
    { buffer, length }: ChangeSegment,
    commandLength: number,
  ): void {
    if (row.commandBuffer === null || row.isHandedOver) {
      row.isHandedOver = false
      this.#queue.push(row)
      this.#unflushedRows += 1
    } else this.#unflushedBytes -= row.commandLength
    row.modifyIndex = index
    row.commandBuffer = buffer
    row.commandOffset = length - commandLength
    row.commandLength = commandLength
    this.#unflushedBytes += commandLength
  }

  /** Flushes if the buffer exceeds its limits. Call it before each `put`. */
  enforceLimits(): void {
    if (this.#young.size >= YOUNG_KEYS_MAX) this.flush()
    while (this.#unflushedBytes > UNFLUSHED_BYTES_MAX) this.#flushNext()
  }

  /**
   * Returns the row of a key if it is not flushed yet, otherwise null.
   * @param keyText the key as text
   */
  find(key: Uint8Array, keyText: string): StoredRow | null {
    if (this.isEmpty) return null
    const row = this.#get(keyText)
    return row === undefined || row.commandBuffer === null ? null : storedRow(key, row)
  }

  /**
   * Writes at most `rows` rows into the table, oldest first. After an error the whole transaction
   * must be rolled back.
   */
  flush(rows: number = Number.POSITIVE_INFINITY): void {
    for (let count = 0; count < rows && this.#unflushedRows > 0; count++) this.#flushNext()
    if (this.#unflushedRows === 0) this.#startOver()
  }

  /** Gives all unflushed rows to the commit thread. Nothing may be flushed before `onCommitted`. */
  handOver(): PackedRows {
    const rows: BufferedRow[] = []
    for (const row of this.#queue) {
      if (row.commandBuffer === null || row.isHandedOver) continue
      row.isHandedOver = true
      rows.push(row)
    }
    assert(rows.length === this.#unflushedRows, 'every unflushed row is in the queue')
    this.#handedOver = rows
    this.#unflushedRows = 0
    this.#unflushedBytes = 0
    this.#startOver()
    return pack(rows)
  }

  onCommitted(): void {
    for (const row of this.#handedOver) {
      this.#table.onChanged(row.keyText, key => storedRow(key, row))
      if (row.isHandedOver) row.commandBuffer = null
      row.isHandedOver = false
    }
    this.#handedOver = []
  }

  /** The rows that the table lacks, until the next change of the buffer. */
  read(): BufferedRows {
    const rows = [...new Set([...this.#queue, ...this.#handedOver])]
    return {
      keys: rows.filter(row => row.commandBuffer !== null).map(row => row.keyText),
      cellsOf: keyText => {
        const row = this.find(Buffer.from(keyText, 'latin1'), keyText)
        assert(row !== null, 'the buffer has not changed')
        const { key, value, createIndex, modifyIndex, lockIndex, session } = row
        const numbers = [createIndex, modifyIndex, checksumOf(key, value)].map(BigInt)
        return [key, value, ...numbers, '0', BigInt(lockIndex), session, 0n, '']
      },
    }
  }

  /** Whether the table lacks the last value of a key with this prefix. */
  hasPrefix(prefix: Uint8Array): boolean {
    if (this.isEmpty || isReservedKey(prefix)) return false
    const prefixText = latin1(prefix)
    const matches = ({ commandBuffer, keyText }: BufferedRow) =>
      commandBuffer !== null && keyText.startsWith(prefixText)
    return this.#queue.some(matches) || this.#handedOver.some(matches)
  }

  flushKey(key: Uint8Array): void {
    if (this.#unflushedRows === 0) return
    const row = this.#get(latin1(key))
    if (row !== undefined) this.#flushRow(row)
  }

  /** @returns false if more than `rowsMax` rows have the prefix; the rest is not flushed */
  flushPrefix(prefix: Uint8Array, rowsMax: number = Number.POSITIVE_INFINITY): boolean {
    const prefixText = latin1(prefix)
    const isComplete = this.#flushWhere(({ keyText }) => keyText.startsWith(prefixText), rowsMax)
    if (this.#unflushedRows === 0) this.#startOver()
    return isComplete
  }

  /** Flushes the keys that are locked by one of these sessions. */
  flushHeldBy(sessions: ReadonlySet<string>): void {
    const isHeld = ({ session }: BufferedRow) => session !== '' && sessions.has(session)
    this.#flushWhere(isHeld, Number.POSITIVE_INFINITY)
  }

  /**
   * Must be called when another command than a fast-path set changes a key in the table. The key
   * must be flushed.
   */
  forget(key: Uint8Array): void {
    if (this.#young.size === 0 && this.#old.size === 0) return
    const keyText = latin1(key)
    const row = this.#get(keyText)
    if (row === undefined) return
    assert(row.commandBuffer === null, 'a key is flushed before another command changes it')
    this.#young.delete(keyText)
    this.#old.delete(keyText)
  }

  /** Drops everything, because the open transaction was rolled back. */
  clear(): void {
    this.#young = new Map()
    this.#old = new Map()
    this.#queue = []
    this.#queueStart = 0
    this.#unflushedRows = 0
    this.#unflushedBytes = 0
    this.#handedOver = []
  }

  /** No row is unflushed. Those that are handed over are in the young generation, so none is dropped. */
  #startOver(): void {
    this.#queue = []
    this.#queueStart = 0
    if (this.#young.size < GENERATION_KEYS) return
    this.#old = this.#young
    this.#young = new Map()
  }

  #get(keyText: string): BufferedRow | undefined {
    return this.#young.get(keyText) ?? this.#old.get(keyText)
  }

  #flushNext(): void {
    while (this.#queueStart < this.#queue.length) {
      const row = this.#queue[this.#queueStart++] as BufferedRow
      if (row.commandBuffer === null) continue
      this.#flushRow(row)
      return
    }
    assert(this.#unflushedRows === 0, 'every unflushed row is in the queue')
  }

  #flushWhere(condition: (row: BufferedRow) => boolean, rowsMax: number): boolean {
    if (this.#unflushedRows === 0) return true
    let rows = 0
    for (let at = this.#queueStart; at < this.#queue.length; at++) {
      const row = this.#queue[at] as BufferedRow
      if (row.commandBuffer === null || !condition(row)) continue
      if (rows++ === rowsMax) return false
      this.#flushRow(row)
    }
    return true
  }

  #flushRow(row: BufferedRow): void {
    if (row.commandBuffer === null) return
    assert(this.#handedOver.length === 0, 'one connection writes at a time')
    const at = keyOffset(row.commandOffset)
    const key = row.commandBuffer.subarray(at, at + row.keyLength)
    this.#table.put(key, bufferedValue(row, row.commandBuffer), row)
    row.commandBuffer = null
    this.#unflushedRows -= 1
    this.#flushedRows += 1
    this.#unflushedBytes -= row.commandLength
  }

  #read(keyText: string, key: Uint8Array, index: number): BufferedRow {
    const kept = this.#table.keptFields(key)
    return {
      keyText,
      createIndex: kept?.createIndex ?? index,
      lockIndex: kept?.lockIndex ?? 0,
      session: kept?.session ?? '',
      modifyIndex: 0,
      commandBuffer: null,
      commandOffset: 0,
      commandLength: 0,
      isHandedOver: false,
      keyLength: key.length,
    }
  }
}

function storedRow(key: Uint8Array, row: BufferedRow): StoredRow {
  const { createIndex, modifyIndex, lockIndex, session, commandBuffer } = row
  assert(commandBuffer !== null, 'the row has its command')
  const value = bufferedValue(row, commandBuffer)
  return {
    key,
    value,
    createIndex,
    modifyIndex,
    lockIndex,
    session,
    ttlMs: 0,
    contentType: '',
    flags: 0n,
  }
}

function bufferedValue(
  { commandOffset, commandLength, keyLength }: BufferedRow,
  commandBuffer: Buffer,
): Buffer {
  const offset = valueOffset(commandOffset, keyLength)
  return commandBuffer.subarray(offset, commandOffset + commandLength)
}
