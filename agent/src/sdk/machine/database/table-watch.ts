/**
 * Observes what migrations do to the tables that have rows. The driver offers no authorizer, so this reads the program
 * that SQLite compiles for each statement, with its views and triggers: see sqlite.org/opcode.html.
 */
import { parsedOrNull } from '../../../lib/pure/parsed-or-null.ts'
import { labelOf, type MigrationStep } from './migration-step.ts'
import type { Session } from './session.ts'
import { quoteName, type SqlStatement } from './sql-rules.ts'

/** The tables of an application, with their root pages. A virtual table has the page 0. */
export const OWN_TABLES = `SELECT name, rootpage FROM main.sqlite_schema
  WHERE type = 'table' AND name NOT GLOB 'sqlite_*' AND name NOT GLOB '_raft_*'
  AND name NOT IN (SELECT name FROM pragma_table_list WHERE type = 'shadow')`

const MAIN_DATABASE = 0
/** A flag in P5 of OpenWrite: P2 is no root page. */
const P2_IS_REGISTER = 0x10
const CACHED_STATEMENTS_MAX = 100

interface Instruction {
  readonly opcode: string
  readonly p1: number
  readonly p2: number
  readonly p3: number
  readonly p4: string | null
  readonly p5: number
}

interface Access {
  readonly kind: 'read' | 'write' | 'clear' | 'drop'
  /** The table's root page, which stays when it is renamed, or the name of a virtual table. */
  readonly table: number | string
}

export class TableWatch {
  readonly hasRows: boolean
  /** A statement has read or written the rows of a table. */
  hasOpenedAny = false
  /** Maps a table's name to the migration that has dropped it, or else to the first that has changed it. */
  readonly changes: Map<string, string> = new Map()
  readonly #session: Session
  /** The name that each table had at first. A table that is dropped leaves this map. */
  readonly #names = new Map<Access['table'], string>()
  /** Accesses are cached by the statement's text, because a function may run a statement for each row. */
  readonly #cache = new Map<string, Access[]>()

  constructor(session: Session) {
    this.#session = session
    for (const [name, page] of session.sql<[string, number]>(OWN_TABLES).raw().all()) {
      const isEmpty = (): boolean =>
        session.connection.prepare(`SELECT 1 FROM main.${quoteName(name)}`).get() === undefined
      // A virtual table may be unreadable.
      if (parsedOrNull(isEmpty) !== true) this.#names.set(page || name, name)
    }
    this.hasRows = this.#names.size > 0
  }

  /** Call it before a statement runs, and its result if the statement has succeeded. */
  watch(step: MigrationStep, statement: SqlStatement, parameters: unknown[]): () => void {
    const accesses = this.#accessesOf(statement, parameters)
    const changesBefore = this.#totalChanges()
    return () => {
      const hasChangedRows = this.#totalChanges() !== changesBefore
      for (const { kind, table } of accesses) {
        const name = this.#names.get(table)
        if (name === undefined) continue
        this.hasOpenedAny ||= kind === 'read' || kind === 'write'
        if (kind === 'drop') this.#names.delete(table)
        else if (this.changes.has(name)) continue
        const change = changeText(kind, statement, hasChangedRows)
        if (change !== null) this.changes.set(name, `${labelOf(step)} ${change}`)
      }
    }
  }

  /** Call it after each migration: a rebuild may keep the old table under another name. */
  noteReplaced(step: MigrationStep): void {
    const pages = new Map(this.#session.sql<[string, number]>(OWN_TABLES).raw().all())
    for (const [table, name] of this.#names) {
      const page = pages.get(name)
      if (page && page !== table && !this.changes.has(name))
        this.changes.set(name, `${labelOf(step)} drops or rebuilds`)
    }
  }

  #totalChanges(): unknown {
    return this.#session.sql('SELECT total_changes()').pluck().get()
  }

  #accessesOf({ keyword, sql }: SqlStatement, parameters: unknown[]): Access[] {
    // A pragma may act when it is compiled, and ANALYZE opens all tables.
    if (keyword === 'pragma' || keyword === 'analyze') return []
    const cached = this.#cache.get(sql)
    if (cached !== undefined) return cached
    const accesses: Access[] = []
    for (const instruction of this.#programOf(sql, parameters)) {
      const access = this.#accessOf(instruction)
      if (access !== null) accesses.push(access)
    }
    this.#cache.set(sql, accesses)
    const changesSchema = ['create', 'drop', 'alter'].includes(keyword)
    if (changesSchema || this.#cache.size > CACHED_STATEMENTS_MAX) this.#cache.clear()
    return accesses
  }

  /** Returns no instructions for an invalid statement, which then fails with its own error. */
  #programOf(sql: string, parameters: unknown[]): Iterable<Instruction> {
    const { connection } = this.#session
    const explain = (): Iterable<Instruction> =>
      connection.prepare<unknown[], Instruction>(`EXPLAIN ${sql}`).iterate(...parameters)
    return parsedOrNull(explain) ?? []
  }

  #accessOf({ opcode, p1, p2, p3, p4, p5 }: Instruction): Access | null {
    if (opcode === 'OpenRead' && p3 === MAIN_DATABASE) return { kind: 'read', table: p2 }
    if (opcode === 'OpenWrite' && p3 === MAIN_DATABASE && (p5 & P2_IS_REGISTER) === 0)
      return { kind: 'write', table: p2 }
    if (opcode === 'Clear' && p2 === MAIN_DATABASE) return { kind: 'clear', table: p1 }
    if (opcode === 'Destroy' && p3 === MAIN_DATABASE) return { kind: 'drop', table: p1 }
    if (opcode === 'VDestroy' && p1 === MAIN_DATABASE) return { kind: 'drop', table: String(p4) }
    return opcode === 'VUpdate' ? this.#virtualWrite(p4) : null
  }

  /** A program has only the address of a virtual table, which is the same in a SELECT from that table. */
  #virtualWrite(address: string | null): Access | null {
    for (const table of this.#names.keys()) {
      if (typeof table !== 'string') continue
      const program = this.#programOf(`SELECT 1 FROM main.${quoteName(table)}`, [])
      for (const { p4 } of program) if (p4 === address) return { kind: 'write', table }
    }
    return null
  }
}

function changeText(
  kind: Access['kind'],
  { keyword }: SqlStatement,
  hasChangedRows: boolean,
): string | null {
  if (kind === 'read') return null
  if (kind === 'drop') return 'drops or rebuilds'
  // No other form of ALTER TABLE writes to the table itself.
  if (keyword === 'alter') return 'drops a column of'
  return hasChangedRows ? 'changes the rows of' : null
}
