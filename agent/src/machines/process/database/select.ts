/** An operator's SQL, for `machine query`. */
import type Database from 'better-sqlite3'
import { firstWord } from '../../../lib/pure/sql-tokenizer.ts'
import { SELECT_LIMITS, type SqlRows } from '../../../types/machine-data.ts'

/** The first word is checked before SQLite sees the text, because a pragma acts as soon as it is prepared. */
const READS = ['select', 'with', 'values']
const PLAN = /^\s*explain\s+query\s+plan\s/i
const ONLY_READS =
  'only one SELECT is allowed; to change rows, use "machine query --write". A pragma can be read like a table: SELECT * FROM pragma_table_info(\'NAME\')'

/** @throws Error for the operator */
export function select(
  db: Database.Database,
  sql: string,
  rewrite = (text: string): string => text,
): SqlRows {
  if (!READS.includes(firstWord(sql.replace(PLAN, '')) ?? '')) throw new Error(ONLY_READS)
  const statement = db.prepare<[], unknown[]>(rewrite(sql))
  if (!statement.readonly) throw new Error(ONLY_READS)
  // Even a SELECT can write, as that from pragma_optimize.
  db.exec('BEGIN')
  try {
    const rows = rowsOf(statement.safeIntegers().raw().iterate())
    return { columns: statement.columns().map(({ name }) => name), rows }
  } finally {
    if (db.inTransaction) db.exec('ROLLBACK')
  }
}

function rowsOf(found: Iterable<unknown[]>): SqlRows['rows'] {
  const rows: SqlRows['rows'] = []
  let bytes = 0
  for (const values of found) {
    const row = values.map(asJson)
    bytes += Buffer.byteLength(JSON.stringify(row))
    if (rows.push(row) > SELECT_LIMITS.rows || bytes > SELECT_LIMITS.resultBytes)
      throw new Error(
        `the result exceeds ${SELECT_LIMITS.rows} rows or ${SELECT_LIMITS.resultBytes / 2 ** 20} MiB; add a LIMIT, or use "machine export"`,
      )
  }
  return rows
}

function asJson(value: unknown): string | number | null {
  if (Buffer.isBuffer(value)) return `x'${value.toString('hex')}'`
  if (value === null || typeof value === 'string') return value
  const number = Number(value)
  const isExact = typeof value === 'bigint' ? Number.isSafeInteger(number) : Number.isFinite(number)
  return isExact ? number : String(value)
}
