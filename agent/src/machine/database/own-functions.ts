/**
 * The SQL functions and aggregates that an author has defined.
 *
 * One with the name of a built-in function overrides it for the whole connection, and the driver cannot remove it again. What
 * must never happen: an index on `lower(name)` gets an entry from the author's `lower`, which no other node can find. SQLite's
 * flag `directOnly` prevents that only for the parts of the schema that it reads after the definition. It reads views
 * and triggers anew for each statement, so they need no guard of ours.
 */
import type Driver from 'better-sqlite3'
import { isSign, namesAfter, type Token, tokenize } from '../../store/engines/sql/tokenizer.ts'
import { arityOf, callsIn, keywordOf } from './sql-calls.ts'
import { schemaOf, schemaVersionOf } from './stored-schema.ts'

/** As an arity: any number of arguments. */
export const VARARGS = -1

/** The calls in our own statements, and in those that SQLite's full-text search prepares. */
const INTERNAL_SQL = 'count(*), min(a), max(a), coalesce(a, b), total_changes()'
/** Further calls that SQLite makes for these kinds of virtual tables. */
const VIRTUAL_TABLE_SQL = new Map([
  ['rtree', 'length(a)'],
  ['rtree_i32', 'length(a)'],
  ['geopoly', 'length(a)'],
  ['fts3', 'total(a)'],
  ['fts4', 'total(a)'],
])
/** These keywords call the function of the same name. */
const KEYWORDS = ['like', 'glob', 'match', 'current_date', 'current_time', 'current_timestamp']

interface Signature {
  /** In lower case. */
  readonly name: string
  readonly arity: number
}

interface OwnFunction extends Signature {
  readonly define: (connection: Driver.Database) => void
}

export class OwnFunctions {
  readonly #defined = new Map<string, OwnFunction>()
  #builtIns: ReadonlySet<unknown> | null = null
  /** Set while the connection has an override, with the version of the schema that allowed the first one. */
  #overridden: { readonly connection: Driver.Database; readonly version: unknown } | null = null

  get hasOverrides(): boolean {
    return this.#overridden?.connection.open === true
  }

  /** The schema has changed, and may now use a function that is overridden. */
  get isOutdated(): boolean {
    if (!this.#overridden?.connection.open) return false
    return schemaVersionOf(this.#overridden.connection) !== this.#overridden.version
  }

  /** @throws Error if the function would override one that is in use */
  define(connection: Driver.Database, own: OwnFunction): void {
    const user = this.#defined.has(keyOf(own)) ? null : this.#userOf(connection, own)
    if (user !== null)
      throw new Error(
        `the SQL function ${own.name} cannot be replaced, because ${user} uses it; give your function another name`,
      )
    this.#add(connection, own)
  }

  /** Defines the functions on a new connection, apart from those that its schema no longer allows. */
  attach(connection: Driver.Database): void {
    if (this.#overridden?.connection === connection) return
    this.#overridden = null
    for (const [key, own] of this.#defined) {
      if (this.#userOf(connection, own) === null) this.#add(connection, own)
      else this.#defined.delete(key)
    }
  }

  #add(connection: Driver.Database, own: OwnFunction): void {
    if (this.#builtIns?.has(own.name))
      this.#overridden ??= { connection, version: schemaVersionOf(connection) }
    own.define(connection)
    this.#defined.set(keyOf(own), own)
  }

  /** What needs the built-in function with this signature; null if nothing does. */
  #userOf(connection: Driver.Database, own: Signature): string | null {
    const isOwn = ({ name, arity }: Signature): boolean =>
      name === own.name && (arity === own.arity || arity === VARARGS || own.arity === VARARGS)
    this.#builtIns ??= new Set(
      connection.prepare('SELECT name FROM pragma_function_list').pluck().all(),
    )
    if (own.name.startsWith('_raft_') || signaturesIn(INTERNAL_SQL).some(isOwn)) return 'raft-nginx'
    if (!this.#builtIns.has(own.name)) return null
    const user = schemaOf(connection)
      .filter(({ type }) => type === 'index' || type === 'table')
      .find(({ type, sql }) => signaturesIn(sql, type).some(isOwn))
    return user === undefined ? null : `the ${user.type} ${user.name}`
  }
}

function keyOf({ name, arity }: Signature): string {
  return `${name}/${arity}`
}

function signaturesIn(sql: string, type = ''): Signature[] {
  const tokens = tokenize(sql) ?? []
  if (keywordOf(tokens[1]) === 'virtual')
    return namesAfter(tokens, ['using']).flatMap(kind =>
      signaturesIn(VIRTUAL_TABLE_SQL.get(kind) ?? ''),
    )
  // In a table, a name at a lower depth is a type, as in `CHAR(2)`.
  const calls = callsIn(tokens).filter(({ depth }) => type !== 'table' || depth >= 2)
  // The first outer parentheses of an index follow the name of its table.
  if (type === 'index')
    calls.splice(
      calls.findIndex(({ depth }) => depth === 0),
      1,
    )
  const operators = tokens.flatMap((_, at) => operatorAt(tokens, at) ?? [])
  return [
    ...calls.map(call => ({ name: call.name, arity: arityOf(call) })),
    ...operators.map(name => ({ name, arity: VARARGS })),
  ]
}

function operatorAt(tokens: readonly Token[], at: number): string | null {
  if (isSign(tokens[at], '-') && isSign(tokens[at + 1], '>'))
    return isSign(tokens[at + 2], '>') ? '->>' : '->'
  const keyword = keywordOf(tokens[at])
  return KEYWORDS.includes(keyword) ? keyword : null
}
