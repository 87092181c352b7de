import type Database from 'better-sqlite3'
import { isSqliteError } from '../../../lib/os/sqlite-driver.ts'
import {
  isSign,
  isWord,
  keywordOf,
  namesAfter,
  type Tokens,
} from '../../../lib/pure/sql-tokenizer.ts'
import { storedTable } from '../../../sdk/machine/database/stored-schema.ts'
import { quoteName, rowidName } from '../sqlite/database.ts'
import { SqlRejection } from './deterministic-functions.ts'
import { withTriggers } from './temporary-triggers.ts'
import type { ExpandedStatement } from './view-expansion.ts'

/** Largest id of a row. A table that contains it has no next id. */
const LAST_ID = 2n ** 63n - 1n
/** No statement inserts that many rows, so it cannot use up the ids above this one. */
const NEARLY_LAST_ID = LAST_ID - 2n ** 32n
const NO_ID_LEFT = 'no id is left'
const CONFLICT_WORDS: ReadonlySet<string> = new Set(['replace', 'ignore', 'fail', 'conflict'])

/** A table into which a statement may insert rows. */
interface Target {
  /** quoted */
  readonly table: string
  /** how SQL calls the id of a row */
  readonly id: string
  readonly isAutoincrement: boolean
  readonly isNearlyFull: Database.Statement<[], number>
}

/**
 * Refuses rows without an id for tables that contain the largest id, with the code SQLITE_FULL. SQLite
 * does one of two things with them, and neither is fit for replicas (sqlite.org/autoinc.html):
 *
 * - With AUTOINCREMENT the error is SQLITE_FULL, as for a full disk, and SQLite may roll back the whole
 *   transaction. Every node would stop at this entry, and again after each restart.
 * - Without AUTOINCREMENT the row gets a random id, another one on each node.
 *
 * A temporary trigger finds such rows: before an insert without an id, NEW.rowid is -1. To create a
 * trigger takes as long as a small statement, so there is one only while a statement needs it.
 */
export class RowidGuard {
  readonly #db: Database.Database
  /** by the name in the statement, in lower case */
  readonly #targets = new Map<string, Target | null>()

  constructor(db: Database.Database) {
    this.#db = db
  }

  /** Call it whenever the schema may have changed, also by a rollback. */
  onSchemaChange(): void {
    this.#targets.clear()
  }

  /**
   * Runs a statement, in the open transaction.
   * @throws SqlRejection SQLITE_FULL if a row needs an id and none is left
   */
  run<T>({ texts: [statement = []], triggers }: ExpandedStatement, execute: () => T): T {
    const texts = [statement, ...triggers]
    const names = new Set(texts.flatMap(tokens => namesAfter(tokens, ['into'])))
    const targets = [...names].flatMap(name => this.#targetOf(name) ?? [])
    if (targets.length === 0) return execute()
    const isNearlyFull = targets.some(target => target.isNearlyFull.get() === 1)
    if (isNearlyFull || mayLoseTransaction(texts, targets))
      return this.#runGuarded(targets, execute)
    if (triggers.length === 0 && !severalRows(statement)) return execute()
    return this.#runAndCheck(targets, execute)
  }

  /** One statement can insert the largest id first, and then a row without an id. */
  #runAndCheck<T>(targets: readonly Target[], execute: () => T): T {
    const repeat = new Error('a table has become full')
    try {
      return this.#db.transaction(() => {
        const result = execute()
        if (targets.some(target => this.#hasIdFrom(LAST_ID, target))) throw repeat
        return result
      })()
    } catch (error) {
      const isFull = isSqliteError(error) && error.code === 'SQLITE_FULL'
      if (error !== repeat && !(isFull && this.#db.inTransaction)) throw error
      return this.#runGuarded(targets, execute)
    }
  }

  #runGuarded<T>(targets: readonly Target[], execute: () => T): T {
    const triggers = targets.map(
      target => `BEFORE INSERT ON main.${target.table}
        WHEN NEW.${target.id} = -1 AND ${existsIdFrom(LAST_ID, target)}
        BEGIN SELECT RAISE(ABORT, '${NO_ID_LEFT}'); END`,
    )
    try {
      return withTriggers(this.#db, '_raft_guard', triggers, execute)
    } catch (error) {
      if (!(isSqliteError(error) && error.message === NO_ID_LEFT)) throw error
      throw new SqlRejection('SQLITE_FULL', 'the table contains the largest id; give the row an id')
    }
  }

  #targetOf(name: string): Target | null {
    const known = this.#targets.get(name)
    if (known !== undefined) return known
    const target = this.#readTarget(name)
    this.#targets.set(name, target)
    return target
  }

  /** Null: a view, a table without ids, or an unknown name. */
  #readTarget(name: string): Target | null {
    const found = storedTable(this.#db, name)
    if (found === undefined) return null
    const table = quoteName(found.name)
    const columns = this.#db
      .prepare<[string], string>('SELECT lower(name) FROM pragma_table_info(?)')
      .pluck()
      .all(found.name)
    const id = rowidName(columns)
    if (id === undefined || !this.#hasIds(table, id)) return null
    // The word may be in a comment or a name, too. Then the table only needs one more check.
    const isAutoincrement =
      /autoincrement/i.test(found.sql) && storedTable(this.#db, 'sqlite_sequence') !== undefined
    const condition = existsIdFrom(NEARLY_LAST_ID, { table, id, isAutoincrement })
    const isNearlyFull = this.#db.prepare<[], number>(`SELECT ${condition}`).pluck()
    return { table, id, isAutoincrement, isNearlyFull }
  }

  /** False: the table was created WITHOUT ROWID. */
  #hasIds(table: string, id: string): boolean {
    try {
      this.#db.prepare(`SELECT main.${table}.${id} FROM main.${table}`)
      return true
    } catch (error) {
      if (isSqliteError(error) && error.code === 'SQLITE_ERROR') return false
      throw error
    }
  }

  #hasIdFrom(id: bigint, target: Target): boolean {
    const query = this.#db.prepare(`SELECT ${existsIdFrom(id, target)}`)
    return query.pluck().get() === 1
  }
}

/** A table with AUTOINCREMENT remembers its largest id when the row is gone. */
function existsIdFrom(id: bigint, target: Omit<Target, 'isNearlyFull'>): string {
  const isUsed = `EXISTS(SELECT 1 FROM main.${target.table} WHERE ${target.id} >= ${id})`
  if (!target.isAutoincrement) return isUsed
  const name = target.table.slice(1, -1).replaceAll('""', '"').replaceAll("'", "''")
  return `(${isUsed} OR EXISTS(SELECT 1 FROM main.sqlite_sequence WHERE seq >= ${id} AND name = '${name}'))`
}

/**
 * Whether a single statement can insert the largest id and then a row without an id, so that SQLite
 * rolls back the whole transaction: with a conflict clause it keeps no journal for the statement alone.
 */
function mayLoseTransaction(texts: readonly Tokens[], targets: readonly Target[]): boolean {
  const hasConflictClause = texts.some(text =>
    text.some(token => CONFLICT_WORDS.has(keywordOf(token))),
  )
  const insertsSeveral = texts.length > 1 || severalRows(texts[0] ?? [])
  return hasConflictClause && insertsSeveral && targets.some(target => target.isAutoincrement)
}

function severalRows(tokens: Tokens): boolean {
  return tokens.some(
    (token, at) =>
      isWord(token, 'select') ||
      (isSign(token, ')') && isSign(tokens[at + 1], ',') && isSign(tokens[at + 2], '(')),
  )
}
