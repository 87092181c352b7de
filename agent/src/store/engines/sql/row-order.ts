import type { Database } from 'better-sqlite3'
import { parsedOrNull } from '../../../lib/pure/parsed-or-null.ts'
import {
  isSign,
  isWord,
  keywordOf,
  type Token,
  type Tokens,
  wordOf,
} from '../../../lib/pure/sql-tokenizer.ts'
import { storedTable } from '../../../sdk/machine/database/stored-schema.ts'
import { quoteName } from '../sqlite/database.ts'

/** Words that end the FROM clause of a SELECT. */
const AFTER_SOURCES: ReadonlySet<string> = new Set([
  ...['where', 'group', 'having', 'window', 'order', 'limit', 'union', 'except', 'intersect'],
])
const COMPOUND: ReadonlySet<string> = new Set(['union', 'except', 'intersect'])
/** Words that can follow the name of a table and are not its alias. */
const NO_ALIAS: ReadonlySet<string> = new Set([
  ...AFTER_SOURCES,
  ...['on', 'using', 'join', 'inner', 'left', 'right', 'full', 'outer', 'cross', 'natural'],
  ...['indexed', 'not', 'returning'],
])

/**
 * Adds an ORDER BY to a statement that stores or deletes rows in the order in which SQLite finds them.
 * That order belongs to the query plan, so it may change with the version of SQLite:
 *
 *     INSERT INTO copies(name) SELECT name FROM users WHERE age > 30
 *
 * gives the copies their ids in the order of `users`, or in that of an index on `age`. With
 * `ORDER BY users.rowid` at its end, all versions give the same ids. A statement with an order of its
 * own gets the same terms behind it, for rows that are equal in that order.
 *
 * Called before the command is in the log.
 * @param texts tokens of the statement, and of each view that it uses
 * @returns the statement itself if its rows have no order, or if none can be added
 */
export function withRowOrder(db: Database, sql: string, texts: readonly Tokens[]): string {
  const [tokens = []] = texts
  const isLimited = isWord(tokens[0], 'delete') || isWord(tokens[0], 'update')
  const candidates = isLimited ? orderOfLimited(tokens) : orderOfInserted(db, sql, texts)
  for (const { at, text } of candidates) {
    // On a line of its own: a comment may end the line before.
    const ordered = `${sql.slice(0, at).trimEnd()}\n${text} ${sql.slice(at)}`.trimEnd()
    if (canPrepare(db, ordered)) return ordered
  }
  return sql
}

interface Addition {
  /** place in the statement */
  readonly at: number
  readonly text: string
}

/** `DELETE FROM t LIMIT 10` deletes the first ten rows that SQLite finds. */
function orderOfLimited(tokens: Tokens): readonly Addition[] {
  const outer = outerTokens(tokens)
  const limit = outer.find(token => isWord(token, 'limit'))
  if (limit === undefined) return []
  const hasOrder = outer.some(token => isWord(token, 'order'))
  return [{ at: limit.start, text: hasOrder ? ', rowid' : 'ORDER BY rowid' }]
}

/** For `INSERT … SELECT` and `CREATE TABLE … AS SELECT`: the best order first. */
function orderOfInserted(db: Database, sql: string, texts: readonly Tokens[]): readonly Addition[] {
  const [tokens = []] = texts
  const outer = outerTokens(tokens)
  const from = outer.findIndex(token => isWord(token, 'select'))
  const isWrite = outer.some(token => isWord(token, 'into')) || isWord(tokens[0], 'create')
  if (from === -1 || !isWrite || isWord(tokens[1], 'trigger') || isWord(tokens[1], 'view'))
    return []
  const select = outer.slice(from, endOfSelect(outer, from))
  const end = outer[from + select.length]?.start ?? sql.length
  const at = select.find(token => isWord(token, 'limit'))?.start ?? end
  const separator = select.some(token => isWord(token, 'order')) ? ', ' : 'ORDER BY '
  return termsOf(db, sql, { texts, select, end }).map(terms => ({ at, text: separator + terms }))
}

interface Select {
  readonly texts: readonly Tokens[]
  /** tokens of the SELECT that are not in parentheses */
  readonly select: Tokens
  /** place in the statement after the SELECT */
  readonly end: number
}

function termsOf(db: Database, sql: string, { texts, select, end }: Select): readonly string[] {
  const [tokens = [], ...views] = texts
  const isCompound = select.some(token => COMPOUND.has(wordOf(token)))
  const from = select.findIndex(token => isWord(token, 'from'))
  if (from === -1 && !isCompound) return []
  // A subquery or a view that is ordered gives its order to the rows.
  const hasInnerOrder = countOrders([tokens, ...views].flat()) > countOrders(select)
  const all = hasInnerOrder
    ? []
    : allColumns(db, sql.slice(select[0]?.start, end), withClause(sql, tokens))
  if (isCompound || isWord(select[1], 'distinct')) return all
  const group = select.findIndex(token => isWord(token, 'group'))
  if (group !== -1) return [groupTerms(sql, select.slice(group), end), ...all]
  const inFrom = tokens.slice(tokens.indexOf(select[from] as Token))
  const sources = sourcesOf(sql, inFrom, end)
  // A function such as json_each has an order of its own.
  if (sources.length === 1 && sources[0]?.kind === 'function') return []
  const terms = sources.map(source => keyOf(db, source))
  return terms.includes(null) ? all : [terms.join(', '), ...all]
}

function countOrders(tokens: Tokens): number {
  return tokens.filter(token => isWord(token, 'order')).length
}

/** The expressions of GROUP BY. */
function groupTerms(sql: string, group: Tokens, end: number): string {
  const [, by] = group
  const next = group.find((token, at) => at > 1 && AFTER_SOURCES.has(wordOf(token)))
  return sql.slice((by?.start ?? 0) + 'by'.length, next?.start ?? end).trim()
}

/** One element of a FROM clause. */
type Source =
  | {
      readonly kind: 'table'
      readonly table: string
      /** its alias or its name, as it is written */
      readonly name: string
    }
  | { readonly kind: 'function' | 'subquery' }

/** @param tokens from FROM on */
function sourcesOf(sql: string, tokens: Tokens, end: number): readonly Source[] {
  const sources: Source[] = []
  let depth = 0
  for (const [at, token] of tokens.entries()) {
    if (token.start >= end || (depth === 0 && AFTER_SOURCES.has(keywordOf(token)))) break
    if (isSign(token, '(')) depth += 1
    if (isSign(token, ')')) depth -= 1
    const begins = isWord(token, 'from') || isWord(token, 'join') || isSign(token, ',')
    if (depth === 0 && begins) sources.push(sourceAt(sql, tokens, at + 1))
  }
  return sources
}

function sourceAt(sql: string, tokens: Tokens, at: number): Source {
  const place = isSign(tokens[at + 1], '.') ? at + 2 : at
  const table = tokens[place]
  const next = tokens[place + 1]
  if (table?.kind !== 'word') return { kind: 'subquery' }
  if (isSign(next, '(')) return { kind: 'function' }
  const isAlias = next?.kind === 'word' && (next.quoted || !NO_ALIAS.has(next.word))
  const named = isWord(next, 'as') ? place + 2 : isAlias ? place + 1 : place
  return { kind: 'table', table: table.word, name: textAt(sql, tokens, named) }
}

/** The columns that identify a row of a table; null for views and others that have none. */
function keyOf(db: Database, source: Source): string | null {
  if (source.kind !== 'table') return null
  const table = storedTable(db, source.table)?.name
  if (table === undefined) return null
  if (canPrepare(db, `SELECT rowid FROM ${quoteName(table)}`)) return `${source.name}.rowid`
  const columns = db
    .prepare<[string], string>('SELECT name FROM pragma_table_info(?) WHERE pk > 0 ORDER BY pk')
    .pluck()
    .all(table)
  return columns.map(name => `${source.name}.${quoteName(name)}`).join(', ')
}

/** A token as it is written, with its quotes. */
function textAt(sql: string, tokens: Tokens, at: number): string {
  const text = sql.slice(tokens[at]?.start, tokens[at + 1]?.start)
  return (
    /^(?:"(?:[^"]|"")*"|`(?:[^`]|``)*`|\[[^\]]*\]|'(?:[^']|'')*'|[^\s/-]+)/.exec(text)?.[0] ?? text
  )
}

/** All columns of the result, in their order: rows that are equal in them are the same. */
function allColumns(db: Database, select: string, withClause: string): readonly string[] {
  const columns = parsedOrNull(() => db.prepare(`${withClause} ${select}`).columns())
  return columns === null ? [] : [columns.map((_, at) => `${at + 1} COLLATE BINARY`).join(', ')]
}

/** The text before INSERT or REPLACE: common table expressions that the SELECT may use. */
function withClause(sql: string, tokens: Tokens): string {
  if (!isWord(tokens[0], 'with')) return ''
  const insert = outerTokens(tokens).find(
    token => isWord(token, 'insert') || isWord(token, 'replace'),
  )
  return insert === undefined ? '' : sql.slice(0, insert.start)
}

/** Place in `outer` after a SELECT: RETURNING, ON CONFLICT, a semicolon or the end. */
function endOfSelect(outer: Tokens, from: number): number {
  const end = outer.findIndex(
    (token, at) =>
      at > from &&
      (isWord(token, 'returning') ||
        isSign(token, ';') ||
        (isWord(token, 'on') && isWord(outer[at + 1], 'conflict'))),
  )
  return end === -1 ? outer.length : end
}

/** The tokens that are not in parentheses. Quoted names are left out, so that none is taken for a keyword. */
function outerTokens(tokens: Tokens): Tokens {
  let depth = 0
  return tokens.filter(token => {
    if (isSign(token, '(')) depth += 1
    const isOuter = depth === 0 && !(token.kind === 'word' && token.quoted)
    if (isSign(token, ')')) depth -= 1
    return isOuter
  })
}

function canPrepare(db: Database, sql: string): boolean {
  return parsedOrNull(() => db.prepare(sql)) !== null
}
