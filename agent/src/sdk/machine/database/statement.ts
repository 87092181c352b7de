/** What `db.prepare` returns. It has only a text and settings, so an author may keep it while the connection is replaced. */
import type Driver from 'better-sqlite3'
import { mayBeRoundedId } from '../../client/arguments.ts'
import { isPlainObject } from '../bad-value.ts'
import type { RowShape, Session } from './session.ts'

export class Statement {
  readonly database: object
  readonly source: string
  readonly reader: boolean
  readonly readonly: boolean
  readonly #session: Session
  #shape: RowShape = null
  #hasSafeIntegers: boolean
  #bound: unknown[] | null = null
  #iterator: Iterator<unknown> | null = null

  constructor(database: object, session: Session, source: string) {
    const { native } = session.prepare(source)
    this.database = database
    this.source = source
    this.reader = native.reader
    this.readonly = native.readonly
    this.#session = session
    this.#hasSafeIntegers = session.hasSafeIntegers
  }

  get busy(): boolean {
    return this.#iterator !== null && this.#session.iterators.has(this.#iterator)
  }

  run(...values: unknown[]): unknown {
    return this.#converted(this.#execute('run', values))
  }

  get(...values: unknown[]): unknown {
    // The driver's `get` ignores an error at the end of a statement, such as a foreign key of INSERT … RETURNING.
    if (!this.readonly) return this.all(...values)[0]
    return this.#converted(this.#execute('get', values))
  }

  all(...values: unknown[]): unknown[] {
    return this.#converted(this.#execute('all', values)) as unknown[]
  }

  iterate(...values: unknown[]): IterableIterator<unknown> {
    if (!this.readonly) return this.all(...values).values()
    const rows = this.#execute('iterate', values) as IterableIterator<unknown>
    this.#iterator = rows
    this.#session.iterators.add(rows)
    return this.#convertedRows(rows)
  }

  bind(...values: unknown[]): this {
    this.#bound = this.#parametersOf(values)
    return this
  }

  pluck(isOn = true): this {
    return this.#setShape('pluck', isOn)
  }

  raw(isOn = true): this {
    return this.#setShape('raw', isOn)
  }

  expand(isOn = true): this {
    return this.#setShape('expand', isOn)
  }

  safeIntegers(isOn = true): this {
    this.#hasSafeIntegers = isOn
    return this
  }

  columns(): Driver.ColumnDefinition[] {
    return this.#session.prepare(this.source).native.columns()
  }

  #execute(method: 'run' | 'get' | 'all' | 'iterate', values: unknown[]): unknown {
    const prepared = this.#session.prepare(this.source)
    const { native, shape, statement } = prepared
    if (!native.readonly) this.#session.beforeWrite(prepared)
    if (shape !== this.#shape) {
      if (shape !== null) native[shape](false)
      if (this.#shape !== null) native[this.#shape](true)
      prepared.shape = this.#shape
    }
    const parameters = this.#parametersOf(values)
    const { migration } = this.#session
    const run = (): unknown =>
      this.#session.attempt(this.source, () => native[method](...parameters))
    return migration && statement ? migration.observe(statement, parameters, run) : run()
  }

  #parametersOf(values: unknown[]): unknown[] {
    const { work, isLenient } = this.#session
    // A query stores nothing, and may be looking for an id that was rounded earlier.
    const convert = work === 'query' || isLenient ? toSql : toExactSql
    if (this.#bound === null) return values.map(value => toParameter(value, convert))
    if (values.length > 0) throw new TypeError('this statement has its parameters from bind()')
    return this.#bound
  }

  #setShape(shape: RowShape, isOn: boolean): this {
    if (!this.reader) throw new TypeError(`${shape}() needs a statement that returns rows`)
    if (isOn) this.#shape = shape
    else if (this.#shape === shape) this.#shape = null
    return this
  }

  #converted(result: unknown): unknown {
    return this.#hasSafeIntegers ? result : fromSql(result)
  }

  *#convertedRows(rows: IterableIterator<unknown>): Generator<unknown> {
    const { iterators } = this.#session
    const next = () => this.#session.attempt(this.source, () => rows.next())
    try {
      for (let row = next(); !row.done; row = next()) yield this.#converted(row.value)
      if (!iterators.has(rows)) throw new Error('an iterator works only until its handler returns')
    } finally {
      rows.return?.()
      iterators.delete(rows)
    }
  }
}

/** Values on their way to SQLite and back. The driver alone would change some of them in silence. */

const HALF_CHARACTER = /\p{Surrogate}/u

/** An argument of a statement: one value, a list of values, or values by name. */
function toParameter(given: unknown, convert: typeof toSql): unknown {
  if (Array.isArray(given)) return given.map(convert)
  if (!isPlainObject(given)) return convert(given)
  return Object.fromEntries(Object.entries(given).map(([name, value]) => [name, convert(value)]))
}

/** Like `toSql`, but refuses a number that may be a rounded 64-bit id. */
function toExactSql(value: unknown): unknown {
  if (typeof value !== 'number' || !mayBeRoundedId(value)) return toSql(value)
  throw new TypeError(
    `a parameter is ${value}, beyond 2^53, where numbers are rounded; pass a bigint or a string`,
  )
}

export function toSql(value: unknown): unknown {
  // The driver binds each number as REAL, so a TEXT column would get "5.0".
  if (Number.isSafeInteger(value)) return BigInt(value as number)
  if (Number.isNaN(value))
    throw new TypeError('a parameter is NaN, which SQLite would store as NULL')
  if (typeof value === 'string' && HALF_CHARACTER.test(value))
    throw new TypeError(
      'a parameter has half of a surrogate pair, which UTF-8 cannot store; call toWellFormed() on it',
    )
  // Version 13 of the driver aborts the process for a DataView, and takes a Float16Array as empty.
  if (ArrayBuffer.isView(value) && !(value instanceof Uint8Array))
    return new Uint8Array(value.buffer, value.byteOffset, value.byteLength)
  return value
}

/** Turns each bigint of a value, a row or a list of rows into a number, if that is exact. Changes its argument. */
export function fromSql(value: unknown): unknown {
  if (typeof value === 'bigint') {
    const number = Number(value)
    return Number.isSafeInteger(number) ? number : value
  }
  if (typeof value !== 'object' || value === null || value instanceof Uint8Array) return value
  if (Array.isArray(value)) return value.map(fromSql)
  const row = value as Record<string, unknown>
  for (const column of Object.keys(row)) row[column] = fromSql(row[column])
  return row
}
