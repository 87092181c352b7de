import { type ByteReader, type ByteWriter, DecodeError } from '../../lib/pure/bytes.ts'
import {
  type CommittedEntry,
  type Idempotency,
  NO_ROOM_FOR_KEY,
  type Result,
} from './state-machine.ts'

/**
 * How long a result is kept, ms of the log's time. Must be equal on all nodes, because it changes
 * results.
 */
export const IDEMPOTENCY_KEY_LIFETIME_MS = 24 * 60 * 60 * 1000
/** If there are results of more requests, the oldest are deleted. Without `keepsYoung`, each result counts as a request. */
export const IDEMPOTENCY_KEYS_MAX = 100_000
/** A result is *young* for so long. With `keepsYoung`, no young one is deleted. */
export const YOUNG_KEY_MS = 60_000
/**
 * With `keepsYoung`, there is no room for a further request while so many results are young. `STORE` is for the store's SQLite file.
 * The further commands of a request that has begun have `RESERVE` more. All this changes results, so it is equal on all nodes.
 */
export const RESULTS_MAX = { STORE: 1_000_000, OTHERS: 400_000, RESERVE: 40_000 } as const
/** The place of `#` in the key of a request's further command: see `CommandKeys`. */
export const FURTHER_MARK_AT = 43

/** It is not stored for its key, so a retry can succeed. */
export const KEYS_FULL: Result = { kind: 'rejected', code: NO_ROOM_FOR_KEY }

/**
 * Whether stored times tell the age of a key. After a clock was far ahead, the stored time stands still. All keys would then stay young,
 * so `keepsYoung` must not apply.
 */
export function isTimeRunning(clockMs: number, storedMs: number): boolean {
  return clockMs > storedMs - YOUNG_KEY_MS
}

/** How many young results leave no room for this key, outside the store's SQLite file. */
export function resultsMaxFor(key: string): number {
  return RESULTS_MAX.OTHERS + (isFurther(key) ? RESULTS_MAX.RESERVE : 0)
}

function isFurther(key: string): boolean {
  return key[FURTHER_MARK_AT] === '#'
}

/** Which rules apply to a result. Those of a stored command never change. */
export interface Retention {
  /** `bytesMax` applies only to long results, and their keys stay. */
  readonly keepsKeys?: boolean | undefined
  /** As in `Idempotency`. */
  readonly keepsYoung?: boolean | undefined
}

/** The key was used for another command before. */
export const KEY_REUSED: Result = { kind: 'rejected', code: 'KEY_REUSED' }

/** A state machine keeps a result of up to this size as long as its key. It changes results, so it is equal on all nodes. */
export const SHORT_RESULT_BYTES = 512
/** Stored in place of a long result. No author can reject with this code, which is in lower case. */
export const DROPPED = { kind: 'rejected', code: 'dropped' } as const satisfies Result
/** Long results are dropped once they exceed their limit by this much, because a new iterator is expensive. */
const DROPPED_AT_ONCE_BYTES = 1024 * 1024

/** Codes of results in snapshots and in LevelDB: never to be changed. */
const NO_VALUE = 0
const VALUE = 1
const REJECTED = 2

/** Result of one request. */
export interface RecordedResult {
  /** SHA-256 of the command */
  readonly requestHash: Uint8Array
  readonly result: Result
  /** when the request was executed, Unix ms of the log's time */
  readonly timeMs: number
}

/**
 * Results by `Idempotency-Key`, in memory. Follows the same rules as `sqlite/idempotency-store.ts`:
 * a repeated request gets the first result and is not executed again. Results expire by the log's
 * time, so all replicas delete the same ones.
 */
export class MemoryIdempotencyStore {
  /**
   * Oldest first: the log's time never falls, and a result that replaces an expired one moves to
   * the end.
   */
  readonly #results = new Map<string, RecordedResult>()
  readonly #onChange: (key: string, recorded: RecordedResult | null) => void
  readonly #bytesMax: number
  #bytes = 0
  /** How many results are the first of their request. */
  #requests = 0
  /** The results that are not short, oldest first. */
  readonly #long = new Map<string, RecordedResult>()
  #longBytes = 0
  /** Is behind `#oldest`. A new iterator would first walk over all the places of deleted entries. */
  readonly #cursor = this.#results.entries()
  /** Undefined if it is the next of `#cursor`. */
  #oldest: readonly [string, RecordedResult] | undefined

  /**
   * @param onChange called for every result that is stored, and with null for every one that is
   *   deleted
   * @param bytesMax if the values of all results are larger, the oldest are deleted
   */
  constructor(
    onChange: (key: string, recorded: RecordedResult | null) => void = () => undefined,
    bytesMax = Number.POSITIVE_INFINITY,
  ) {
    this.#onChange = onChange
    this.#bytesMax = bytesMax
  }

  /** Returns the result of a key, unless it has expired. */
  find(key: string, nowMs: number): RecordedResult | null {
    const stored = this.#results.get(key)
    return stored && stored.timeMs > nowMs - IDEMPOTENCY_KEY_LIFETIME_MS ? stored : null
  }

  /** Ask this before `runOnce` with `keepsYoung`. */
  hasRoomFor(key: string, nowMs: number): boolean {
    if (this.#results.size < resultsMaxFor(key) || this.#results.has(key)) return true
    return (this.#findOldest()?.[1].timeMs ?? 0) <= nowMs - YOUNG_KEY_MS
  }

  /** `runOnce` for an entry of the log, by the rules that it names. */
  runEntry({ idempotency, timeMs }: CommittedEntry, nowMs: number, execute: () => Result): Result {
    if (idempotency === null) return execute()
    const keepsYoung = idempotency.keepsYoung && isTimeRunning(timeMs, nowMs)
    if (keepsYoung && !this.hasRoomFor(idempotency.key, nowMs)) return KEYS_FULL
    return this.runOnce(idempotency, nowMs, execute, { keepsYoung })
  }

  /** Returns the stored result of this request, or executes it and stores the result. */
  runOnce(
    { key, requestHash }: Idempotency,
    nowMs: number,
    execute: () => Result,
    { keepsKeys, keepsYoung }: Retention = {},
  ): Result {
    const expiredUpToMs = nowMs - IDEMPOTENCY_KEY_LIFETIME_MS
    const stored = this.find(key, nowMs)
    if (stored !== null) {
      return Buffer.compare(stored.requestHash, requestHash) === 0 ? stored.result : KEY_REUSED
    }
    const result = execute()
    this.#delete(key)
    const recorded = { requestHash: requestHash.slice(), result: copyOf(result), timeMs: nowMs }
    this.add(key, recorded)
    this.#onChange(key, recorded)
    // Two deletions for one insertion: the map shrinks, and no entry takes long.
    this.#deleteOldestIf(({ timeMs }) => timeMs <= expiredUpToMs)
    this.#deleteOldestIf(({ timeMs }) => timeMs <= expiredUpToMs)
    if (keepsYoung) this.#deleteSurplus(nowMs)
    else this.#deleteOldestIf(() => this.#results.size > IDEMPOTENCY_KEYS_MAX)
    if (keepsKeys) this.#dropLongResults()
    else while (this.#bytes > this.#bytesMax) this.#deleteOldestIf(() => true)
    return result
  }

  /** Results have to be added oldest first. */
  add(key: string, recorded: RecordedResult): void {
    this.#results.set(key, recorded)
    if (!isFurther(key)) this.#requests++
    this.#bytes += bytesOf(recorded)
    if (bytesOf(recorded) <= SHORT_RESULT_BYTES) return
    this.#long.set(key, recorded)
    this.#longBytes += bytesOf(recorded)
  }

  writeTo(writer: ByteWriter): void {
    writer.u32(this.#results.size)
    for (const [key, recorded] of this.#results) writeRecordedResult(writer.ascii(key), recorded)
  }

  /**
   * Reads what `writeTo` wrote, and copies it.
   * @throws DecodeError
   */
  static readFrom(reader: ByteReader, bytesMax?: number): MemoryIdempotencyStore {
    const store = new MemoryIdempotencyStore(undefined, bytesMax)
    for (let left = reader.u32(); left > 0; left--) {
      store.add(reader.ascii(), readRecordedResult(reader))
    }
    return store
  }

  #deleteSurplus(nowMs: number): void {
    const isSurplus = ({ timeMs }: RecordedResult): boolean =>
      timeMs <= nowMs - YOUNG_KEY_MS &&
      (this.#requests > IDEMPOTENCY_KEYS_MAX || this.#results.size > RESULTS_MAX.OTHERS)
    this.#deleteOldestIf(isSurplus)
    this.#deleteOldestIf(isSurplus)
  }

  #dropLongResults(): void {
    if (this.#longBytes <= this.#bytesMax + DROPPED_AT_ONCE_BYTES) return
    for (const [key, recorded] of this.#long) {
      if (this.#longBytes <= this.#bytesMax) return
      this.#releaseBytes(key, recorded)
      this.#results.set(key, { ...recorded, result: DROPPED })
    }
  }

  #releaseBytes(key: string, recorded: RecordedResult): void {
    this.#bytes -= bytesOf(recorded)
    if (this.#long.delete(key)) this.#longBytes -= bytesOf(recorded)
  }

  #findOldest(): readonly [string, RecordedResult] | undefined {
    // An iterator that has reached the end misses later entries.
    if (this.#results.size > 0) this.#oldest ??= this.#cursor.next().value
    return this.#oldest
  }

  #deleteOldestIf(condition: (recorded: RecordedResult) => boolean): void {
    const oldest = this.#findOldest()
    if (oldest === undefined) return
    const [key, recorded] = oldest
    if (!condition(recorded)) return
    this.#delete(key)
    this.#onChange(key, null)
  }

  #delete(key: string): void {
    const recorded = this.#results.get(key)
    if (recorded === undefined) return
    this.#releaseBytes(key, recorded)
    if (!isFurther(key)) this.#requests--
    this.#results.delete(key)
    if (key === this.#oldest?.[0]) this.#oldest = undefined
  }
}

function bytesOf({ result }: RecordedResult): number {
  return result.kind === 'done' ? (result.value?.length ?? 0) : 0
}

export function writeRecordedResult(
  writer: ByteWriter,
  { requestHash, result, timeMs }: RecordedResult,
): void {
  writer.bytes(requestHash).f64(timeMs)
  if (result.kind === 'rejected') writer.u8(REJECTED).ascii(result.code)
  else if (result.value === null) writer.u8(NO_VALUE)
  else writer.u8(VALUE).bytes(result.value)
}

/**
 * Reads what `writeRecordedResult` wrote, and copies it.
 * @throws DecodeError
 */
export function readRecordedResult(reader: ByteReader): RecordedResult {
  const requestHash = reader.bytes().slice()
  const timeMs = reader.f64()
  return { requestHash, timeMs, result: readResult(reader) }
}

function readResult(reader: ByteReader): Result {
  const kind = reader.u8()
  if (kind === REJECTED) return { kind: 'rejected', code: reader.ascii() }
  if (kind === NO_VALUE) return { kind: 'done', value: null }
  if (kind === VALUE) return { kind: 'done', value: reader.bytes().slice() }
  throw new DecodeError(`unknown kind of result ${kind}`)
}

/** The state machine may reuse the buffer of its result. */
function copyOf(result: Result): Result {
  if (result.kind === 'rejected' || result.value === null) return result
  return { kind: 'done', value: result.value.slice() }
}
