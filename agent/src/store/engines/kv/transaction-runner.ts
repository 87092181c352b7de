import type { Database, Statement } from 'better-sqlite3'
import { unreachable } from '../../../lib/pure/assert.ts'
import type { Work } from '../../../lib/pure/work.ts'
import type { ChangeRecorder } from '../../api/kv/change.ts'
import { ANSWER_ROWS_BYTES_MAX, rowBytes, type StoredRow } from '../../api/kv/row.ts'
import {
  type FailureReason,
  isWrite,
  type KvOutcome,
  type Operation,
  type OperationFailure,
  type ResultRow,
} from '../../api/kv/transaction.ts'
import type { KvTable } from './kv-table.ts'
import type { LockSessions } from './lock-sessions.ts'

/**
 * Rows that an operation returns, or why it failed. An operation that fails has changed nothing.
 */
export type OperationResult = readonly StoredRow[] | FailureReason

const NO_ROWS: readonly StoredRow[] = []
/** The size of small rows that are measured in the time in which one row is read. */
const MEASURED_BYTES_PER_ROW = 8 * 1024

/** Executes single operations. */
export class OperationRunner {
  readonly #table: KvTable
  readonly #sessions: LockSessions
  readonly #recorder: ChangeRecorder

  constructor(table: KvTable, sessions: LockSessions, recorder: ChangeRecorder) {
    this.#table = table
    this.#sessions = sessions
    this.#recorder = recorder
  }

  /** @param index of the log entry; unused by operations that only read */
  *run(operation: Operation, index: number): Work<OperationResult> {
    const row = this.#table.get(operation.key)
    switch (operation.verb) {
      case 'set':
        return this.#set(operation, row, index)
      case 'cas':
        return this.#compareAndSet(operation, row, index)
      case 'lock':
        return this.#lock(operation, row, index)
      case 'unlock':
        return this.#unlock(operation, row, index)
      case 'delete':
        return this.#delete(operation.key, index)
      case 'delete-cas':
        return this.#compareAndDelete(operation, row, index)
      case 'delete-tree':
        return yield* this.#deleteTree(operation.key, index)
      case 'get-tree':
        return (yield* this.#table.list(operation.key)) ?? 'too-large'
      case 'get-or-empty':
        return row === null ? NO_ROWS : [row]
      case 'check-not-exists':
        return row === null ? NO_ROWS : 'key-exists'
      case 'get':
      case 'check-index':
      case 'check-session':
        return row === null ? 'no-key' : (mismatch(operation, row) ?? [row])
      default:
        return unreachable(operation.verb)
    }
  }

  /** Size of the rows that an operation reads if it is a `get-tree`; 0 if it is not. */
  treeBytes({ verb, key }: Operation): number {
    return verb === 'get-tree' ? this.#table.sizeOf(key) : 0
  }

  /**
   * Writing what is already there changes nothing: the modify index stays, and no watcher is woken.
   */
  #set(operation: Operation, row: StoredRow | null, index: number): OperationResult {
    const next = rowAfter(operation, row, index)
    return row !== null && hasSameContent(row, next) ? [row] : this.#put(next)
  }

  #lock(operation: Operation, row: StoredRow | null, index: number): OperationResult {
    if (this.#sessions.get(operation.session) === null) return 'no-session'
    const next = { ...rowAfter(operation, row, index), session: operation.session }
    if (row !== null && row.session === operation.session) {
      return hasSameContent(row, next) ? [row] : this.#put(next)
    }
    if (row !== null && row.session !== '') return 'locked'
    if (this.#sessions.isDelayed(operation.key)) return 'lock-delay'
    return this.#put({ ...next, lockIndex: next.lockIndex + 1 })
  }

  #compareAndSet(operation: Operation, row: StoredRow | null, index: number): OperationResult {
    const matches = (row?.modifyIndex ?? 0) === operation.index
    return matches ? this.#set(operation, row, index) : 'stale-index'
  }

  /** Succeeds if the key does not exist, as in Consul. */
  #compareAndDelete(operation: Operation, row: StoredRow | null, index: number): OperationResult {
    if (row === null) return NO_ROWS
    return row.modifyIndex === operation.index ? this.#delete(operation.key, index) : 'stale-index'
  }

  #unlock(operation: Operation, row: StoredRow | null, index: number): OperationResult {
    if (row === null || row.session === '' || row.session !== operation.session) return 'not-locked'
    return this.#put({ ...rowAfter(operation, row, index), session: '' })
  }

  *#deleteTree(prefix: Uint8Array, index: number): Work<OperationResult> {
    const keys = yield* this.#table.deleteTree(prefix, index)
    if (keys === null) return 'too-many'
    for (const key of keys) this.#recorder.delete(key)
    return NO_ROWS
  }

  #put(row: StoredRow): OperationResult {
    const { key, ttlMs, modifyIndex: index } = row
    this.#table.put(row)
    this.#recorder.set(key, row)
    if (ttlMs > 0) {
      this.#recorder.lifetimeStarted({ kind: 'key', id: key, index, lifetimeMs: ttlMs })
    }
    return [row]
  }

  #delete(key: Uint8Array, index: number): OperationResult {
    if (this.#table.delete(key, index)) this.#recorder.delete(key)
    return NO_ROWS
  }
}

/** The row that an operation writes. An existing lock stays. */
function rowAfter(operation: Operation, row: StoredRow | null, index: number): StoredRow {
  return {
    key: operation.key,
    value: operation.value,
    flags: operation.flags,
    createIndex: row?.createIndex ?? index,
    modifyIndex: index,
    lockIndex: row?.lockIndex ?? 0,
    session: row?.session ?? '',
    ttlMs: operation.ttlMs,
    contentType: operation.contentType,
  }
}

/** False for keys that expire: writing them again renews their lifetime. */
function hasSameContent(row: StoredRow, next: StoredRow): boolean {
  if (row.ttlMs !== 0 || next.ttlMs !== 0) return false
  if (row.flags !== next.flags || row.session !== next.session) return false
  return row.contentType === next.contentType && Buffer.compare(row.value, next.value) === 0
}

/** Returns null if the check succeeds. */
function mismatch({ verb, index, session }: Operation, row: StoredRow): FailureReason | null {
  if (verb === 'check-index' && row.modifyIndex !== index) return 'stale-index'
  if (verb === 'check-session' && row.session !== session) return 'other-session'
  return null
}

/** Executes all operations of a transaction, or none. */
export class TransactionRunner {
  readonly #operations: OperationRunner
  readonly #recorder: ChangeRecorder
  readonly #savepoint: Statement<[]>
  readonly #rollBack: Statement<[]>
  readonly #release: Statement<[]>

  constructor(db: Database, operations: OperationRunner, recorder: ChangeRecorder) {
    this.#operations = operations
    this.#recorder = recorder
    this.#savepoint = db.prepare('SAVEPOINT operations')
    this.#rollBack = db.prepare('ROLLBACK TO operations')
    this.#release = db.prepare('RELEASE operations')
  }

  /** Executes a transaction from the log. After an error, the caller must roll back SQLite's transaction. */
  *run(operations: readonly Operation[], index: number): Work<KvOutcome> {
    // A single operation needs no savepoint: it fails before it changes anything.
    if (operations.length === 1) return yield* this.#runAll(operations, index)
    this.#savepoint.run()
    const outcome = yield* this.#runAll(operations, index)
    if (outcome.kind === 'failures') {
      this.#rollBack.run()
      this.#recorder.clear()
    }
    this.#release.run()
    return outcome
  }

  /** Executes a transaction that only reads, outside the log. @throws if it contains a write */
  read(operations: readonly Operation[]): Work<KvOutcome> {
    const write = operations.find(isWrite)
    if (write !== undefined) throw new Error(`${write.verb} has to go through the Raft log`)
    return this.#runAll(operations, 0)
  }

  /** Continues after a failure, so that the client learns of all failures at once. */
  *#runAll(operations: readonly Operation[], index: number): Work<KvOutcome> {
    const results = new OutcomeBuilder()
    for (const operation of operations) {
      const bytes = this.#operations.treeBytes(operation)
      yield 1 + bytes / MEASURED_BYTES_PER_ROW
      if (results.admitTree(bytes))
        results.add(operation, yield* this.#operations.run(operation, index))
    }
    return results.outcome()
  }
}

/** Collects the results of the operations of one transaction, in their order. */
class OutcomeBuilder {
  readonly #rows: ResultRow[] = []
  readonly #failures: OperationFailure[] = []
  #operations = 0
  #bytes = 0

  /**
   * Tells whether a tree fits into the response. If not, adds the failure: its rows need not be read,
   * which would take much longer than to measure them.
   */
  admitTree(bytes: number): boolean {
    const fits = this.#bytes + bytes <= ANSWER_ROWS_BYTES_MAX
    if (bytes === 0 || fits) return true
    // A tree that is too large by itself leaves space for other operations.
    if (bytes <= ANSWER_ROWS_BYTES_MAX) this.#bytes += bytes
    this.#failures.push({ operationIndex: this.#operations++, reason: 'too-large' })
    return false
  }

  add(operation: Operation, result: OperationResult): void {
    const operationIndex = this.#operations++
    this.#bytes += returnedBytes(result, operation)
    if (typeof result === 'string') this.#failures.push({ operationIndex, reason: result })
    else if (this.#bytes > ANSWER_ROWS_BYTES_MAX) {
      this.#failures.push({ operationIndex, reason: 'too-large' })
    } else for (const row of result) this.#rows.push(toResultRow(row, operation))
  }

  outcome(): KvOutcome {
    const failures = this.#failures
    return failures.length > 0 ? { kind: 'failures', failures } : { kind: 'rows', rows: this.#rows }
  }
}

function returnedBytes(result: OperationResult, { verb }: Operation): number {
  if (typeof result === 'string' || !verb.startsWith('get')) return 0
  return result.reduce((sum, row) => sum + rowBytes(row), 0)
}

/** Only the `get` verbs return the value: after a write the client knows it. */
function toResultRow(row: StoredRow, { verb }: Operation): ResultRow {
  return verb.startsWith('get') ? row : { ...row, value: null }
}
