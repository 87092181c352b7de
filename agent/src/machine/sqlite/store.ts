import type { Database, Statement, Transaction } from 'better-sqlite3'
import { assert } from '../../lib/assert.ts'
import { asLogIndex, asTerm, type LogPosition } from '../../raft/types.ts'
import { StateHash, type StateHashMark } from '../state-hash.ts'
import {
  type Applied,
  type CommittedEntry,
  countApplied,
  noteFailedEntry,
  type Result,
} from '../state-machine.ts'
import { CommitPolicy } from './commit-policy.ts'
import { hashRows } from './content-hash.ts'
import type { Engine, EngineDefinition } from './engine.ts'
import { IdempotencyStore } from './idempotency-store.ts'
import { schemaQuery } from './schema.ts'
import { WalSyncer } from './wal-syncer.ts'

/** COMMIT may have to flush this many buffered rows. */
const ROWS_LEFT_FOR_COMMIT = 256

const DONE: Result = { kind: 'done', value: null }

/** The applied position and what belongs to it. Committed with the data, in the table `_raft`. */
interface Progress {
  readonly position: LogPosition
  readonly configuration: Uint8Array
  readonly stateHash: StateHashMark
  /** the log's time, Unix ms; never falls */
  readonly nowMs: number
  /** number of idempotency keys that are stored */
  readonly idempotencyKeys: number
}

interface ProgressRow extends Pick<Progress, 'configuration' | 'nowMs' | 'idempotencyKeys'> {
  readonly index: number
  readonly term: number
  readonly chain: Uint8Array
}

interface CheckpointRow {
  readonly busy: number
  readonly log: number
  readonly checkpointed: number
}

type BatchResult = Pick<Progress, 'nowMs' | 'idempotencyKeys'> & {
  readonly results: (Result | null)[]
}
type RunBatch = (entries: readonly CommittedEntry[], skipped: number) => BatchResult

/**
 * Everything that runs on the writer's connection. All of it is synchronous.
 *
 * Many batches share one transaction. Queries run on the same connection, so they see a batch
 * before COMMIT.
 */
export class SqliteStore<Query, Answer> {
  readonly #db: Database
  readonly #definition: EngineDefinition<Query, Answer>
  readonly #engine: Engine<Query, Answer>
  readonly #selectProgress: Statement<[], ProgressRow>
  readonly #updateProgress: Statement<[number, number, Uint8Array, Uint8Array, number, number]>
  readonly #idempotency: IdempotencyStore
  readonly #begin: Statement<[]>
  readonly #commit: Statement<[]>
  readonly #rollback: Statement<[]>
  /** Runs one batch in a savepoint of the open transaction. */
  readonly #runInSavepoint: Transaction<RunBatch>
  readonly #stateHash: StateHash
  readonly #policy: CommitPolicy
  /** null for a database in memory */
  readonly #walSyncer: WalSyncer | null
  /** what queries see */
  #applied: Progress
  /** An edge asks for the state hash several times with each batch. */
  #hashed: { readonly of: Progress; readonly hash: Uint8Array } | null = null
  /** what the row of `_raft` holds; changes only after a COMMIT */
  #committed: Progress
  #failure: { readonly cause: unknown } | null = null

  /** @param db from `openDatabase`; closed by `close` */
  constructor(db: Database, file: string | null, definition: EngineDefinition<Query, Answer>) {
    this.#db = db
    this.#definition = definition
    this.#engine = definition.open({
      db,
      file,
      commit: () => this.commit(),
      writeOrFail: write => this.#runOrFail(write),
    })
    this.#selectProgress = db.prepare(
      `SELECT applied_index AS "index", applied_term AS term, configuration, chain,
         time_ms AS nowMs, sessions AS idempotencyKeys FROM _raft`,
    )
    this.#updateProgress = db.prepare(
      `UPDATE _raft SET applied_index = ?, applied_term = ?, configuration = ?, chain = ?,
         time_ms = ?, sessions = ?`,
    )
    this.#idempotency = new IdempotencyStore(db)
    this.#begin = db.prepare('BEGIN IMMEDIATE')
    this.#commit = db.prepare('COMMIT')
    this.#rollback = db.prepare('ROLLBACK')
    this.#runInSavepoint = db.transaction<RunBatch>((entries, skipped) =>
      this.#runBatch(entries, skipped),
    )
    this.#policy = new CommitPolicy(db)
    this.#walSyncer = file === null ? null : new WalSyncer(file)
    const stored = this.#selectProgress.get()
    assert(stored !== undefined, 'table _raft has one row')
    const { index, term, configuration, chain, nowMs, idempotencyKeys } = stored
    const position = { index: asLogIndex(index), term: asTerm(term) }
    this.#stateHash = new StateHash(chain)
    const stateHash = this.#stateHash.mark()
    this.#applied = { position, configuration, stateHash, nowMs, idempotencyKeys }
    this.#committed = this.#applied
    this.#engine.onOpen(position)
    this.#policy.onCommit(this.#engine.nonRowBytes)
  }

  /** Position of the last entry that queries see. */
  get position(): LogPosition {
    return this.#applied.position
  }

  applied(): Applied {
    const { position, configuration } = this.#applied
    if (this.#hashed?.of !== this.#applied)
      this.#hashed = { of: this.#applied, hash: this.#stateHash.hash() }
    return { ...position, configuration, chainHash: this.#hashed.hash }
  }

  /** Whether the open transaction has reached its limits. */
  get commitDue(): boolean {
    const entries = this.#applied.position.index - this.#committed.position.index
    return this.#policy.isDue(entries, this.#engine.uncommitted)
  }

  get walIsLong(): boolean {
    return this.#policy.walIsLong
  }

  /** To be called after each checkpoint, complete or not. */
  onCheckpoint(): void {
    this.#policy.onCheckpoint()
  }

  /**
   * The error that rolled back more than one batch, or null. Clients already have the responses to
   * the earlier batches, so the older state that is left must not be read. Or a failed fsync of the WAL.
   */
  get failure(): { readonly cause: unknown } | null {
    return this.#failure ?? this.#walSyncer?.failure ?? null
  }

  /** See `StateMachine.apply`. An error rolls back the whole batch. */
  apply(entries: readonly CommittedEntry[], configuration: Uint8Array): (Result | null)[] {
    const skipped = countApplied(this.position, entries)
    const last = entries.at(-1)
    if (last === undefined || skipped === entries.length) return entries.map(() => null)
    this.#beginTransaction()
    try {
      const { results, nowMs, idempotencyKeys } = this.#engine.buffersWrites
        ? this.#runOrFail(() => this.#runBatch(entries, skipped))
        : this.#runInSavepoint(entries, skipped)
      const stateHash = this.#stateHash.mark()
      const { position } = last
      this.#applied = { position, configuration, stateHash, nowMs, idempotencyKeys }
      this.#engine.onApplied(position, nowMs)
      return results
    } catch (error) {
      // After some disk errors SQLite has rolled back the whole transaction itself.
      if (this.#db.inTransaction) this.#resetTo(this.#applied)
      else this.#resetToCommitted()
      throw error
    }
  }

  /**
   * Flushes some buffered rows, so that COMMIT blocks the event loop for a shorter time.
   * @returns whether few enough are left to commit
   */
  flushSome(rows: number): boolean {
    if (this.#engine.bufferedRows > ROWS_LEFT_FOR_COMMIT) {
      this.#runOrFail(() => this.#engine.flush(rows))
    }
    return this.#engine.bufferedRows <= ROWS_LEFT_FOR_COMMIT
  }

  /** Commits everything applied so far together with its position. */
  commit(): void {
    if (!this.#db.inTransaction) return
    this.#runOrFail(() => {
      const { position, configuration, nowMs, idempotencyKeys } = this.#applied
      const { index, term } = position
      this.#engine.flush(Number.POSITIVE_INFINITY)
      this.#engine.beforeCommit(position)
      const { changes } = this.#updateProgress.run(
        index,
        term,
        configuration,
        this.#stateHash.bytes(),
        nowMs,
        idempotencyKeys,
      )
      assert(changes === 1, 'table _raft has one row')
      this.#commit.run()
      this.#committed = this.#applied
      this.#policy.onCommit(this.#engine.nonRowBytes)
    })
    this.#walSyncer?.onCommit(this.#policy.walBytes)
  }

  /** See `WalSyncer.settled`. */
  async walSynced(): Promise<void> {
    await this.#walSyncer?.settled()
  }

  /**
   * Moves the whole WAL into the database and fsyncs both. Needed at start: after a crash of the
   * process the WAL may exist in the page cache only.
   * @returns false if a reader of another process prevented it
   */
  checkpointNow(): boolean {
    const [row] = this.#db.pragma('wal_checkpoint(FULL)') as [CheckpointRow]
    return row.busy === 0 && row.log === row.checkpointed
  }

  /** See `StateMachine.hashContent`. Flushes first, because buffered rows are not in the tables. */
  hashContent(seed: number): Uint8Array {
    this.#runOrFail(() => this.#engine.flush(Number.POSITIVE_INFINITY))
    const { schemaOwner, checksummedTable } = this.#definition
    if (schemaOwner === 'program') {
      return hashRows(this.#db, checksummedTable === null ? [] : [checksummedTable], seed)
    }
    const tables = this.#db
      .prepare<[], string>(
        `SELECT name FROM sqlite_schema
         WHERE type = 'table' AND name NOT GLOB '_raft*' AND name NOT GLOB '_sessions*' ORDER BY name`,
      )
      .pluck()
      .all()
    return hashRows(this.#db, tables, seed)
  }

  /**
   * Schema of the tables that all databases of this state machine have in common, and the query
   * that returned it.
   */
  schema(): { readonly schemaQuery: string; readonly schema: string } {
    const query = schemaQuery(this.#definition)
    return { schemaQuery: query, schema: String(this.#db.prepare(query).pluck().get()) }
  }

  /** The content that a database file would have. For databases in memory. */
  serialize(): Buffer {
    return this.#db.serialize()
  }

  query(query: Query): Answer {
    return this.#engine.query(query, this.position)
  }

  /** See `Engine.queryShort`. */
  queryShort(query: Query, rowsMax: number): Answer | null {
    const engine = this.#engine
    if (engine.queryShort === undefined) return engine.query(query, this.position)
    return engine.queryShort(query, this.position, rowsMax)
  }

  /** See `Engine.closeReaders`. */
  closeReaders(): Promise<void> {
    return this.#engine.closeReaders()
  }

  close(): void {
    this.#engine.close()
    this.#db.close()
  }

  /**
   * Runs `act`. An error rolls back everything since the last COMMIT and makes the store unusable.
   */
  #runOrFail<T>(act: () => T): T {
    try {
      return act()
    } catch (error) {
      this.#failure = { cause: error }
      if (this.#db.inTransaction) this.#rollback.run()
      this.#resetToCommitted()
      throw error
    }
  }

  #resetToCommitted(): void {
    this.#engine.onRollback()
    this.#resetTo(this.#committed)
  }

  #resetTo(progress: Progress): void {
    this.#applied = progress
    this.#stateHash.rollBackTo(progress.stateHash)
  }

  #beginTransaction(): void {
    if (this.#db.inTransaction) return
    this.#begin.run()
    const stored = this.#selectProgress.get()
    const { index, term } = this.#committed.position
    const isOurs = stored?.index === index && stored.term === term
    assert(isOurs, 'the stored position is the one that this process committed')
  }

  #runBatch(entries: readonly CommittedEntry[], skipped: number): BatchResult {
    const results = new Array<Result | null>(skipped).fill(null)
    let { nowMs, idempotencyKeys } = this.#applied
    let at = skipped
    try {
      for (; at < entries.length; at++) {
        const entry = entries[at] as CommittedEntry
        // The leaders' clocks may differ, but the log's time never falls.
        nowMs = Math.max(nowMs, entry.timeMs)
        let result: Result
        if (entry.idempotency === null) result = this.#execute(entry, nowMs)
        else {
          const execute = () => this.#execute(entry, nowMs)
          const stored = { nowMs, count: idempotencyKeys }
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

  #execute({ command, position }: CommittedEntry, timeMs: number): Result {
    if (command === null) return DONE
    return this.#engine.execute(command, { index: position.index, timeMs })
  }
}
