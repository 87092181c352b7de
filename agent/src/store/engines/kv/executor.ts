import type { Database } from 'better-sqlite3'
import { latin1 } from '../../../lib/os/buffers.ts'
import { unreachable } from '../../../lib/pure/assert.ts'
import { finish, rowCost, type Work } from '../../../lib/pure/work.ts'
import type { LogPosition } from '../../../raft/types.ts'
import type { Result } from '../../../sdk/engine/state-machine.ts'
import type { ChangeRecorder } from '../../api/kv/change.ts'
import type { Expiry, KvCommand, Moment, NewSession } from '../../api/kv/command.ts'
import type { KeyScope, KvAnswer, KvQuery } from '../../api/kv/query.ts'
import { encodeOutcome, type FailureReason, operation } from '../../api/kv/transaction.ts'
import type { EntryContext } from '../sqlite/engine.ts'
import { hasPrefix } from './flush-before.ts'
import { KvTable } from './kv-table.ts'
import { LockSessions } from './lock-sessions.ts'
import { OperationRunner, TransactionRunner } from './transaction-runner.ts'
import { VersionedPrefixes } from './versions/prefixes.ts'
import { VersionReader } from './versions/reader.ts'
import { summarize } from './versions/rollback.ts'
import { TRIMMED_ROWS_MAX, VersionWriter } from './versions/writer.ts'

const DONE: Result = { kind: 'done', value: null }

/** Executes decoded commands on the tables, within the open transaction. */
export class Executor {
  readonly table: KvTable
  readonly sessions: LockSessions
  readonly transactions: TransactionRunner
  readonly versions: VersionReader
  readonly versionWriter: VersionWriter
  readonly #versionedPrefixes: VersionedPrefixes
  readonly #operations: OperationRunner
  readonly #recorder: ChangeRecorder

  constructor(
    db: Database,
    recorder: ChangeRecorder,
    versioned: VersionedPrefixes = new VersionedPrefixes(),
  ) {
    this.#recorder = recorder
    this.table = new KvTable(db)
    this.sessions = new LockSessions(db)
    this.#operations = new OperationRunner(this.table, this.sessions, recorder)
    this.transactions = new TransactionRunner(db, this.#operations, recorder)
    this.#versionedPrefixes = versioned
    this.versions = new VersionReader(db, this.table)
    this.versionWriter = new VersionWriter(this.table, this.versions, versioned)
  }

  /** About how many rows the command would read or change now, in the sense of `rowCost`. */
  estimateRows(command: KvCommand): number {
    const { table } = this
    switch (command.kind) {
      case 'set':
        return sumOf(command.pairs, ({ value }) => rowCost(value.length))
      case 'transaction':
        return sumOf(command.operations, one =>
          hasPrefix(one) ? 1 + table.estimateRows(one.key) : rowCost(one.value.length),
        )
      case 'destroy-session':
        return 1 + table.countHeldBy(command.id)
      case 'expire':
        return sumOf(command.expiries, ({ kind, id }) =>
          kind === 'session' ? 1 + table.countHeldBy(latin1(id)) : 1,
        )
      case 'keep-versions':
      case 'trim-versions':
      case 'roll-back':
        return TRIMMED_ROWS_MAX
      default:
        return 1
    }
  }

  *execute(command: KvCommand, context: EntryContext): Work<Result> {
    const { index } = context
    switch (command.kind) {
      case 'set':
        for (const { key, value } of command.pairs) {
          this.#recorder.set(key, this.table.setValue(key, value, index))
          yield 1
        }
        return DONE
      case 'delete':
        if (this.table.delete(command.key, index)) this.#recorder.delete(command.key)
        return DONE
      case 'transaction':
        return done(yield* encodeOutcome(yield* this.transactions.run(command.operations, index)))
      case 'create-session':
        return this.#createSession(command.session, index)
      case 'renew-session':
        return this.#renewSession(command.id, index)
      case 'destroy-session':
        yield* this.#endSession(command.id, index)
        return DONE
      case 'expire':
        for (const expiry of command.expiries) {
          yield* this.#expire(expiry, index)
          yield 1
        }
        return DONE
      case 'keep-versions':
        return doneAsJson(yield* this.versionWriter.keep(command, context))
      case 'trim-versions':
        yield* this.versionWriter.trim(command.prefix, context)
        return DONE
      case 'roll-back':
        return yield* this.#rollBack(command.prefix, command.to, index)
      default:
        return unreachable(command)
    }
  }

  /** The result is a `RollbackSummary` or `NoPast`, as JSON. */
  *#rollBack(keys: Uint8Array, to: Moment, index: number): Work<Result> {
    const prefix = this.#versionedPrefixes.find(keys)
    if (prefix === null) return doneAsJson('not-versioned')
    const plan = yield* this.versions.plan(keys, to, index - 1)
    if (typeof plan === 'string') return doneAsJson(plan)
    for (const step of plan.steps) {
      if (step.action === 'skip') continue
      const then = this.versions.replacedBy(prefix, step)
      yield* this.#operations.run(operation(then ? 'set' : 'delete', step.key, { ...then }), index)
      yield 1
    }
    return doneAsJson({ ...summarize(plan), index })
  }

  /** An existing id means that the same request was proposed twice: its session exists already. */
  #createSession(session: NewSession, index: number): Result {
    if (!this.sessions.create(session, index)) return DONE
    this.#recorder.sessionChanged()
    this.#startLifetime(session, index)
    return DONE
  }

  #renewSession(id: string, index: number): Result {
    const session = this.sessions.get(id)
    if (session === null) return failed('no-session')
    this.sessions.renew(id, index)
    this.#startLifetime(session, index)
    return DONE
  }

  #startLifetime({ id, ttlMs: lifetimeMs }: NewSession, index: number): void {
    if (lifetimeMs === 0) return
    this.#recorder.lifetimeStarted({ kind: 'session', id: Buffer.from(id), index, lifetimeMs })
  }

  /**
   * Unlocks or deletes the keys that the session has locked, as its behavior says, and begins their
   * lock delays.
   */
  *#endSession(id: string, index: number): Work<void> {
    const session = this.sessions.get(id)
    if (session === null) return
    const { behavior, lockDelayMs } = session
    for (const row of this.table.heldBy(id)) {
      yield 1
      if (behavior === 'delete') {
        this.table.delete(row.key, index)
        this.#recorder.delete(row.key)
      } else {
        const unlocked = { ...row, session: '', modifyIndex: index }
        this.table.put(unlocked)
        this.#recorder.set(row.key, unlocked)
      }
      if (lockDelayMs === 0) continue
      this.sessions.beginDelay(row.key, lockDelayMs, index)
      const delay = { kind: 'lock-delay', id: row.key, index, lifetimeMs: lockDelayMs } as const
      this.#recorder.lifetimeStarted(delay)
    }
    this.sessions.delete(id, index)
    this.#recorder.sessionChanged()
  }

  /** Has no effect if the item was renewed or created again after the leader saw it expire. */
  *#expire(expiry: Expiry, index: number): Work<void> {
    switch (expiry.kind) {
      case 'session': {
        const id = latin1(expiry.id)
        if (this.sessions.get(id)?.renewIndex === expiry.index) yield* this.#endSession(id, index)
        return
      }
      case 'key': {
        const row = this.table.get(expiry.id)
        if (row === null || row.ttlMs === 0 || row.modifyIndex !== expiry.index) return
        this.table.delete(expiry.id, index)
        this.#recorder.delete(expiry.id)
        return
      }
      case 'lock-delay':
        this.sessions.endDelay(expiry.id, expiry.index)
        return
      default:
        unreachable(expiry.kind)
    }
  }
}

function sumOf<Item>(items: readonly Item[], rowsOf: (item: Item) => number): number {
  return items.reduce((sum, item) => sum + rowsOf(item), 0)
}

function done(value: Uint8Array): Result {
  return { kind: 'done', value }
}

function doneAsJson(value: object | string): Result {
  return done(Buffer.from(JSON.stringify(value)))
}

function failed(reason: FailureReason): Result {
  return done(
    finish(encodeOutcome({ kind: 'failures', failures: [{ operationIndex: 0, reason }] })),
  )
}

/**
 * Answers a query from the tables of `executor`.
 * @param applied the position up to which entries are applied
 */
export function answerQuery(executor: Executor, applied: LogPosition, query: KvQuery): KvAnswer {
  const { table, versions } = executor
  switch (query.kind) {
    case 'get':
      return { kind: 'get', applied, row: table.getCached(query.key) }
    case 'rows':
      if (query.scope.kind === 'key') return answerKey(table, applied, query.scope)
      return finish(answerInSteps(executor, applied, query))
    case 'page':
      return { kind: 'page', applied, rows: table.page(query.after, query.bytesMax) }
    case 'versioned-prefixes': {
      const states = versions.states()
      const prefixes = states.map(state => ({ ...state, trimDueMs: versions.trimDueMs(state) }))
      return { kind: 'versioned-prefixes', applied, prefixes }
    }
    case 'versions': {
      const found = versions.versions(query.key, query.before, query.limit)
      return { kind: 'versions', applied, found }
    }
    default:
      return finish(answerInSteps(executor, applied, query))
  }
}

function answerKey(table: KvTable, applied: LogPosition, scope: KeyScope): KvAnswer {
  const row = table.getCached(scope.bytes)
  if (row !== null) return { kind: 'rows', applied, index: row.modifyIndex, rows: [row] }
  return { kind: 'rows', applied, index: table.tombstones.lastDeletionIn(scope), rows: [] }
}

/** Queries whose answers can have many rows. Of the kind `rows` only those of a prefix. */
export type LongQuery = Exclude<
  KvQuery,
  { kind: 'get' | 'page' | 'versioned-prefixes' | 'versions' }
>

export function isLongQuery(query: KvQuery): query is LongQuery {
  switch (query.kind) {
    case 'rows':
      return query.scope.kind === 'prefix'
    case 'get':
    case 'page':
    case 'versioned-prefixes':
    case 'versions':
      return false
    default:
      return true
  }
}

/** Like `answerQuery`, with pauses. The tables must not change meanwhile. */
export function* answerInSteps(
  { table, sessions, transactions, versions }: Executor,
  applied: LogPosition,
  query: LongQuery,
): Work<KvAnswer> {
  switch (query.kind) {
    case 'rows': {
      const { scope } = query
      const rows = yield* table.list(scope.bytes)
      if (rows === null) return { kind: 'rows', applied, index: applied.index, rows }
      let index = table.tombstones.lastDeletionIn(scope)
      for (const { modifyIndex } of rows) index = Math.max(index, modifyIndex)
      return { kind: 'rows', applied, index, rows }
    }
    case 'keys': {
      if (query.page !== undefined) {
        const keys = yield* table.keyListing.page(query.prefix, query.separator, query.page)
        return { kind: 'keys', applied, index: applied.index, keys }
      }
      const listed = yield* table.keyListing.list(query.prefix, query.separator)
      if (listed === null) return { kind: 'keys', applied, index: applied.index, keys: null }
      const deleted = table.tombstones.lastDeletionIn({ kind: 'prefix', bytes: query.prefix })
      const index = Math.max(listed.lastChange, deleted)
      return { kind: 'keys', applied, index, keys: listed.keys }
    }
    case 'transaction': {
      const outcome = yield* transactions.read(query.operations)
      return { kind: 'transaction', applied, outcome }
    }
    case 'sessions': {
      const found =
        query.id === null ? yield* sessions.all() : [sessions.get(query.id) ?? []].flat()
      return { kind: 'sessions', applied, index: sessions.lastChange, sessions: found }
    }
    case 'lifetimes':
      return { kind: 'lifetimes', applied, lifetimes: yield* sessions.lifetimes() }
    case 'key-changes': {
      const found = yield* versions.changes(query.prefix, query.before, query.limit)
      return { kind: 'key-changes', applied, found }
    }
    case 'past': {
      const found = yield* versions.past(query.scope, query.at, applied.index, query.hasValues)
      return { kind: 'past', applied, found }
    }
    case 'rollback-plan': {
      const found = yield* versions.plan(query.prefix, query.to, applied.index)
      return { kind: 'rollback-plan', applied, found }
    }
    default:
      return unreachable(query)
  }
}
