/** Turns a violated constraint into a rejection that names it. */
import { namesAfter, tokenize } from '../../../lib/pure/sql-tokenizer.ts'
import { Rejection } from '../contract/rejection.ts'
import type { Session } from './session.ts'

/** These constraints depend on other rows, and give 409. Any other violation is a mistake in the request itself. */
const CONFLICT = /_(?:UNIQUE|PRIMARYKEY|ROWID|FOREIGNKEY)$/

interface ForeignKey {
  readonly child: string
  readonly id: number
  readonly parent: string
  readonly sql: string
}

/** These statements call no function, since an author may have replaced it. */
const FOREIGN_KEYS = `
  SELECT t.name AS child, k.id, k."table" AS parent, t.sql
  FROM sqlite_schema AS t, pragma_foreign_key_list(t.name) AS k WHERE t.type = 'table' GROUP BY t.name, k.id`
const COLUMNS = 'SELECT "from" FROM pragma_foreign_key_list(?) WHERE id = ? ORDER BY seq'

/** Returns null if the error is no violation of a constraint. */
export function violationOf(thrown: unknown, session: Session): Rejection | null {
  // Libraries such as Drizzle wrap the driver's error.
  const error = [thrown, (thrown as Error | null)?.cause].find(isViolation)
  if (error === undefined) return null
  const code = error.code.replace('SQLITE_', '')
  const keys =
    error.message === 'FOREIGN KEY constraint failed' ? suspectedKeys(error, session) : ''
  const message = keys === '' ? error.message : `${error.message}: ${keys}`
  return new Rejection(code, { status: keys !== '' || CONFLICT.test(code) ? 409 : 422, message })
}

function isViolation(error: unknown): error is Error & { code: string } {
  return (
    error instanceof Error && 'code' in error && String(error.code).startsWith('SQLITE_CONSTRAINT')
  )
}

/** SQLite only counts violations of foreign keys, so this lists the keys that the statement can have violated. */
function suspectedKeys(error: Error, session: Session): string {
  const { failure } = session
  const tokens = failure?.error === error ? tokenize(failure.sql) : null
  const isSuspect = ({ child, parent, sql }: ForeignKey): boolean => {
    if (tokens === null) return /deferred/i.test(sql)
    return (
      namesAfter(tokens, ['into', 'update']).includes(child.toLowerCase()) ||
      namesAfter(tokens, ['from', 'update']).includes(parent.toLowerCase())
    )
  }
  const keys = session.sql<ForeignKey>(FOREIGN_KEYS).all().filter(isSuspect)
  const columns = session.sql<string>(COLUMNS).pluck()
  return keys
    .map(
      ({ child, id, parent }) =>
        `${child}(${columns.all(child, id).join(', ')}) REFERENCES ${parent}`,
    )
    .join(', or ')
}
