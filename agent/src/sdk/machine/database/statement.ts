/** What `db.prepare` returns. It has only a text and settings, so an author may keep it while the connection is replaced. */
import type Driver from 'better-sqlite3'
import type { RowShape, Session } from './session.ts'
import { fromSql, toExactSql, toParameter, toSql } from './values.ts'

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
