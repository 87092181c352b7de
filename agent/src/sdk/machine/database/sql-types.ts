/**
 * The types of a handler's `db`. They fit wherever those of better-sqlite3 are expected, as in `drizzle(db)`. They are not
 * imported from there, because a program that has no `@types/better-sqlite3` must compile too.
 */

/**
 * The state machine's SQLite database, with the interface of better-sqlite3. It works only until the handler returns.
 * @example
 * const ownerOf = (db: Database, seat: string) =>
 *   db.prepare<[string], { who: string }>('SELECT who FROM seats WHERE seat = ?').get(seat)?.who
 */
export interface Database extends Unavailable {
  readonly name: string
  readonly open: boolean
  readonly memory: boolean
  /** This is true in a query. */
  readonly readonly: boolean
  readonly inTransaction: boolean
  /** Statements are cached by their text, so call this wherever you need one. */
  prepare<Values extends unknown[] | NonNullable<unknown> = unknown[], Row = unknown>(
    sql: string,
  ): Values extends unknown[] ? Statement<Values, Row> : Statement<[Values], Row>
  /** Runs several statements, without parameters. */
  exec(sql: string): this
  /** Makes a part of a command that can fail alone. The whole command is a transaction already. */
  transaction<Part extends AnyFunction>(part: Part): Transaction<Part>
  pragma(text: string, options?: { simple?: boolean | undefined }): unknown
  /** Defines an SQL function on this node. Call it in each handler that uses the function. */
  function(name: string, run: AnyFunction): this
  function(name: string, options: object, run: AnyFunction): this
  /** Defines an aggregate on this node. Call it in each handler that uses the aggregate. */
  aggregate(name: string, options: object): this
  /** The setting holds until the handler returns. */
  defaultSafeIntegers(isOn?: boolean): this
}

/** These methods throw. */
type Unavailable = Record<
  'backup' | 'close' | 'loadExtension' | 'serialize' | 'table' | 'unsafeMode',
  () => never
>

export type AnyFunction = (...values: never[]) => unknown

type Wrapped<Part extends AnyFunction> = (
  ...values: Part extends (...values: infer Values) => unknown ? Values : never
) => ReturnType<Part>

type Transaction<Part extends AnyFunction> = Wrapped<Part> &
  Record<'default' | 'deferred' | 'immediate' | 'exclusive', Wrapped<Part>>

interface Statement<Values extends unknown[], Row> {
  readonly database: Database
  readonly source: string
  readonly reader: boolean
  readonly readonly: boolean
  readonly busy: boolean
  get(...values: Values): Row | undefined
  all(...values: Values): Row[]
  iterate(...values: Values): IterableIterator<Row>
  run(...values: Values): { changes: number; lastInsertRowid: number | bigint }
  bind(...values: Values): this
  /** Each row is its first column. */
  pluck(isOn?: boolean): this
  /** Each row is an array. */
  raw(isOn?: boolean): this
  /** Each row has an object for each table. */
  expand(isOn?: boolean): this
  /** Each integer is a `bigint`. Without this, an integer is a `bigint` only if a number cannot hold it. */
  safeIntegers(isOn?: boolean): this
  columns(): ({ name: string } & Record<'column' | 'table' | 'database' | 'type', string | null>)[]
}
