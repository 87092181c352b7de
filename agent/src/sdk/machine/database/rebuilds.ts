/**
 * Follows the tables that migrations rebuild. With the old table, SQLite drops its triggers, its indexes and the counter of
 * AUTOINCREMENT. This keeps the counter, and finds the triggers and unique indexes that are gone although no statement has named them.
 */
import {
  isWord,
  nameAt,
  namesAfter,
  type Token,
  tokenize,
} from '../../../lib/pure/sql-tokenizer.ts'
import { labelOf, type MigrationStep } from './migration-step.ts'
import type { Session } from './session.ts'
import type { SqlStatement } from './sql-rules.ts'
import { areKeptBy, columnsOf, type UniqueKey, uniqueKeysOf } from './unique-keys.ts'

const TABLES = "SELECT name, sql FROM main.sqlite_schema WHERE type IN ('table', 'view')"
const TRIGGERS = `SELECT name, sql FROM main.sqlite_schema WHERE type = 'trigger' AND tbl_name = ? COLLATE NOCASE`
const EVENTS = ['insert', 'update', 'delete']

interface Named {
  readonly name: string
  readonly sql: string
}

/** A table or view as it was before a migration dropped or renamed it. */
interface Former {
  readonly step: MigrationStep
  /** The names that it has had, in lower case. Its successor has the first of them that exists. */
  readonly names: string[]
  readonly columns: readonly string[]
  readonly triggerNames: readonly string[]
  /** These two lists shrink as their entries are dropped by name, or are found on the successor. */
  triggers: readonly Named[]
  indexes: readonly UniqueKey[]
  /** The last id that AUTOINCREMENT has given out, until the successor has it. */
  lastId: bigint | undefined
}

export class Rebuilds {
  readonly #session: Session
  #formers: Former[] = []
  /** The tables from before the present migration. One that it creates may be only a helper, under a name that it uses again. */
  #earlier = new Set<string>()

  constructor(session: Session) {
    this.#session = session
  }

  beforeMigration(): void {
    this.#earlier = new Set(this.#tables().keys())
  }

  /** Call it before a statement runs, and its result if the statement has succeeded. */
  watch(step: MigrationStep, { keyword, tokens, sql }: SqlStatement): (() => void) | undefined {
    if (keyword !== 'drop' && keyword !== 'alter') {
      // What a migration itself writes to the counters must stay.
      if (this.#formers.length > 0 && /sqlite_sequence/i.test(sql)) this.#keepCounters()
      return undefined
    }
    const name =
      nameAt(tokens, isWord(tokens[2], 'if') && isWord(tokens[3], 'exists') ? 4 : 2) ?? ''
    if (isWord(tokens[1], 'trigger') || isWord(tokens[1], 'index')) return () => this.#forget(name)
    const newName = newNameOf(tokens)
    if (keyword === 'alter' && newName === null) return undefined
    const tables = this.#tables()
    const table = tables.get(name)
    if (table === undefined) return undefined
    const followed = this.#formers.filter(former => successorOf(former, tables) === table)
    const isFollowed = this.#earlier.has(name) || followed.length > 0
    const formers = isFollowed ? [this.#describe(step, table.name)] : []
    return () => {
      this.#formers.push(...formers)
      if (newName !== null)
        for (const former of [...followed, ...formers]) former.names.push(newName)
      this.#keepCounters()
    }
  }

  afterMigration(): void {
    if (this.#formers.length === 0) return
    this.#keepCounters()
    const tables = this.#tables()
    this.#formers = this.#formers.filter(former => {
      const successor = successorOf(former, tables)
      if (successor !== undefined) this.#compare(former, successor.name)
      // A later migration of this deployment may still bring the table, or what it lacks.
      return successor === undefined || former.triggers.length + former.indexes.length > 0
    })
  }

  /** Call it after the last migration. Each text names a loss and its remedy. */
  losses(): string[] {
    const tables = this.#tables()
    const texts = this.#formers.flatMap(former => {
      const successor = successorOf(former, tables)
      if (successor === undefined) return []
      const textOf = (what: string, type: string, name: string): string =>
        `${labelOf(former.step)} rebuilds ${successor.name} without its ${what} ${name}. Create that again after the rebuild; if it shall go, add "DROP ${type} IF EXISTS ${name}"`
      return [
        ...former.triggers.map(({ name }) => textOf('trigger', 'TRIGGER', name)),
        ...former.indexes.map(({ name }) => textOf('unique index', 'INDEX', name)),
      ]
    })
    return [...new Set(texts)]
  }

  #describe(step: MigrationStep, table: string): Former {
    const session = this.#session
    const triggers = session.sql<Named>(TRIGGERS).all(table)
    return {
      step,
      names: [table.toLowerCase()],
      columns: columnsOf(session, table),
      triggerNames: triggers.map(({ name }) => name),
      triggers,
      // The new table states its own constraints, and only a rebuild can remove one.
      indexes: uniqueKeysOf(session, table).filter(({ definition }) => definition !== null),
      lastId: this.#lastIdOf(table),
    }
  }

  #forget(dropped: string): void {
    const isOther = ({ name }: { name: string }): boolean => name.toLowerCase() !== dropped
    for (const former of this.#formers) {
      former.triggers = former.triggers.filter(isOther)
      former.indexes = former.indexes.filter(isOther)
    }
  }

  #compare(former: Former, successor: string): void {
    const session = this.#session
    const triggers = session.sql<Named>(TRIGGERS).all(successor)
    const added = triggers.filter(({ name }) => !former.triggerNames.includes(name))
    former.triggers = former.triggers.filter(
      old =>
        !triggers.some(({ name }) => name.toLowerCase() === old.name.toLowerCase()) &&
        !added.some(({ sql }) => purposeOf(sql) === purposeOf(old.sql)),
    )
    const isKept = areKeptBy(session, successor, former.columns)
    former.indexes = former.indexes.filter(index => !isKept(index))
  }

  /** It does not run after CREATE TABLE, so that rows which fill a table anew get the ids that their author expects. */
  #keepCounters(): void {
    for (const former of this.#formers) {
      const { lastId, names } = former
      const successor = lastId === undefined ? undefined : this.#tables().get(names[0] ?? '')
      if (lastId === undefined || successor === undefined) continue
      former.lastId = undefined
      const { name, sql } = successor
      if (!hasAutoincrement(sql) || (this.#lastIdOf(name) ?? 0n) >= lastId) continue
      this.#session.sql('DELETE FROM main.sqlite_sequence WHERE name = ?').run(name)
      this.#session.sql('INSERT INTO main.sqlite_sequence VALUES (?, ?)').run(name, lastId)
    }
  }

  #lastIdOf(table: string): bigint | undefined {
    if (!this.#tables().has('sqlite_sequence')) return undefined
    return this.#session
      .sql<bigint>('SELECT CAST(seq AS INTEGER) FROM main.sqlite_sequence WHERE name = ?')
      .pluck()
      .safeIntegers()
      .get(table)
  }

  /** By their names in lower case. */
  #tables(): Map<string, Named> {
    const rows = this.#session.sql<Named>(TABLES).all()
    return new Map(rows.map(row => [row.name.toLowerCase(), row]))
  }
}

function successorOf({ names }: Former, tables: ReadonlyMap<string, Named>): Named | undefined {
  return names.map(name => tables.get(name)).find(Boolean)
}

/** The name after `RENAME TO`, in lower case. */
function newNameOf(tokens: readonly Token[]): string | null {
  const at = tokens.length - 1
  return isWord(tokens[at - 2], 'rename') && isWord(tokens[at - 1], 'to')
    ? nameAt(tokens, at)
    : null
}

function keywordsOf(tokens: readonly Token[]): string[] {
  return tokens.flatMap(token => (token.kind === 'word' && !token.quoted ? token.word : []))
}

function hasAutoincrement(definition: string): boolean {
  return keywordsOf(tokenize(definition) ?? []).includes('autoincrement')
}

/** A new trigger replaces an old one if it has the same event, and its statements name the same tables. */
function purposeOf(trigger: string): string {
  const tokens = tokenize(trigger) ?? []
  const event = keywordsOf(tokens).find(word => EVENTS.includes(word))
  const body = tokens.slice(tokens.findIndex(token => isWord(token, 'begin')))
  return [event, ...new Set(namesAfter(body, ['into', 'update', 'from']).sort())].join()
}
