/**
 * The built-in state machine `sqlite-kv`: keys and values, locks, sessions and transactions, stored
 * in SQLite. `SqliteStateMachine` calls `KvEngine` and does the rest: transactions, applied
 * position, state hash, snapshots.
 *
 *     log entry ─▶ KvEngine.execute
 *                    │ set of one key (fast path)           any other command
 *                    ├──▶ ChangeFeed, copies the command    ├──▶ flushBeforeCommand
 *                    └──▶ WriteBuffer, refers to the copy   ├──▶ Executor ──▶ KvTable, LockSessions
 *                           │ flush                         └──▶ ChangeFeed
 *                           ▼
 *                         table kv
 *                           │ COMMIT seconds later, with change feed and applied position
 *                           ▼
 *                         SQLite's WAL
 *
 * Files in the order in which a write passes them: command.ts (decodes it); for the fast path
 * write-buffer.ts, otherwise executor.ts, transaction-runner.ts, kv-table.ts and lock-sessions.ts;
 * then change-feed.ts, which notifies watchers through listeners.ts; at COMMIT change-table.ts. A
 * read passes write-buffer.ts, row-cache.ts and kv-table.ts. Keys with versions never take the fast
 * path: see versions/writer.ts. If a transaction has nothing but fast-path sets and renewals, commit-worker.ts
 * writes it in another thread.
 *
 * A write that the client has a response for may be in memory only, for seconds. It is not
 * lost if the process is killed: a majority has it in the Raft log, and the node applies all
 * entries after the stored position again.
 *
 * What must never happen: the applied position is committed without all buffered rows. Suppose
 * node0 commits "applied 100" while `k=1` of entry 100 is still in its write buffer, and is killed.
 * It skips entry 100 after the restart and serves the old `k`, while node1 and node2 serve `k=1`.
 * Therefore the buffer is flushed before every COMMIT, and an error while flushing rolls back
 * everything since the last COMMIT.
 */

import { openSqlite } from '../../../lib/os/sqlite-driver.ts'
import { decodeOrNull } from '../../../lib/pure/bytes.ts'
import { abandon, finish, runWork, type Work } from '../../../lib/pure/work.ts'
import type { LogPosition } from '../../../raft/types.ts'
import type { Result } from '../../../sdk/engine/state-machine.ts'
import { ChangeRecorder } from '../../api/kv/change.ts'
import {
  decodeWithAuthor,
  fastSetKeyLength,
  isRenewal,
  type KvCommand,
  keyOffset,
} from '../../api/kv/command.ts'
import type { AnswerTo, KvAnswer, KvQuery } from '../../api/kv/query.ts'
import type { BufferedRows } from '../sqlite/buffered-rows.ts'
import type { ReplaceStep } from '../sqlite/database.ts'
import type {
  Connection,
  Deferral,
  Engine,
  EntryContext,
  UncommittedChanges,
} from '../sqlite/engine.ts'
import { SqliteStateMachine } from '../sqlite/sqlite-state-machine.ts'
import { ChangeFeed } from './change-feed.ts'
import { ChangeTable } from './change-table.ts'
import type { DeferredChanges } from './commit-worker.ts'
import { answerInSteps, answerQuery, Executor, isLongQuery, type LongQuery } from './executor.ts'
import { flushBeforeCommand, prefixesReadBy } from './flush-before.ts'
import type { Renewal } from './lock-sessions.ts'
import { CHANGES_TABLE, forbidNondeterministicFunctions, KV_SCHEMA } from './schema.ts'
import type { Provenance } from './versions/codec.ts'
import type { WriteBuffer } from './write-buffer.ts'

const DONE: Result = { kind: 'done', value: null }
const UNDECODABLE: Result = { kind: 'rejected', code: 'UNDECODABLE' }

/** Limit for the changes of a deferred transaction: a buffered row keeps its segment of the change feed in memory. */
const DEFERRED_CHANGES_BYTES_MAX = 64 * 1024 * 1024

/** A change of a key with versions costs about as much as this many of another key. */
const ROWS_PER_VERSION = 3

const CAUSES: Partial<Record<KvCommand['kind'], Provenance['cause']>> = {
  expire: 'expiry',
  'destroy-session': 'session-end',
  'roll-back': 'rollback',
}

export interface KvStateMachineOptions {
  /** Path of the database in an existing directory; null keeps everything in memory. */
  readonly file: string | null
  /** for tests: called after each step of a restore at which a crash matters */
  readonly onRestore?: (step: ReplaceStep) => void
}

export class KvStateMachine extends SqliteStateMachine<KvQuery, KvAnswer> {
  /** Recent changes, for watchers. */
  readonly changes: ChangeFeed

  constructor({ file, onRestore }: KvStateMachineOptions) {
    const changes = new ChangeFeed()
    super(
      file,
      {
        tables: KV_SCHEMA,
        addedTables: [CHANGES_TABLE],
        schemaOwner: 'program',
        checksummedTable: 'kv',
        applicationId: 0x524e6b76, // "RNkv"
        commitWorker: 'engines/kv/commit-worker',
        open: connection => new KvEngine(connection, changes),
        answerInSteps: (db, query, applied) =>
          answerInSteps(new Executor(db, new ChangeRecorder()), applied, query as LongQuery),
      },
      onRestore,
    )
    this.changes = changes
  }

  override query<Query extends KvQuery>(query: Query): AnswerTo<Query> {
    return super.query(query) as AnswerTo<Query>
  }

  override queryInTurns<Query extends KvQuery>(
    query: Query,
  ): AnswerTo<Query> | Promise<AnswerTo<Query>> {
    return super.queryInTurns(query) as AnswerTo<Query> | Promise<AnswerTo<Query>>
  }
}

/** Executes commands and queries, and publishes the changes. */
class KvEngine implements Engine<KvQuery, KvAnswer>, Deferral<KvQuery> {
  readonly buffersWrites = true
  readonly deferral: Deferral<KvQuery> = this
  readonly #file: string | null
  readonly #changeFeed: ChangeFeed
  readonly #changeTable: ChangeTable
  readonly #recorder = new ChangeRecorder()
  readonly #executor: Executor
  readonly #writeBuffer: WriteBuffer
  readonly #writeOrFail: Connection['writeOrFail']
  /** rows changed since the last COMMIT by commands outside the fast path, estimated */
  #changedRows = 0
  /** `flushedRows` of the write buffer at the last COMMIT */
  #flushedBefore = 0
  #handedOverRenewals: readonly Renewal[] = []
  /** While a command pauses: answers queries from the last COMMIT, on a connection of its own. */
  #committed: Executor | null = null

  constructor({ db, file, writeOrFail }: Connection, changeFeed: ChangeFeed) {
    forbidNondeterministicFunctions(db)
    this.#file = file
    this.#changeFeed = changeFeed
    this.#changeTable = new ChangeTable(db, changeFeed)
    this.#executor = new Executor(db, this.#recorder, changeFeed.versionedPrefixes)
    this.#writeBuffer = this.#executor.table.writeBuffer
    this.#writeOrFail = writeOrFail
  }

  onOpen({ index }: LogPosition): void {
    this.#executor.versionWriter.load()
    this.#changeTable.load(index)
  }

  execute(command: Uint8Array, context: EntryContext, isDeferred: boolean): Result {
    const { index } = context
    const keyLength = fastSetKeyLength(command)
    if (keyLength !== -1 && !this.#isVersioned(command, keyLength)) {
      if (!isDeferred) this.#writeBuffer.enforceLimits()
      return this.#fastSet(command, keyLength, index)
    }
    return finish(this.#execute(command, context))
  }

  estimateRows(command: Uint8Array): number {
    const keyLength = fastSetKeyLength(command)
    if (keyLength !== -1 && !this.#isVersioned(command, keyLength)) return 0
    const authored = decodeOrNull(decodeWithAuthor, command)
    const rows = authored === null ? 0 : this.#executor.estimateRows(authored.command)
    return this.#changeFeed.versionedPrefixes.isEmpty ? rows : rows * ROWS_PER_VERSION
  }

  *executeInSteps(command: Uint8Array, context: EntryContext): Work<Result> {
    const db = openSqlite(this.#file ?? '', { readonly: true, fileMustExist: true })
    try {
      this.#committed = new Executor(db, new ChangeRecorder())
      return yield* this.#execute(command, context)
    } finally {
      this.#committed = null
      db.close()
    }
  }

  *#execute(command: Uint8Array, context: EntryContext): Work<Result> {
    const { index } = context
    const authored = decodeOrNull(decodeWithAuthor, command)
    if (authored === null) return UNDECODABLE
    const { command: decoded, author } = authored
    if (this.#writeBuffer.unflushedRows > 0) flushBeforeCommand(decoded, this.#writeBuffer)
    this.#changedRows += this.#executor.estimateRows(decoded)
    const result = yield* this.#executor.execute(decoded, context)
    const { versionWriter } = this.#executor
    if (versionWriter.hasNotes) {
      const cause = CAUSES[decoded.kind] ?? 'write'
      this.#changedRows += yield* versionWriter.record(index, {
        timeMs: context.timeMs,
        cause,
        author,
      })
    }
    const changes = this.#recorder.take(index)
    if (changes !== null) this.#changeFeed.add(changes)
    return result
  }

  onApplied({ index }: LogPosition, logTimeMs: number): void {
    const { others, machineData } = this.#recorder.takeReservedChanges()
    this.#changeFeed.noteBatch({
      reservedKeysChanged: others,
      machineDataChanged: machineData,
      logTimeMs,
    })
    this.#changeFeed.publish(index)
  }

  get bufferedRows(): number {
    return this.#writeBuffer.unflushedRows
  }

  get uncommitted(): UncommittedChanges {
    const { flushedRows, unflushedRows } = this.#writeBuffer
    const rows = this.#changedRows + flushedRows - this.#flushedBefore + unflushedRows
    return { rows, bytes: this.#changeTable.unsavedBytes }
  }

  get nonRowBytes(): number {
    return this.#changeFeed.encodedBytes
  }

  readBuffered(): BufferedRows {
    return this.#writeBuffer.read()
  }

  flush(rows: number): void {
    this.#writeBuffer.flush(rows)
  }

  onRollback(): void {
    const { table, sessions } = this.#executor
    table.discardUncommitted()
    sessions.forgetRenewals(sessions.renewals)
  }

  beforeCommit({ index }: LogPosition): void {
    const { sessions } = this.#executor
    const { renewals } = sessions
    sessions.writeRenewals(renewals)
    sessions.forgetRenewals(renewals)
    this.#changeTable.save(index)
    this.#changedRows = 0
    this.#flushedBefore = this.#writeBuffer.flushedRows
  }

  buffers(command: Uint8Array): boolean {
    const keyLength = fastSetKeyLength(command)
    return keyLength === -1 ? isRenewal(command) : !this.#isVersioned(command, keyLength)
  }

  needsFlush(query: KvQuery): boolean {
    return prefixesReadBy(query).some(prefix => this.#writeBuffer.hasPrefix(prefix))
  }

  get isFull(): boolean {
    return this.#writeBuffer.isFull || this.#changeTable.unsavedBytes >= DEFERRED_CHANGES_BYTES_MAX
  }

  handOver({ index }: LogPosition): { changes: DeferredChanges; moved: ArrayBuffer[] } {
    const rows = this.#writeBuffer.handOver()
    const { renewals } = this.#executor.sessions
    this.#handedOverRenewals = renewals
    this.#changedRows = 0
    const changes = { rows, renewals, changes: this.#changeTable.take(index) }
    return { changes, moved: [rows.commands, rows.numbers] }
  }

  onCommitted(): void {
    this.#writeBuffer.onCommitted()
    this.#executor.sessions.forgetRenewals(this.#handedOverRenewals)
  }

  query(query: KvQuery, applied: LogPosition): KvAnswer {
    this.#flushBefore(query, Number.POSITIVE_INFINITY)
    return answerQuery(this.#committed ?? this.#executor, applied, query)
  }

  queryShort(query: KvQuery, applied: LogPosition, rowsMax: number): KvAnswer | null {
    if (!isLongQuery(query)) return this.query(query, applied)
    if (!this.#flushBefore(query, rowsMax)) return null
    const work = answerInSteps(this.#committed ?? this.#executor, applied, query)
    const step = runWork(work, rowsMax)
    abandon(work)
    return step.done === true ? step.value : null
  }

  async closeReaders(): Promise<void> {}

  close(): void {}

  /** @returns false if a prefix of the query has more than `rowsMax` buffered rows; the rest is not flushed */
  #flushBefore(query: KvQuery, rowsMax: number): boolean {
    let isFlushed = true
    if (!this.needsFlush(query)) return isFlushed
    this.#writeOrFail(() => {
      isFlushed = prefixesReadBy(query).every(one => this.#writeBuffer.flushPrefix(one, rowsMax))
    })
    return isFlushed
  }

  #isVersioned(fastSet: Uint8Array, keyLength: number): boolean {
    const prefixes = this.#changeFeed.versionedPrefixes
    if (prefixes.isEmpty) return false
    return prefixes.find(fastSet.subarray(keyOffset(0), keyOffset(0) + keyLength)) !== null
  }

  /** Executes a fast-path set without SQL, unless the key is new in the buffer. */
  #fastSet(command: Uint8Array, keyLength: number, index: number): Result {
    const key = Buffer.from(command.buffer, command.byteOffset + keyOffset(0), keyLength)
    const keyText = key.toString('latin1')
    const row = this.#writeBuffer.rowOf(keyText, key, index)
    const segment = this.#changeFeed.addFastSet(index, command, row, keyText)
    this.#writeBuffer.put(row, index, segment, command.length)
    return DONE
  }
}
