import {
  commonTableExpressions,
  isSign,
  isWord,
  keywordOf,
  type Token,
  tokenize,
} from '../../../lib/pure/sql-tokenizer.ts'
import { DATE_AND_TIME_FUNCTIONS } from '../sqlite/schema.ts'

/** Why a statement is refused: a stable code, and an explanation for its author. */
export interface SqlError {
  readonly code: string
  readonly detail: string
}

type Word = Extract<Token, { kind: 'word' }>

const WRITES = ['insert', 'replace', 'update', 'delete', 'with', 'create', 'drop', 'alter']
/** SELECT and VALUES pass this check. They are refused later, like every statement that writes nothing. */
const WRITE_STATEMENTS: ReadonlySet<string> = new Set([...WRITES, 'select', 'values'])
const READ_STATEMENTS: ReadonlySet<string> = new Set(['select', 'values', 'with', 'explain'])

/** Names whose content belongs to one node's files, process or connection. */
const NODE_SPECIFIC = /^(?:sqlite_|pragma_|dbstat$|bytecode$|tables_used$|load_extension$)/
/** Names of `NODE_SPECIFIC` that queries may use: they show the schema. */
const SCHEMA =
  /^(?:sqlite_(?:schema|master|version)|pragma_(?:table_(?:x?info|list)|index_(?:x?info|list)|foreign_key_list))$/
/** Tables of the state machine itself. */
const RESERVED = /^_(?:raft|sessions)/
/** Text that `PlanCost` would take for a part of a query plan if it stood in a name. */
const LOOKS_LIKE_PLAN = /constant row|-row values clause| using (?:integer|index|covering) |=\?/

/** See transaction-plan.ts. */
export const REBUILD_ADVICE =
  'To rebuild a table, send PRAGMA foreign_keys=OFF and all steps as the statements of one request'

const RESERVED_NAME: SqlError = {
  code: 'RESERVED_NAME',
  detail: 'names that begin with _raft or _sessions are reserved for the state machine',
}

/**
 * Checks one statement of a write. Every node runs it, so it must have the same effect on all of
 * them, and it must not touch the tables of the state machine. Replicas must agree on these rules:
 * changing them needs a new version of the command.
 * @returns null if the statement is allowed
 */
export function checkWrite(sql: string): SqlError | null {
  const tokens = readTokens(sql)
  if ('code' in tokens) return tokens
  if (isWord(tokens[0], 'pragma') && isWord(tokens[1], 'legacy_alter_table')) {
    return notAllowed(
      'legacy_alter_table is not supported. Leave it out: drop the views of the table first, rename the new table rather than the old one, and create the views again',
    )
  }
  if (isWord(tokens[0], 'pragma')) {
    return notAllowed(
      `only the pragmas of foreign keys are supported, each as a statement of its own. ${REBUILD_ADVICE}`,
    )
  }
  return (
    checkFirstWord(tokens, WRITE_STATEMENTS, WRITES) ??
    checkWords(tokens, checkWrittenWord) ??
    (isRecursive(tokens)
      ? error('RECURSION', 'a WITH that reads itself may run for ever, on every node')
      : null)
  )
}

/**
 * Checks a query, which one node runs for one client.
 * @returns null if it is allowed
 */
export function checkRead(sql: string): SqlError | null {
  const tokens = readTokens(sql)
  if ('code' in tokens) return tokens
  return checkFirstWord(tokens, READ_STATEMENTS) ?? checkWords(tokens, checkReadWord)
}

function readTokens(sql: string): readonly Token[] | SqlError {
  if (sql.includes('\0')) return error('BAD_SQL', 'the statement contains a NUL character')
  return tokenize(sql) ?? error('BAD_SQL', 'a quote is not closed')
}

/** @param named in the error */
function checkFirstWord(
  tokens: readonly Token[],
  allowed: ReadonlySet<string>,
  named: readonly string[] = [...allowed],
): SqlError | null {
  const [first] = tokens
  if (first === undefined) return error('BAD_SQL', 'the statement is empty')
  if (allowed.has(keywordOf(first))) return null
  const list = named.join(', ').toUpperCase()
  return notAllowed(`a statement must begin with one of ${list}`)
}

function checkWords(
  tokens: readonly Token[],
  check: (word: Word, before: Token | undefined) => SqlError | null,
): SqlError | null {
  for (const [at, token] of tokens.entries()) {
    const problem = token.kind === 'word' ? check(token, tokens[at - 1]) : null
    if (problem !== null) return problem
  }
  return null
}

function checkWrittenWord({ word, quoted }: Word, before: Token | undefined): SqlError | null {
  if (RESERVED.test(word)) return RESERVED_NAME
  if (NODE_SPECIFIC.test(word)) {
    return error('NON_DETERMINISTIC', `${word.slice(0, 32)} differs between nodes`)
  }
  if (word === 'temp' || word === 'temporary') {
    return notAllowed(
      'temporary tables are not allowed: snapshots do not contain them; use an ordinary table',
    )
  }
  if (quoted) {
    if (!LOOKS_LIKE_PLAN.test(word)) return null
    return error(
      'BAD_NAME',
      `"${word.slice(0, 32)}" looks like a part of a query plan; pass it as a parameter, or choose another name`,
    )
  }
  if (word === 'rollback') return notAllowed('ROLLBACK would undo other commands; use ABORT')
  if (word === 'deferred')
    return notAllowed('deferred constraints are not allowed; declare them INITIALLY IMMEDIATE')
  if (word !== 'virtual' || !isWord(before, 'create')) return null
  return notAllowed('virtual tables are not allowed: snapshots do not contain their data')
}

function checkReadWord({ word }: Word): SqlError | null {
  if (RESERVED.test(word)) return RESERVED_NAME
  if (!NODE_SPECIFIC.test(word) || SCHEMA.test(word)) return null
  return error('NOT_SHOWN', `${word.slice(0, 32)} is not available to queries`)
}

/** SQLite does not require the keyword RECURSIVE. */
function isRecursive(tokens: readonly Token[]): boolean {
  return commonTableExpressions(tokens).some(({ name, body }) =>
    body.some(token => isWord(token, name)),
  )
}

function notAllowed(detail: string): SqlError {
  return error('STATEMENT_NOT_ALLOWED', detail)
}

function error(code: string, detail: string): SqlError {
  return { code, detail }
}

/**
 * Why SQLite refuses an index on `date(x)` and the like; null if the statement creates no such index.
 *
 * The index would have to keep the same entry for a row for ever. But `date('now')` changes, a row may contain the text
 * `now`, and newer versions of SQLite know more formats of a time.
 */
export function dateIndexProblem(sql: string): string | null {
  const tokens = tokenize(sql) ?? []
  const isIndex = isWord(tokens[0], 'create') && tokens.slice(1, 3).some(at => isWord(at, 'index'))
  // With IF NOT EXISTS, SQLite does not look at the columns if there is such an index.
  if (!isIndex || tokens.some(token => isWord(token, 'exists'))) return null
  const name = DATE_AND_TIME_FUNCTIONS.find(word =>
    tokens.some((token, at) => {
      // A table may have this name too.
      const isCall = isSign(tokens[at + 1], '(') && !isWord(tokens[at - 1], 'on')
      return isCall && isWord(token, word)
    }),
  )
  if (name === undefined) return null
  return `an index cannot use ${name}(), whose result can change. If the column has times like 2026-01-31 12:00:00, index substr(column, 1, 10) for the date; otherwise store the result in a column of its own and index that`
}
