/**
 * Hashes what the statements of a command have changed. The hash becomes a part of the command's result, and so of the state hash that
 * the nodes compare. Stored logs depend on it: another hash needs a new version of the command.
 */

import { hash } from 'node:crypto'
import type Database from 'better-sqlite3'
import { changesSchema, droppedTable, isWord, type Token } from '../../../lib/pure/sql-tokenizer.ts'
import { quoteName, rowidName } from '../sqlite/database.ts'
import type { SqliteValue } from './command.ts'
import { withTriggers } from './temporary-triggers.ts'

const FUNCTION = '_raft_change'
/** A function of SQLite takes at most 1,000 arguments, and a table may have 2,000 columns. */
const COLUMNS_AT_ONCE = 500
/** A longer text is hashed by itself, so that no row exceeds the longest string of JavaScript. */
const TEXT_MAX = 1_000
const SUM_BYTES = 6
const EVENTS = [
  ['INSERT', 'NEW'],
  ['UPDATE', 'NEW'],
  ['DELETE', 'OLD'],
] as const

const CLIENTS_SCHEMA = `SELECT type, name, sql FROM main.sqlite_schema
  WHERE tbl_name NOT GLOB '_raft*' AND tbl_name NOT GLOB '_sessions*' AND name NOT GLOB 'sqlite_*'`
const TABLES_AT = `SELECT DISTINCT tbl_name FROM main.sqlite_schema
  WHERE rootpage IN (SELECT value FROM json_each(?)) AND tbl_name NOT GLOB 'sqlite_*' ORDER BY 1`

interface Instruction {
  readonly opcode: string
  readonly p1: number
  readonly p2: number
}

interface Digested<Result> {
  readonly result: Result
  /** A sum, because the order in which SQLite visits rows does not count. */
  readonly digest: number
}

export class ChangeDigest {
  readonly #db: Database.Database
  #sum = 0

  constructor(db: Database.Database) {
    this.#db = db
    db.function(FUNCTION, { varargs: true, safeIntegers: true }, (...values: unknown[]) => {
      this.#add(values as SqliteValue[])
      return null
    })
  }

  /** Runs a statement while temporary triggers hash each row that it changes, also through triggers and foreign keys. */
  run<Result>(
    { sql, tokens, bound }: { sql: string; tokens: readonly Token[]; bound: readonly unknown[] },
    execute: () => Result,
  ): Digested<Result> {
    this.#sum = 0
    const schemaBefore = changesSchema(tokens) ? this.#schema() : null
    // A trigger would keep ALTER TABLE from dropping a column.
    const changesRows = schemaBefore === null || droppedTable(tokens) !== null
    const triggers = (changesRows ? this.#writtenTables(sql, bound) : []).flatMap(table => {
      const columns = this.#columnsOf(table)
      return EVENTS.map(
        ([event, row]) =>
          `AFTER ${event} ON main.${quoteName(table)} BEGIN SELECT ${callsFor(`${event} ${table}`, row, columns)}; END`,
      )
    })
    return withTriggers(this.#db, FUNCTION, triggers, () => {
      const result = execute()
      if (schemaBefore !== null) this.#addSchema(schemaBefore, tokens)
      return { result, digest: this.#sum }
    })
  }

  #add(values: readonly SqliteValue[]): void {
    const digest = hash('sha256', values.map(textOf).join(), 'hex')
    const term = Number.parseInt(digest.slice(0, 2 * SUM_BYTES), 16)
    this.#sum = (this.#sum + term) % 256 ** SUM_BYTES
  }

  /** Adds the definitions that are new or changed, and the rows of `CREATE TABLE … AS`. */
  #addSchema(before: ReadonlyMap<string, string>, [first]: readonly Token[]): void {
    for (const [key, sql] of this.#schema()) {
      if (before.get(key) === sql) continue
      this.#add([key, sql])
      const [, table] = /^table (.*)/s.exec(key) ?? []
      if (table === undefined || !isWord(first, 'create')) continue
      const calls = callsFor(`INSERT ${table}`, 'made', this.#columnsOf(table))
      const counts = `SELECT count(coalesce(${calls}, NULL)) FROM main.${quoteName(table)} AS made`
      this.#db.prepare(counts).get()
    }
  }

  #schema(): Map<string, string> {
    const rows = this.#db.prepare<[], [string, string, string]>(CLIENTS_SCHEMA).raw().all()
    return new Map(rows.map(([type, name, sql]) => [`${type} ${name}`, sql]))
  }

  /** A table too many does no harm, so it does not matter if versions of SQLite compile other programs. */
  #writtenTables(sql: string, bound: readonly unknown[]): string[] {
    const program = this.#db.prepare<unknown[], Instruction>(`EXPLAIN ${sql}`).all(...bound)
    const pages = program.flatMap(({ opcode, p1, p2 }) => {
      if (opcode === 'Clear') return p1
      return opcode === 'OpenWrite' ? p2 : []
    })
    return this.#db.prepare<[string], string>(TABLES_AT).pluck().all(JSON.stringify(pages))
  }

  /** The id of a row and its stored columns, quoted. */
  #columnsOf(table: string): string[] {
    const columns = this.#db
      .prepare<[string, string], [string, number, number]>(
        `SELECT c.name, c.hidden, t.wr FROM pragma_table_xinfo(?, 'main') c, pragma_table_list(?) t
         WHERE t.schema = 'main' ORDER BY c.cid`,
      )
      .raw()
      .all(table, table)
    const hasIds = columns.every(([, , isWithoutRowid]) => !isWithoutRowid)
    const id = hasIds ? rowidName(columns.map(([name]) => name.toLowerCase())) : undefined
    const stored = columns.filter(([, isGenerated]) => !isGenerated).map(([name]) => name)
    return [...(id === undefined ? [] : [id]), ...stored].map(quoteName)
  }
}

/** The calls of `FUNCTION` for one row, as a list of expressions. */
function callsFor(label: string, row: string, columns: readonly string[]): string {
  const calls: string[] = []
  for (let at = 0; at < columns.length; at += COLUMNS_AT_ONCE) {
    const values = columns.slice(at, at + COLUMNS_AT_ONCE).map(column => `${row}.${column}`)
    calls.push(`${FUNCTION}('${label.replaceAll("'", "''")} ${at}', ${values})`)
  }
  return calls.join()
}

function textOf(value: SqliteValue): string {
  if (value instanceof Uint8Array) return `blob ${hash('sha256', value)}`
  if (typeof value !== 'string') return `${typeof value} ${value}`
  return value.length > TEXT_MAX ? `long ${hash('sha256', value)}` : `${value.length} ${value}`
}
