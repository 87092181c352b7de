import type { Database, Statement } from 'better-sqlite3'
import {
  IDEMPOTENCY_KEY_LIFETIME_MS,
  IDEMPOTENCY_KEYS_MAX,
  isTimeRunning,
  KEY_REUSED,
  KEYS_FULL,
  RESULTS_MAX,
  YOUNG_KEY_MS,
} from '../../../sdk/engine/idempotency.ts'
import type { Idempotency, Result } from '../../../sdk/engine/state-machine.ts'

interface StoredResult {
  readonly requestHash: Uint8Array
  readonly code: string | null
  readonly value: Uint8Array | null
  readonly timeMs: number
}

/** The state before an entry. */
interface Moment {
  /** The log's time, which never falls. */
  readonly nowMs: number
  /** The entry's own time. */
  readonly entryMs: number
  /** The number of keys in the table. */
  readonly count: number
}

/**
 * Results by `Idempotency-Key`, committed together with the effects of their requests. A client
 * that lost the response sends the request again: it gets the first result, and the command is not
 * executed a second time.
 *
 * Which results expire depends on the entry and the log's time only, so all replicas delete the
 * same ones.
 */
export class IdempotencyStore {
  readonly #select: Statement<[string], StoredResult>
  readonly #insert: Statement<[string, Uint8Array, string | null, Uint8Array | null, number]>
  readonly #deleteExpired: Statement<[number]>
  readonly #deleteOldest: Statement<[]>
  readonly #deleteOldestUpTo: Statement<[number]>
  readonly #oldestMs: Statement<[], number>

  constructor(db: Database) {
    this.#select = db.prepare(
      'SELECT request_hash AS requestHash, code, value, time_ms AS timeMs FROM _sessions WHERE key = ?',
    )
    this.#insert = db.prepare(
      'INSERT OR REPLACE INTO _sessions(key, request_hash, code, value, time_ms) VALUES(?, ?, ?, ?, ?)',
    )
    // Two deletions for one insertion: the table shrinks, and no entry takes long.
    this.#deleteExpired = db.prepare(
      `DELETE FROM _sessions WHERE key IN (
         SELECT key FROM _sessions WHERE time_ms <= ? ORDER BY time_ms, key LIMIT 2)`,
    )
    this.#deleteOldest = db.prepare(
      'DELETE FROM _sessions WHERE key IN (SELECT key FROM _sessions ORDER BY time_ms, key LIMIT 1)',
    )
    this.#deleteOldestUpTo = db.prepare(
      `DELETE FROM _sessions WHERE key IN (
         SELECT key FROM _sessions WHERE time_ms <= ? ORDER BY time_ms, key LIMIT 1)`,
    )
    this.#oldestMs = db.prepare<[], number>('SELECT min(time_ms) FROM _sessions').pluck()
  }

  /** Whether `runOnce` would call `execute`. */
  wouldExecute(idempotency: Idempotency, at: Moment): boolean {
    const stored = this.#select.get(idempotency.key)
    const isKnown = stored !== undefined && stored.timeMs > at.nowMs - IDEMPOTENCY_KEY_LIFETIME_MS
    return !isKnown && !this.#isFull(idempotency, at)
  }

  /** Returns the stored result of this request, or runs `execute` and stores what it returns. `count` is the number of keys after it. */
  runOnce(
    idempotency: Idempotency,
    at: Moment,
    execute: () => Result,
  ): { readonly result: Result; readonly count: number } {
    const { key, requestHash } = idempotency
    const { nowMs, count } = at
    const expiredUpToMs = nowMs - IDEMPOTENCY_KEY_LIFETIME_MS
    const stored = this.#select.get(key)
    if (stored !== undefined && stored.timeMs > expiredUpToMs) {
      const isSameRequest = Buffer.compare(stored.requestHash, requestHash) === 0
      return { result: isSameRequest ? resultOf(stored) : KEY_REUSED, count }
    }
    if (this.#isFull(idempotency, at)) return { result: KEYS_FULL, count }
    const result = execute()
    const code = result.kind === 'rejected' ? result.code : null
    const value = result.kind === 'done' ? result.value : null
    this.#insert.run(key, requestHash, code, value, nowMs)
    let newCount = stored === undefined ? count + 1 : count
    newCount -= this.#deleteExpired.run(expiredUpToMs).changes
    const surplus = newCount - IDEMPOTENCY_KEYS_MAX
    if (surplus > 0) newCount -= this.#deleteSurplus(surplus, idempotency, at).changes
    return { result, count: newCount }
  }

  #deleteSurplus(surplus: number, idempotency: Idempotency, at: Moment): { changes: number } {
    if (!keepsYoung(idempotency, at)) return this.#deleteOldest.run()
    // After a burst, two deletions for one insertion let the table shrink again.
    const deletion = surplus > 1 ? this.#deleteExpired : this.#deleteOldestUpTo
    return deletion.run(at.nowMs - YOUNG_KEY_MS)
  }

  #isFull(idempotency: Idempotency, at: Moment): boolean {
    if (at.count < RESULTS_MAX.STORE || !keepsYoung(idempotency, at)) return false
    return (this.#oldestMs.get() ?? 0) > at.nowMs - YOUNG_KEY_MS
  }
}

function keepsYoung(idempotency: Idempotency, { entryMs, nowMs }: Moment): boolean {
  return idempotency.keepsYoung === true && isTimeRunning(entryMs, nowMs)
}

function resultOf({ code, value }: StoredResult): Result {
  return code === null ? { kind: 'done', value } : { kind: 'rejected', code }
}
