/**
 * Makes `'now'` and `CURRENT_TIMESTAMP` in a module's SQL follow the cluster's time. SQLite reads the host's clock, and the
 * driver cannot give it another one. So its date functions are replaced, but only once that clock is wrong: the
 * replacements are many times slower.
 */
import Database from 'better-sqlite3'
import { CLOCK_TOLERANCE_MS, type ClusterClock } from '../../../../shared/lib/cluster-time.ts'
import { agentClock } from '../process/real-clocks.ts'

/** The functions of sqlite.org/lang_datefunc.html that take a time and modifiers, with the position of the time. */
const WITH_MODIFIERS = { date: 0, time: 0, datetime: 0, julianday: 0, unixepoch: 0, strftime: 1 }
/** The keywords, with the functions that they stand for. */
const KEYWORDS = { current_date: 'date', current_time: 'time', current_timestamp: 'datetime' }
/** An index may use a date function only if it is deterministic. */
const OPTIONS = { deterministic: true, varargs: true, safeIntegers: true }

/** The definitions of all indexes, and of the tables with a generated column. */
const COMPUTED_SQL = `
  SELECT sql FROM sqlite_schema AS s WHERE sql IS NOT NULL AND (type = 'index' OR type = 'table' AND rootpage > 0
    AND EXISTS (SELECT 1 FROM pragma_table_xinfo(s.name) WHERE hidden IN (2, 3)))`

export class SqlClock {
  readonly #clock: Pick<ClusterClock, 'ms' | 'hostOffsetMs'>
  readonly #replaced = new WeakSet<Database.Database>()
  /** A connection that still has SQLite's own functions, and its statements by their text. */
  #original: Database.Database | null = null
  readonly #calls = new Map<string, Database.Statement>()
  #now = ''

  constructor(clock: Pick<ClusterClock, 'ms' | 'hostOffsetMs'>) {
    this.#clock = clock
  }

  /** Call it each time before the connection is used. If the host's clock is wrong, `'now'` is the time of this call. */
  set(db: Database.Database): void {
    if (!this.#replaced.has(db)) {
      if (Math.abs(this.#clock.hostOffsetMs()) <= CLOCK_TOLERANCE_MS) return
      this.#replaceFunctions(db)
      this.#replaced.add(db)
    }
    this.#now = new Date(this.#clock.ms()).toISOString()
  }

  #replaceFunctions(db: Database.Database): void {
    const computed = db.prepare(COMPUTED_SQL).pluck().all().join('\n')
    const replace = (name: string, withoutNow: (args: unknown[]) => unknown[]): void => {
      // SQLite's own function refuses 'now' in an index. A replacement could not, and the entry would never be found again.
      if (new RegExp(`\\b${name}\\W?\\s*\\(`, 'i').test(computed)) return
      db.function(name, OPTIONS, (...args: unknown[]) => this.#call(name, withoutNow(args)))
    }
    for (const [name, at] of Object.entries(WITH_MODIFIERS))
      replace(name, args => this.#withTimeAt(at, args))
    replace('timediff', args => args.map(time => (isWord(time, /^now$/i) ? this.#now : time)))
    for (const [keyword, name] of Object.entries(KEYWORDS))
      db.function(keyword, () => this.#call(name, [this.#now]))
  }

  /** No time means the present one, and so does the modifier `subsec` in its place. */
  #withTimeAt(at: number, args: unknown[]): unknown[] {
    if (args.length === at || isWord(args[at], /^subsec(?:ond)?$/i))
      return args.toSpliced(at, 0, this.#now)
    return isWord(args[at], /^now$/i) ? args.with(at, this.#now) : args
  }

  #call(name: string, args: readonly unknown[]): unknown {
    const sql = `SELECT ${name}(${args.map(() => '?').join()})`
    this.#original ??= new Database(':memory:')
    const statement = this.#calls.get(sql) ?? this.#original.prepare(sql).pluck().safeIntegers()
    this.#calls.set(sql, statement)
    return statement.get(...args)
  }
}

function isWord(value: unknown, word: RegExp): boolean {
  return typeof value === 'string' && word.test(value)
}

/** The one of a module's process. */
export const sqlClock: SqlClock = new SqlClock(agentClock)
