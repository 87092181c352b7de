import { dirname } from 'node:path'
import { ClassicLevel } from 'classic-level'
import { latin1 } from '../../../lib/os/buffers.ts'
import { UnreadableFile } from '../../../lib/os/files.ts'
import { ByteReader, ByteWriter, DecodeError } from '../../../lib/pure/bytes.ts'
import {
  type RecordedResult,
  readRecordedResult,
  writeRecordedResult,
} from '../../../sdk/engine/idempotency.ts'
import { MachineDamaged } from '../../../sdk/engine/state-machine.ts'
import {
  addPair,
  type ChecksumTotal,
  decodeProgress,
  decodeRow,
  encodeProgress,
  encodeRow,
  isSameTotal,
  type LevelRow,
  type ListedKey,
  NO_PAIRS,
  type Progress,
  removePair,
  withChecksum,
  withoutChecksum,
} from './codec.ts'
import { verifyTables } from './table-check.ts'

type Level = ClassicLevel<Uint8Array, Uint8Array>
type LevelSnapshot = ReturnType<Level['snapshot']>
/** A key and its value with checksum, as they are stored. */
export type KeyValue = readonly [key: Uint8Array, value: Uint8Array]

/**
 * The first byte of a key tells what is stored under it: the applied position, a client's row, or a
 * recorded result.
 */
const PROGRESS_KEY = Buffer.of(0)
const ROW = 1
const RESULT = 2
const PAIRS_PER_READ = 1000
/**
 * Messages of LevelDB if a file is missing that another file names, if an offset in a file is
 * invalid (EINVAL), or if the disk cannot read a file (EIO).
 */
const FILE_LOST = /no such file|does not exist|missing files|invalid argument|input\/output error/i

/** A result that is stored by idempotency key. */
export interface IdempotencyEntry {
  readonly key: string
  /** index of the log entry that had this result */
  readonly index: number
  readonly recorded: RecordedResult
}

/** @throws MachineDamaged if a file is damaged, or a system error */
export async function openLevel(directory: string, createIfMissing: boolean): Promise<Level> {
  try {
    await verifyTables(directory)
    const encodings = { keyEncoding: 'view', valueEncoding: 'view' } as const
    // `verifyTables` cannot read compressed tables.
    const db: Level = new ClassicLevel(directory, { ...encodings, compression: false })
    await db.open({ createIfMissing })
    return db
  } catch (error) {
    throw toDamageError(directory, error)
  }
}

/**
 * Returns MachineDamaged if the error means that files are damaged or missing, and else the error
 * itself.
 */
export function toDamageError(directory: string, error: unknown): unknown {
  if (error instanceof DecodeError) {
    return new MachineDamaged(dirname(directory), error.message, { cause: error })
  }
  for (let cause = error; cause instanceof Error; cause = cause.cause) {
    const { code } = cause as { readonly code?: unknown }
    const isLost = cause instanceof UnreadableFile || FILE_LOST.test(cause.message)
    if (code !== 'LEVEL_CORRUPTION' && !isLost) continue
    return new MachineDamaged(dirname(directory), cause.message, { cause: error })
  }
  return error
}

/** Reads and writes one LevelDB, and verifies everything that it reads. */
export class LevelStore {
  readonly directory: string
  readonly #db: Level
  readonly #sync: boolean

  /** @param sync whether each write is fsynced */
  constructor(db: Level, directory: string, sync: boolean) {
    this.directory = directory
    this.#db = db
    this.#sync = sync
  }

  /** Null if the database is new. */
  progress(snapshot?: LevelSnapshot): Progress | null {
    const body = this.#body(PROGRESS_KEY, snapshot)
    return body === null ? null : this.#orDamage(() => decodeProgress(body))
  }

  row(key: Uint8Array, snapshot?: LevelSnapshot): LevelRow | null {
    const body = this.#body(rowKey(key), snapshot)
    return body === null ? null : this.#orDamage(() => decodeRow(body))
  }

  /** The stored value with its checksum. */
  storedValue(key: Uint8Array): Uint8Array | undefined {
    return this.#orDamage(() => this.#db.getSync(key))
  }

  async list(
    { prefix, after, limit }: { prefix: Uint8Array; after: Uint8Array; limit: number },
    snapshot: LevelSnapshot,
  ): Promise<ListedKey[]> {
    const first = rowKey(prefix)
    const previous = rowKey(after)
    const range = Buffer.compare(previous, first) >= 0 ? { gt: previous } : { gte: first }
    const keys: ListedKey[] = []
    const iterator = this.#db.iterator({ ...range, lt: Buffer.of(ROW + 1), limit, snapshot })
    try {
      for await (const [key, value] of iterator) {
        if (Buffer.compare(key.subarray(0, first.length), first) !== 0) break
        const row = this.#orDamage(() => decodeRow(withoutChecksum(key, value)))
        if (row === null) continue
        const { value: bytes, ...indexes } = row
        keys.push({ key: key.slice(1), ...indexes, valueBytes: bytes.length })
      }
    } catch (error) {
      throw toDamageError(this.directory, error)
    }
    return keys
  }

  /**
   * Looks up a pair that `pairs` returned. A lookup uses LevelDB's filters and indexes, which an
   * iterator does not read.
   * @throws MachineDamaged if the lookup does not find the pair
   */
  requireFound([key, value]: KeyValue): void {
    const found = this.storedValue(key)
    if (found !== undefined && Buffer.compare(found, value) === 0) return
    throw new MachineDamaged(dirname(this.directory), 'a key exists but is not found by a lookup')
  }

  /**
   * Reads all pairs except the progress, ordered by key. Verifies the checksum of each, and their
   * total at the end.
   * @throws MachineDamaged
   */
  async *pairs(
    { checksumTotal }: Progress,
    snapshot?: LevelSnapshot,
  ): AsyncGenerator<readonly KeyValue[]> {
    const range = { gt: PROGRESS_KEY, ...(snapshot === undefined ? {} : { snapshot }) }
    const iterator = this.#db.iterator({ ...range, fillCache: false })
    let found: ChecksumTotal = NO_PAIRS
    try {
      for (;;) {
        const some = await iterator.nextv(PAIRS_PER_READ)
        if (some.length === 0) break
        for (const [key, value] of some) {
          withoutChecksum(key, value)
          found = addPair(found, value)
        }
        yield some
      }
      if (!isSameTotal(found, checksumTotal)) {
        throw new DecodeError('some keys are missing, or have older values')
      }
    } catch (error) {
      throw toDamageError(this.directory, error)
    } finally {
      await iterator.close()
    }
  }

  snapshot(): LevelSnapshot {
    return this.#db.snapshot()
  }

  /**
   * Writes everything or nothing.
   * @param values null deletes the key
   * @param progress null leaves the stored one
   */
  async write(
    values: Iterable<readonly [Uint8Array, Uint8Array | null]>,
    progress: Progress | null,
  ): Promise<void> {
    const batch = this.#db.batch()
    for (const [key, value] of values) {
      if (value === null) batch.del(key)
      else batch.put(key, value)
    }
    if (progress !== null) {
      batch.put(PROGRESS_KEY, withChecksum(PROGRESS_KEY, encodeProgress(progress)))
    }
    await batch.write({ sync: this.#sync })
  }

  async close(): Promise<void> {
    await this.#db.close()
  }

  #body(key: Uint8Array, snapshot?: LevelSnapshot): Uint8Array | null {
    return this.#orDamage(() => {
      const value = this.#db.getSync(key, snapshot === undefined ? {} : { snapshot })
      return value === undefined ? null : withoutChecksum(key, value)
    })
  }

  #orDamage<T>(read: () => T): T {
    try {
      return read()
    } catch (error) {
      throw toDamageError(this.directory, error)
    }
  }
}

/** Changes of one batch of log entries that are not yet written, on top of a store. */
export class WriteBatch {
  readonly #store: LevelStore
  readonly #values = new Map<string, readonly [Uint8Array, Uint8Array | null]>()
  /** total that the store will have after the write */
  checksumTotal: ChecksumTotal

  constructor(store: LevelStore, checksumTotal: ChecksumTotal) {
    this.#store = store
    this.checksumTotal = checksumTotal
  }

  /** Values by key; null deletes the key. */
  get values(): Iterable<readonly [Uint8Array, Uint8Array | null]> {
    return this.#values.values()
  }

  row(key: Uint8Array): LevelRow | null {
    const value = this.#storedValue(rowKey(key))
    return value === null ? null : decodeRow(withoutChecksum(rowKey(key), value))
  }

  putRow(key: Uint8Array, row: LevelRow): void {
    this.#set(rowKey(key), encodeRow(row))
  }

  deleteRow(key: Uint8Array): void {
    this.#set(rowKey(key), null)
  }

  /** @param recorded null deletes the result */
  setResult(key: string, index: number, recorded: RecordedResult | null): void {
    const writer = new ByteWriter().f64(index)
    if (recorded !== null) writeRecordedResult(writer, recorded)
    this.#set(resultKey(key), recorded === null ? null : writer.view())
  }

  #storedValue(key: Uint8Array): Uint8Array | null {
    const changed = this.#values.get(latin1(key))
    return changed === undefined ? (this.#store.storedValue(key) ?? null) : changed[1]
  }

  #set(key: Uint8Array, body: Uint8Array | null): void {
    const before = this.#storedValue(key)
    if (before !== null) this.checksumTotal = removePair(this.checksumTotal, before)
    const value = body === null ? null : withChecksum(key, body)
    if (value !== null) this.checksumTotal = addPair(this.checksumTotal, value)
    this.#values.set(latin1(key), [key, value])
  }
}

/** Returns null if the pair is not a recorded result. @throws DecodeError */
export function idempotencyEntryOf([key, value]: KeyValue): IdempotencyEntry | null {
  if (key[0] !== RESULT) return null
  const reader = new ByteReader(withoutChecksum(key, value))
  const index = reader.f64()
  return { key: latin1(key.subarray(1)), index, recorded: readRecordedResult(reader) }
}

function rowKey(key: Uint8Array): Uint8Array {
  return withPrefix(ROW, key)
}

function resultKey(key: string): Uint8Array {
  return withPrefix(RESULT, Buffer.from(key, 'latin1'))
}

function withPrefix(first: number, rest: Uint8Array): Uint8Array {
  const key = new Uint8Array(1 + rest.length)
  key[0] = first
  key.set(rest, 1)
  return key
}
