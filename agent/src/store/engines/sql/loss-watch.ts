import type Database from 'better-sqlite3'
import { isSqliteError } from '../../../lib/os/sqlite-driver.ts'
import {
  droppedTable,
  isWord,
  nameAt,
  namesAfter,
  type Token,
  tokenize,
} from '../../../lib/pure/sql-tokenizer.ts'
import { handlesChild } from './child-rows.ts'
import { SqlRejection } from './deterministic-functions.ts'
import type { ForeignKeys } from './foreign-keys.ts'
import type { Notice, StatementNotice } from './notices.ts'
import { REBUILD_ADVICE } from './statement-rules.ts'
import { copyOf } from './table-copies.ts'
import { isReplacedLater } from './transaction-plan.ts'

type Tokens = readonly Token[]

interface SchemaRow {
  readonly type: string
  readonly name: string
  readonly table: string
  readonly sql: string
}

/** A table that the command has dropped. */
interface Dropped {
  /** index of the statement */
  readonly at: number
  readonly table: string
  readonly copy: string | null
  /** its indexes and triggers */
  readonly attached: readonly SchemaRow[]
  /** the largest id that AUTOINCREMENT had given out */
  readonly lastId: bigint | undefined
}

/** Words after which a definition names a table. */
const BEFORE_TABLE = ['references', 'from', 'join', 'into', 'update'] as const

/**
 * Finds what the statements of one command remove without naming it: rows that foreign keys delete or
 * update after a DROP TABLE or a REPLACE, and what a rebuilt table no longer has.
 */
export class LossWatch {
  readonly #db: Database.Database
  readonly #foreignKeys: ForeignKeys
  readonly #statements: readonly Tokens[]
  readonly #notices: StatementNotice[] = []
  readonly #dropped: Dropped[] = []

  constructor(db: Database.Database, foreignKeys: ForeignKeys, statements: readonly Tokens[]) {
    this.#db = db
    this.#foreignKeys = foreignKeys
    this.#statements = statements
  }

  /**
   * Runs a statement, in a savepoint of the caller.
   * @throws SqlRejection UNSAFE_REBUILD if a rebuild has changed rows of other tables
   */
  run<T>(at: number, execute: () => T): T {
    const tokens = this.#statements[at] ?? []
    const dropped = droppedTable(tokens)
    if (dropped !== null) return this.#drop(at, dropped, execute)
    const replaced = replacedTable(tokens)
    if (replaced === null) return execute()
    const dependents = this.#foreignKeys.dependentsOf(replaced)
    const { result, effects } = this.#foreignKeys.observe(dependents, execute)
    this.add(at, effects)
    return result
  }

  add(at: number, notices: readonly Notice[]): void {
    for (const notice of notices) this.#notices.push({ at, ...notice })
  }

  /** Call it after the last statement. */
  finish(): readonly StatementNotice[] {
    const schema = this.#dropped.length === 0 ? [] : this.#schema()
    for (const dropped of this.#dropped) this.add(dropped.at, this.#missing(dropped, schema))
    return this.#notices
  }

  #drop<T>(at: number, name: string, execute: () => T): T {
    const schema = this.#schema()
    const table = tableNamed(schema, name)
    if (table === undefined) return execute()
    const copy = copyOf(this.#db, table)
    const attached = schema.filter(row => row.type !== 'table' && isSameName(row.table, table))
    const lastId = this.#lastId(table)
    const others = this.#foreignKeys.dependentsOf(table).filter(other => other !== table)
    const { result, effects } = this.#foreignKeys.observe(others, () => withAdvice(execute))
    const changed = [...new Set(effects.map(effect => effect.table))].filter(
      child => !handlesChild(this.#statements, at, child.toLowerCase()),
    )
    if (changed.length > 0 && (copy !== null || isReplacedLater(this.#statements, at))) {
      throw new SqlRejection(
        'UNSAFE_REBUILD',
        `${copy ?? 'another table'} seems to replace ${table}, but the DROP would delete or update rows of ${changed.join(', ')}. ${REBUILD_ADVICE}. If those rows shall go, run DELETE FROM ${table} first`,
      )
    }
    this.add(at, effects)
    this.#dropped.push({ at, table, copy, attached, lastId })
    return result
  }

  #missing({ table, copy, attached, lastId }: Dropped, schema: readonly SchemaRow[]): Notice[] {
    const namesake = tableNamed(schema, table)
    const notices: Notice[] = (namesake === undefined ? schema : [])
      .filter(row => namesTable(row.sql, table))
      .map(({ type, name }) => ({ kind: 'dangling', type, name, table }))
    const successor = namesake ?? tableNamed(schema, copy)
    if (successor === undefined) return notices
    for (const { type, name } of attached) {
      if (schema.some(row => row.type === type && isSameName(row.name, name))) continue
      notices.push({ kind: 'lost', type, name, table })
    }
    if (lastId !== undefined && (this.#lastId(successor) ?? 0n) < lastId) {
      notices.push({ kind: 'counter', table, id: String(lastId) })
    }
    return notices
  }

  #schema(): readonly SchemaRow[] {
    return this.#db
      .prepare<[], SchemaRow>(
        'SELECT type, name, tbl_name AS "table", sql FROM sqlite_schema WHERE sql IS NOT NULL ORDER BY type, name',
      )
      .all()
  }

  #lastId(table: string): bigint | undefined {
    const sequences = this.#db.prepare("SELECT 1 FROM sqlite_schema WHERE name = 'sqlite_sequence'")
    if (sequences.get() === undefined) return undefined
    return this.#db
      .prepare<[string], bigint>('SELECT seq FROM main.sqlite_sequence WHERE name = ?')
      .pluck()
      .safeIntegers()
      .get(table)
  }
}

/** For a foreign key without an action, SQLite only says that the constraint failed. */
function withAdvice<T>(drop: () => T): T {
  try {
    return drop()
  } catch (error) {
    if (!isSqliteError(error) || !error.message.startsWith('FOREIGN KEY')) {
      throw error
    }
    throw new SqlRejection(error.code, `${error.message}. ${REBUILD_ADVICE}`)
  }
}

/** The table of `REPLACE INTO` or `OR REPLACE`, which delete the rows that are in the way. */
function replacedTable(tokens: Tokens): string | null {
  if (isWord(tokens[0], 'create')) return null
  for (const [at, token] of tokens.entries()) {
    if (!isWord(token, 'replace')) continue
    if (isWord(tokens[at + 1], 'into')) return nameAt(tokens, at + 2)
    if (isWord(tokens[at - 2], 'update') && isWord(tokens[at - 1], 'or'))
      return nameAt(tokens, at + 1)
  }
  return null
}

function namesTable(definition: string, table: string): boolean {
  return namesAfter(tokenize(definition) ?? [], BEFORE_TABLE).includes(table.toLowerCase())
}

/** The name as the schema spells it. */
function tableNamed(schema: readonly SchemaRow[], name: string | null): string | undefined {
  return schema.find(row => row.type === 'table' && isSameName(row.name, name))?.name
}

function isSameName(one: string, other: string | null): boolean {
  return one.toLowerCase() === other?.toLowerCase()
}
