import type Database from 'better-sqlite3'
import { openSqlite } from '../../../lib/os/sqlite-driver.ts'
import { finishInTurns } from '../../../lib/os/turns.ts'
import { assert } from '../../../lib/pure/assert.ts'
import { asLogIndex, asTerm, type LogPosition } from '../../../raft/types.ts'
import type { EngineDefinition } from './engine.ts'

interface LongReadsOptions<Query, Answer> {
  /** null: the database is in memory, and there are no long reads */
  readonly file: string | null
  readonly definition: Pick<EngineDefinition<Query, Answer>, 'answerInSteps'>
  /** Commits everything applied so far: other connections see committed data only. */
  readonly commit: () => Promise<void>
}

/**
 * Answers queries with many rows in many turns of the event loop. A read transaction on a
 * connection of its own shows the state as of one entry, while the writer goes on:
 *
 *     GET /v1/kv/app/?recurse
 *       commit, BEGIN ── 256 rows ── 256 rows ── … ── 80 rows, COMMIT ──▶ answer as of entry 700
 *     writer             701, 702    703              790
 *
 * One query is answered at a time: the rows of a response are in memory here. The WAL cannot start
 * over during a read, so checkpoints use `exclude`.
 */
export class LongReads<Query, Answer> {
  readonly #options: LongReadsOptions<Query, Answer>
  readonly #waiting: (() => void)[] = []
  #isBusy = false
  #closing = new AbortController()

  constructor(options: LongReadsOptions<Query, Answer>) {
    this.#options = options
  }

  /** The response shows everything that was applied before this call. */
  async query(query: Query): Promise<Awaited<Answer>> {
    if (this.#isBusy) await new Promise<void>(resolve => this.#waiting.push(resolve))
    return this.#run(() => this.#answer(query))
  }

  /** Runs `act` while no read is open. It goes before the queries that wait. */
  async exclude<Result>(act: () => Promise<Result>): Promise<Result> {
    if (this.#isBusy) await new Promise<void>(resolve => this.#waiting.unshift(resolve))
    return this.#run(act)
  }

  /** Rejects the query that is being answered. Resolves when its connection is closed. */
  async abort(): Promise<void> {
    this.#closing.abort(new Error('the state machine was closed during a read'))
    this.#closing = new AbortController()
    await this.exclude(async () => {})
  }

  async #run<Result>(act: () => Promise<Result>): Promise<Result> {
    this.#isBusy = true
    try {
      return await act()
    } finally {
      const next = this.#waiting.shift()
      this.#isBusy = next !== undefined
      next?.()
    }
  }

  async #answer(query: Query): Promise<Awaited<Answer>> {
    const { signal } = this.#closing
    const { file, definition, commit } = this.#options
    assert(file !== null && definition.answerInSteps !== undefined, 'only files have long reads')
    await commit()
    signal.throwIfAborted()
    const db = openSqlite(file, { readonly: true, fileMustExist: true })
    try {
      db.exec('BEGIN')
      return await finishInTurns(definition.answerInSteps(db, query, positionIn(db)), signal)
    } finally {
      db.close()
    }
  }
}

function positionIn(db: Database.Database): LogPosition {
  const row = db
    .prepare<[], { readonly index: number; readonly term: number }>(
      'SELECT applied_index AS "index", applied_term AS term FROM _raft',
    )
    .get()
  assert(row !== undefined, 'table _raft has one row')
  return { index: asLogIndex(row.index), term: asTerm(row.term) }
}
