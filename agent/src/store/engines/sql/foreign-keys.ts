import type Database from 'better-sqlite3'
import { type Token, tokenize } from '../../../lib/pure/sql-tokenizer.ts'
import { quoteName } from '../sqlite/database.ts'
import { SqlRejection } from './deterministic-functions.ts'
import { withTriggers } from './temporary-triggers.ts'

interface Reference {
  readonly child: string
  readonly parent: string
  /** 1 if ON DELETE or ON UPDATE changes the child's rows */
  readonly acts: number
}

/** What a statement did to a table that it does not name. */
export interface SideEffect {
  readonly kind: 'deleted' | 'updated'
  readonly table: string
  readonly rows: number
}

/** Characters of a name in a LIKE pattern, whose length SQLite limits. */
const PATTERN_MAX = 64

const EVENTS = [
  ['deleted', 'DELETE'],
  ['updated', 'UPDATE'],
] as const

/** Checks foreign keys, and observes their actions, on the writer's connection. */
export class ForeignKeys {
  readonly #db: Database.Database
  /** of the tables whose definition has this LIKE pattern after REFERENCES */
  readonly #references: Database.Statement<[string], Reference>
  /** rows by the number of the trigger that counts them */
  #counts: number[] = []

  constructor(db: Database.Database) {
    this.#db = db
    this.#references = db.prepare(
      `SELECT s.name AS child, f."table" AS parent,
         f.on_delete NOT IN ('NO ACTION', 'RESTRICT') OR f.on_update NOT IN ('NO ACTION', 'RESTRICT') AS acts
       FROM sqlite_schema s, pragma_foreign_key_list(s.name) f
       WHERE s.type = 'table' AND s.sql LIKE '%references%' || ? || '%' ORDER BY 1, 2`,
    )
    db.function('_raft_count', (at: unknown) => {
      this.#counts[Number(at)] = (this.#counts[Number(at)] ?? 0) + 1
      return null
    })
  }

  /**
   * `PRAGMA foreign_key_check` for the tables that the statements or any trigger name, and for their children.
   * @throws SqlRejection | SqliteError if a row has no parent, or if a parent has lost its unique key
   */
  check(statements: readonly (readonly Token[])[]): void {
    const triggers = this.#db
      .prepare<[], string>("SELECT sql FROM sqlite_schema WHERE type = 'trigger'")
      .pluck()
      .all()
    const tokens = [...statements, ...triggers.map(sql => tokenize(sql) ?? [])].flat()
    const words = new Set(tokens.flatMap(token => (token.kind === 'word' ? [token.word] : [])))
    const touched = this.#references
      .all('')
      .filter(({ child, parent }) => [child, parent].some(name => words.has(name.toLowerCase())))
    for (const child of new Set(touched.map(({ child }) => child))) {
      if (!hasRows(this.#db, child)) continue
      const parent = this.#db
        .prepare<[string], string>('SELECT parent FROM pragma_foreign_key_check(?)')
        .pluck()
        .get(child)
      if (parent === undefined) continue
      throw new SqlRejection(
        'SQLITE_CONSTRAINT_FOREIGNKEY',
        `rows of ${child} would refer to rows that ${parent} does not have. To rebuild a table, copy all its rows, and rename the new table, not the old one`,
      )
    }
  }

  /** Tables that may change when rows of `table` are deleted, directly or through other tables. */
  dependentsOf(table: string): readonly string[] {
    const dependents = new Set<string>()
    const pending = [table]
    for (let next = pending.pop(); next !== undefined; next = pending.pop()) {
      // Each REPLACE gets here, so most tables must be ruled out by their text. Quotes may be doubled there.
      const pattern = /\w+/.exec(next)?.[0].slice(0, PATTERN_MAX) ?? ''
      for (const { child, parent, acts } of this.#references.all(pattern)) {
        if (acts === 0 || parent.toLowerCase() !== next.toLowerCase()) continue
        if (dependents.has(child)) continue
        dependents.add(child)
        pending.push(child)
      }
    }
    return [...dependents]
  }

  /** Runs a statement while temporary triggers count the rows of `tables` that it changes. */
  observe<T>(tables: readonly string[], execute: () => T): { result: T; effects: SideEffect[] } {
    const counters = tables.flatMap(table =>
      EVENTS.map(([kind, event]) => ({ table, kind, event })),
    )
    this.#counts = []
    const triggers = counters.map(
      ({ table, event }, at) =>
        `AFTER ${event} ON main.${quoteName(table)} BEGIN SELECT _raft_count(${at}); END`,
    )
    const result = withTriggers(this.#db, '_raft_count', triggers, execute)
    const effects = counters.map(({ kind, table }, at) => ({
      kind,
      table,
      rows: this.#counts[at] ?? 0,
    }))
    return { result, effects: effects.filter(({ rows }) => rows > 0) }
  }
}

export function hasRows(db: Database.Database, table: string): boolean {
  return db.prepare(`SELECT 1 FROM main.${quoteName(table)} LIMIT 1`).get() !== undefined
}
