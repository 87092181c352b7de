import type { Database, Statement } from 'better-sqlite3'
import { isWord, tokenize } from '../../../lib/pure/sql-tokenizer.ts'

export interface QueryRequest {
  readonly sql: string
  readonly params: unknown[]
}

export type QueryResponse =
  { readonly kind: 'rows'; readonly columns: string[]; readonly rows: unknown[][] } | QueryRefusal

export interface QueryRefusal {
  readonly kind: 'refused'
  readonly code: string
  readonly detail: string
}

/** What query-child.ts offers. All calls of one process name the same file. */
export interface QueryCalls {
  query(file: string, request: QueryRequest): QueryResponse
}

interface QueryOptions {
  /** Largest result, bytes; no limit by default. */
  readonly resultBytesMax?: number
  /** Called with a valid, read-only query before it runs. @returns why it must not run, or null */
  readonly check?: () => QueryRefusal | null
}

const ROWS_MAX = 10_000

const NOT_READ_ONLY: QueryRefusal = {
  kind: 'refused',
  code: 'STATEMENT_NOT_ALLOWED',
  detail: 'a query must only read; send statements that write to /fsm/sql/execute',
}
const RESULT_TOO_LARGE: QueryRefusal = {
  kind: 'refused',
  code: 'RESULT_TOO_LARGE',
  detail: 'the result is too large; read it in parts with LIMIT and OFFSET',
}

export const OUT_OF_MEMORY: QueryRefusal = {
  kind: 'refused',
  code: 'QUERY_OUT_OF_MEMORY',
  detail: 'the query needs too much memory; read fewer rows at once, or sort them by an index',
}

/** Runs one query. Errors of SQLite and of the driver become a refusal. */
export function runQuery(
  db: Database,
  { sql, params }: QueryRequest,
  { resultBytesMax = Number.POSITIVE_INFINITY, check = () => null }: QueryOptions = {},
): QueryResponse {
  try {
    const statement = db.prepare<unknown[], unknown[]>(sql)
    // SQLite calls EXPLAIN of a write a write too, although it runs nothing.
    const onlyReads = statement.readonly || isWord(tokenize(sql)?.[0], 'explain')
    if (!statement.reader || !onlyReads) return NOT_READ_ONLY
    return check() ?? readRows(statement, params, resultBytesMax)
  } catch (error) {
    const { code = 'BAD_STATEMENT', message } = error as NodeJS.ErrnoException
    // Version 13 of the driver reports the second if it cannot copy a blob.
    if (code === 'SQLITE_NOMEM' || code === 'ERR_MEMORY_ALLOCATION_FAILED') return OUT_OF_MEMORY
    return { kind: 'refused', code, detail: message }
  }
}

function readRows(
  statement: Statement<unknown[], unknown[]>,
  params: readonly unknown[],
  bytesMax: number,
): QueryResponse {
  const rows: unknown[][] = []
  let bytes = 0
  const found = statement.raw().safeIntegers()
  for (const row of found.iterate(...params)) {
    for (const value of row) bytes += bytesOf(value)
    if (rows.push(row) > ROWS_MAX || bytes > bytesMax) return RESULT_TOO_LARGE
  }
  return { kind: 'rows', columns: statement.columns().map(column => column.name), rows }
}

function bytesOf(value: unknown): number {
  return typeof value === 'string' || value instanceof Uint8Array ? value.length + 8 : 8
}
