import type { Database, Statement, Transaction } from 'better-sqlite3'
import type { Work } from '../../../lib/pure/work.ts'
import {
  type CommittedEntry,
  noteFailedEntry,
  type Result,
} from '../../../sdk/engine/state-machine.ts'
import type { StateHash } from '../state-hash.ts'
import type { Engine } from './engine.ts'
import { IdempotencyStore } from './idempotency-store.ts'
import type { ProgressRow } from './progress-table.ts'

const DONE: Result = { kind: 'done', value: null }

type Counts = Pick<ProgressRow, 'nowMs' | 'idempotencyKeys'>

interface Batch {
  readonly entries: readonly CommittedEntry[]
  /** so many of the first entries are applied already */
  readonly skipped: number
  /** as of the entry before the others */
  readonly before: Counts
  /** No transaction is open for writing. */
  readonly isDeferred: boolean
  /** The batch ends before the entry with which it would have more rows, even if that is the first. */
  readonly rowsMax: number
  /** what `executeInSteps` has returned for the only entry */
  readonly executed?: Result | undefined
}

type BatchResult = Counts & { readonly results: (Result | null)[] }

/** Executes the entries of a batch, and adds them and their results to the state hash. */
export class BatchRunner {
  readonly #engine: Engine<never, unknown>
  readonly #stateHash: StateHash
  readonly #idempotency: IdempotencyStore
  readonly #beginRead: Statement<[]>
  readonly #endRead: Statement<[]>
  readonly #runInSavepoint: Transaction<(batch: Batch) => BatchResult>

  constructor(db: Database, engine: Engine<never, unknown>, stateHash: StateHash) {
    this.#engine = engine
    this.#stateHash = stateHash
    this.#idempotency = new IdempotencyStore(db)
    this.#beginRead = db.prepare('BEGIN')
    this.#endRead = db.prepare('COMMIT')
    this.#runInSavepoint = db.transaction((batch: Batch) => this.#run(batch))
  }

  /** After an error the tables are as before, unless the engine buffers writes: the caller must then roll back. */
  run(batch: Batch): BatchResult {
    if (!this.#engine.buffersWrites) return this.#runInSavepoint(batch)
    if (!batch.isDeferred || batch.entries.length === 1) return this.#run(batch)
    // Otherwise each statement would take and release SQLite's file locks.
    this.#beginRead.run()
    const result = this.#run(batch)
    this.#endRead.run()
    return result
  }

  /** Executes the command of an entry with pauses. `run` does the rest, and must follow without a pause. */
  *executeInSteps(entry: CommittedEntry, before: Counts): Work<Result | undefined> {
    const { command, idempotency, position } = entry
    const timeMs = Math.max(before.nowMs, entry.timeMs)
    const at = { nowMs: timeMs, entryMs: entry.timeMs, count: before.idempotencyKeys }
    if (command === null || (idempotency && !this.#idempotency.wouldExecute(idempotency, at)))
      return
    const work = this.#engine.executeInSteps?.(command, { index: position.index, timeMs })
    try {
      return work && (yield* work)
    } catch (error) {
      noteFailedEntry(error, position.index)
      throw error
    }
  }

  #run({ entries, skipped, before, isDeferred, rowsMax, executed }: Batch): BatchResult {
    const results = new Array<Result | null>(skipped).fill(null)
    let { nowMs, idempotencyKeys } = before
    let at = skipped
    let rows = 0
    try {
      for (; at < entries.length; at++) {
        const entry = entries[at] as CommittedEntry
        if (!isDeferred) rows += this.#estimateRows(entry)
        if (rows > rowsMax) break
        // The leaders' clocks may differ, but the log's time never falls.
        nowMs = Math.max(nowMs, entry.timeMs)
        let result: Result
        if (entry.idempotency === null) result = executed ?? this.#execute(entry, nowMs, isDeferred)
        else {
          const execute = () => executed ?? this.#execute(entry, nowMs, false)
          const stored = { nowMs, entryMs: entry.timeMs, count: idempotencyKeys }
          const once = this.#idempotency.runOnce(entry.idempotency, stored, execute)
          result = once.result
          idempotencyKeys = once.count
        }
        results.push(result)
        this.#stateHash.add(entry, result)
      }
    } catch (error) {
      noteFailedEntry(error, entries[at]?.position.index)
      throw error
    }
    return { results, nowMs, idempotencyKeys }
  }

  #estimateRows({ command }: CommittedEntry): number {
    return command === null ? 0 : (this.#engine.estimateRows?.(command) ?? 0)
  }

  #execute({ command, position }: CommittedEntry, timeMs: number, isDeferred: boolean): Result {
    if (command === null) return DONE
    return this.#engine.execute(command, { index: position.index, timeMs }, isDeferred)
  }
}
