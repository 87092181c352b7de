/**
 * The SQL functions and aggregates that an author has defined.
 *
 * One with the name of a built-in function overrides it for the whole connection, and the driver cannot remove it again. What
 * must never happen: an index on `lower(name)` gets an entry from the author's `lower`, which no other node can find. SQLite's
 * flag `directOnly` prevents that only for the parts of the schema that it reads after the definition. It reads views
 * and triggers anew for each statement, so they need no guard of ours.
 *
 * A query stores nothing, so it may replace a function that the schema needs only for writes, as in a CHECK. Commands must then
 * get another connection, where that function is the built-in one.
 */
import type Driver from 'better-sqlite3'
import { assert } from '../../../lib/pure/assert.ts'
import {
  isSign,
  keywordOf,
  namesAfter,
  type Token,
  tokenize,
} from '../../../lib/pure/sql-tokenizer.ts'
import { arityOf, callsIn } from './sql-calls.ts'
import { type SchemaEntry, schemaOf, schemaVersionOf } from './stored-schema.ts'

/** The arity of a function that takes any number of arguments. */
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
  /** The name is in lower case. */
  readonly name: string
  readonly arity: number
}

export interface OwnFunction extends Signature {
  /** `volatile`: a scalar function that is not declared as deterministic. */
  readonly kind: 'deterministic' | 'volatile' | 'aggregate'
  readonly define: (connection: Driver.Database, flags: { directOnly: boolean }) => void
}

/** Says which handlers may use a function. */
type Scope = 'all' | 'queries'

export class OwnFunctions {
  readonly #defined: Record<Scope, Map<string, OwnFunction>> = {
    all: new Map(),
    queries: new Map(),
  }
  #builtIns: ReadonlySet<unknown> | null = null
  /** The connection that has an override, with the version of the schema that allowed the first one. */
  #overridden: { readonly connection: Driver.Database; readonly version: unknown } | null = null
  #servesOnlyQueries = false

  get hasOverrides(): boolean {
    return this.#overridden?.connection.open === true
  }

  /** The connection has a function that only queries may use. */
  get servesOnlyQueries(): boolean {
    return this.#servesOnlyQueries && this.hasOverrides
  }

  /** The schema has changed, and may now use a function that is overridden. */
  get isOutdated(): boolean {
    if (!this.#overridden?.connection.open) return false
    return schemaVersionOf(this.#overridden.connection) !== this.#overridden.version
  }

  /** @throws Error if the function would override one that is in use */
  define(connection: Driver.Database, own: OwnFunction, isQuery: boolean): void {
    const scopes: readonly Scope[] = isQuery ? ['all', 'queries'] : ['all']
    const scope =
      scopes.find(each => this.#defined[each].get(keyOf(own))?.kind === own.kind) ??
      scopes.find(each => this.#userOf(connection, own, each) === null)
    if (scope === undefined) {
      const user = this.#userOf(connection, own, isQuery ? 'queries' : 'all')
      throw new Error(
        `the SQL function ${own.name} cannot be replaced, because ${user} uses it; give your function another name`,
      )
    }
    this.#add(connection, own, scope)
  }

  /** Defines the functions on a new connection, apart from those that its schema no longer allows. */
  attach(connection: Driver.Database): void {
    if (this.#overridden?.connection === connection) return
    this.#overridden = null
    this.#servesOnlyQueries = false
    this.#addAgain(connection, 'all')
  }

  /** Call it before each handler. */
  prepare(connection: Driver.Database, isQuery: boolean): void {
    if (!isQuery) assert(!this.#servesOnlyQueries, "no write meets a query's function")
    else if (!this.#servesOnlyQueries) this.#addAgain(connection, 'queries')
  }

  #addAgain(connection: Driver.Database, scope: Scope): void {
    for (const [key, own] of this.#defined[scope]) {
      if (this.#userOf(connection, own, scope) === null) this.#add(connection, own, scope)
      else this.#defined[scope].delete(key)
    }
  }

  #add(connection: Driver.Database, own: OwnFunction, scope: Scope): void {
    if (this.#builtIns?.has(own.name))
      this.#overridden ??= { connection, version: schemaVersionOf(connection) }
    this.#servesOnlyQueries ||= scope === 'queries'
    // No view or trigger may depend on a function that other nodes and exports lack. But if a table uses the name, the flag would
    // make SQLite take the schema for corrupt when it reads it again.
    const flags = { directOnly: scope === 'all' }
    own.define(connection, flags)
    // SQLite prepares cached statements anew only if a definition replaces one with the same arity.
    if (own.arity === VARARGS) own.define(connection, flags)
    this.#defined[scope === 'all' ? 'queries' : 'all'].delete(keyOf(own))
    this.#defined[scope].set(keyOf(own), own)
  }

  /** Names what needs the built-in function with this signature in these handlers. Returns null if nothing does. */
  #userOf(connection: Driver.Database, own: OwnFunction, scope: Scope): string | null {
    const isOwn = ({ name, arity }: Signature): boolean =>
      name === own.name && (arity === own.arity || arity === VARARGS || own.arity === VARARGS)
    this.#builtIns ??= new Set(
      connection.prepare('SELECT name FROM pragma_function_list').pluck().all(),
    )
    if (own.name.startsWith('_raft_') || signaturesIn(INTERNAL_SQL).some(isOwn)) return 'raft-nginx'
    if (!this.#builtIns.has(own.name)) return null
    const neededBy = (entry: SchemaEntry): Signature[] =>
      scope === 'all' ? signaturesIn(entry.sql, entry.type) : neededInQueries(entry, own)
    const user = schemaOf(connection)
      .filter(({ type }) => type === 'index' || type === 'table')
      .find(entry => neededBy(entry).some(isOwn))
    return user === undefined ? null : `the ${user.type} ${user.name}`
  }
}

/**
 * Leaves out the calls that only a write makes: those of checks, defaults and stored columns. SQLite must still be able to parse
 * them, which it cannot with an aggregate, or with a volatile function in a generated column.
 */
function neededInQueries({ type, sql }: SchemaEntry, { kind }: OwnFunction): Signature[] {
  const tokens = tokenize(sql) ?? []
  if (type !== 'table' || kind === 'aggregate' || keywordOf(tokens[1]) === 'virtual')
    return signaturesIn(sql, type)
  const generated = callsIn(tokens).filter(({ name }) => name === 'as')
  return generated.flatMap(({ args }) => {
    const end = args.at(-1)?.end ?? 0
    const isStored = keywordOf(tokens.find(({ start }) => start > end)) === 'stored'
    if (isStored && kind === 'deterministic') return []
    return signaturesIn(sql.slice(args[0]?.tokens[0]?.start, end))
  })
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
