/** Tells whether a rebuilt table still keeps unique what an index of the old one did. */
import type { Session } from './session.ts'
import { essenceOfSql } from './sql-essence.ts'

const INDEXES = `SELECT i.name, i.partial, s.sql FROM pragma_index_list(?, 'main') AS i
  LEFT JOIN main.sqlite_schema AS s ON s.type = 'index' AND s.name = i.name WHERE i."unique"`
const TERMS = `SELECT lower(name) AS "column", lower(coll) AS collation FROM pragma_index_xinfo(?, 'main') WHERE key`
const PRIMARY_KEY = `SELECT lower(name) AS "column", 'binary' AS collation FROM pragma_table_info(?, 'main') WHERE pk`

interface Term {
  /** It is null for an expression. */
  readonly column: string | null
  readonly collation: string
}

export interface UniqueKey {
  readonly name: string
  readonly terms: readonly Term[]
  readonly isPartial: boolean
  /** The terms and the condition of CREATE UNIQUE INDEX, without quotes and layout. It is null for a constraint of the table. */
  readonly definition: string | null
}

export function uniqueKeysOf(session: Session, table: string): UniqueKey[] {
  const indexes = session.sql<{ name: string; partial: number; sql: string | null }>(INDEXES)
  const keys = indexes.all(table).map(({ name, partial, sql }) => ({
    name,
    terms: session.sql<Term>(TERMS).all(name),
    isPartial: partial === 1,
    definition:
      sql &&
      essenceOfSql(sql)
        .replace(/^.*? \( /s, '')
        .replace(/["`[\]]/g, '')
        .toLowerCase(),
  }))
  // An INTEGER PRIMARY KEY has no index.
  const terms = session.sql<Term>(PRIMARY_KEY).all(table)
  return terms.length === 0
    ? keys
    : [...keys, { name: '', terms, isPartial: false, definition: null }]
}

/** In lower case. It leaves out views and virtual tables, which have no index. */
export function columnsOf(session: Session, table: string): string[] {
  return session
    .sql<string>(
      `SELECT lower(c.name) FROM main.sqlite_schema AS t, pragma_table_xinfo(t.name, 'main') AS c
       WHERE t.type = 'table' AND t.rootpage > 0 AND t.name = ?`,
    )
    .pluck()
    .all(table)
}

/** @returns whether the table has an old index, has another in its place, or needs none */
export function areKeptBy(
  session: Session,
  table: string,
  formerColumns: readonly string[],
): (old: UniqueKey) => boolean {
  const keys = uniqueKeysOf(session, table)
  const columns = columnsOf(session, table)
  const added = columns.filter(column => !formerColumns.includes(column))
  const isAdded = ({ column }: Term): boolean => column !== null && added.includes(column)
  // An index may go with its column, unless the column may have got another name.
  const isRenameCovered = added.length === 0 || keys.some(({ terms }) => terms.some(isAdded))
  return old =>
    keys.some(key => replaces(key, old)) ||
    (isRenameCovered &&
      old.terms.some(({ column }) => column !== null && !columns.includes(column)))
}

function replaces(key: UniqueKey, old: UniqueKey): boolean {
  if (key.name.toLowerCase() === old.name.toLowerCase() || key.definition === old.definition)
    return true
  const isAsStrict = ({ column, collation }: Term): boolean =>
    column !== null &&
    old.terms.some(term => term.column === column && [collation, 'binary'].includes(term.collation))
  return !key.isPartial && key.terms.every(isAsStrict)
}
