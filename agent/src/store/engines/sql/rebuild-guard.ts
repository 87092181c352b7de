/**
 * Follows the tables that one command replaces by others of the same name. With the old table, SQLite drops its triggers, its indexes
 * and the counter of AUTOINCREMENT. Stored logs depend on these rules: others need a new version of the command.
 * So they are not those of sdk/machine/database/rebuilds.ts, which judges migrations, and may get stricter in any release.
 */
import type Database from 'better-sqlite3'
import { droppedTable, isWord, nameAt, type Token } from '../../../lib/pure/sql-tokenizer.ts'
import { keepLastId, lastIdOf, storedTable } from '../../../sdk/machine/database/stored-schema.ts'
import { SqlRejection } from './deterministic-functions.ts'
import { hasRows } from './foreign-keys.ts'
import { newTableName } from './transaction-plan.ts'

/** An index without `sql` is a constraint, which the new table states itself. */
const ATTACHED = `SELECT type, name FROM sqlite_schema WHERE tbl_name = @table COLLATE NOCASE AND sql NOT NULL
  AND (type = 'trigger' OR name IN (SELECT name FROM pragma_index_list(@table) WHERE "unique")) ORDER BY type, name`

const UNIQUE_KEYS = `SELECT name FROM pragma_index_list(?) WHERE "unique" AND NOT partial`
const INDEX_COLUMNS = 'SELECT lower(name) FROM pragma_index_info(?)'
const TABLE_COLUMNS = 'SELECT lower(name) FROM pragma_table_xinfo(?)'

interface Attached {
  readonly type: string
  readonly name: string
  /** The columns of an index, with null for an expression. */
  readonly columns: readonly (string | null)[]
}

/** A table as it was before the command dropped or renamed it. */
interface Former {
  readonly attached: readonly Attached[]
  /** The last id that AUTOINCREMENT has given out, until the new table has it. */
  lastId: bigint | undefined
}

export class RebuildGuard {
  readonly #db: Database.Database
  readonly #statements: readonly (readonly Token[])[]
  /** By the table's name in lower case. */
  readonly #formers = new Map<string, Former>()

  constructor(db: Database.Database, statements: readonly (readonly Token[])[]) {
    this.#db = db
    this.#statements = statements
  }

  /** Call it before each statement. */
  before(at: number): void {
    // Not after CREATE TABLE, so that rows which fill a table anew get the ids that their author expects.
    if (newTableName(this.#statements[at - 1] ?? []) !== null) this.#keepCounters()
    const tokens = this.#statements[at] ?? []
    const name = newTableName(tokens) === null ? droppedTable(tokens) : nameAt(tokens, 2)
    const table = name === null || this.#formers.has(name) ? undefined : storedTable(this.#db, name)
    if (name === null || table === undefined || !hasRows(this.#db, table.name)) return
    const lastId = lastIdOf(this.#db, table.name)
    this.#formers.set(name, { attached: this.#attached(table.name), lastId })
  }

  /** Call it after the last statement. @throws SqlRejection UNSAFE_REBUILD */
  finish(): void {
    this.#keepCounters()
    for (const [name, { attached }] of this.#formers) {
      const table = storedTable(this.#db, name)?.name
      if (table === undefined || !hasRows(this.#db, table)) continue
      const present = this.#attached(table)
      const gone = attached.filter(old => !present.some(isLike(old)) && !this.#isDropped(old))
      const newTriggers = present.filter(each => isTrigger(each) && !attached.some(isLike(each)))
      const lost =
        gone.filter(isTrigger)[newTriggers.length] ??
        gone.find(old => !isTrigger(old) && this.#isMissed(old, table))
      if (lost === undefined) continue
      const what = lost.type === 'index' ? 'unique index' : lost.type
      throw new SqlRejection(
        'UNSAFE_REBUILD',
        `the request rebuilds ${table} without its ${what} ${lost.name}. Create that again in this request; if it shall go, add "DROP ${lost.type.toUpperCase()} IF EXISTS ${lost.name}"`,
      )
    }
  }

  /** An index may go with its column, or give way to another. */
  #isMissed({ columns }: Attached, table: string): boolean {
    const present = this.#names(TABLE_COLUMNS, table)
    if (columns.some(column => column !== null && !present.includes(column))) return false
    return !this.#names(UNIQUE_KEYS, table).some(key =>
      this.#names(INDEX_COLUMNS, key).every(column => columns.includes(column)),
    )
  }

  #names(query: string, name: string | null): (string | null)[] {
    return this.#db.prepare<[string | null], string | null>(query).pluck().all(name)
  }

  #isDropped({ type, name }: Attached): boolean {
    return this.#statements.some(
      tokens =>
        isWord(tokens[0], 'drop') &&
        isWord(tokens[1], type) &&
        nameAt(tokens, isWord(tokens[3], 'exists') ? 4 : 2)?.toLowerCase() === name.toLowerCase(),
    )
  }

  #keepCounters(): void {
    for (const [name, former] of this.#formers) {
      const { lastId } = former
      const table = lastId === undefined ? undefined : storedTable(this.#db, name)
      if (lastId === undefined || table === undefined) continue
      former.lastId = undefined
      keepLastId(this.#db, table, lastId)
    }
  }

  #attached(table: string): Attached[] {
    return this.#db
      .prepare<[{ table: string }], Omit<Attached, 'columns'>>(ATTACHED)
      .all({ table })
      .map(row => ({ ...row, columns: this.#names(INDEX_COLUMNS, row.name) }))
  }
}

function isTrigger({ type }: Attached): boolean {
  return type === 'trigger'
}

function isLike({ type, name }: Attached): (other: Attached) => boolean {
  return other => other.type === type && other.name.toLowerCase() === name.toLowerCase()
}
