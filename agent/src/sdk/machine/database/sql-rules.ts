/** Refuses the statements that would escape a handler's transaction, or the replicated file. */
import {
  changesSchema,
  firstWord,
  isSign,
  isWord,
  keywordOf,
  nameAt,
  startOf,
  type Token,
  tokenize,
  wordOf,
} from '../../../lib/pure/sql-tokenizer.ts'

const IS_TRANSACTION =
  'each command or migration is one transaction already. Throw to undo it, or use db.transaction() for a part'
const ONE_FILE = 'a state machine has one database file, which the cluster manages'
const REASONS = new Map([
  ['begin', IS_TRANSACTION],
  ['commit', IS_TRANSACTION],
  ['end', IS_TRANSACTION],
  ['rollback', IS_TRANSACTION],
  ['attach', ONE_FILE],
  ['detach', ONE_FILE],
  ['vacuum', `${ONE_FILE}. Remove the statement; SQLite reuses free pages without it`],
])

/** These pragmas are allowed, because they only read, or their effect belongs to the transaction. */
const PRAGMAS = new Set(
  `application_id collation_list compile_options defer_foreign_keys foreign_key_check foreign_key_list freelist_count
  function_list index_info index_list index_xinfo integrity_check module_list optimize page_count quick_check table_info
  table_list table_xinfo user_version`.split(/\s+/),
)
/** These pragmas may be read, but not set. */
const SETTINGS = new Set(['encoding', 'foreign_keys', 'page_size', 'schema_version'])

/** A migration may turn these on, until its end. */
export const MIGRATION_SWITCHES: readonly string[] = ['legacy_alter_table', 'recursive_triggers']
/**
 * Settings that a migration may read, and change without an effect. Most concern only speed or the file. Migrations always
 * run without foreign keys, and the driver never makes the schema writable.
 */
const IGNORED_SETTINGS = new Set(
  `analysis_limit auto_vacuum automatic_index busy_timeout cache_size cache_spill cell_size_check checkpoint_fullfsync
  count_changes default_cache_size encoding foreign_keys fullfsync journal_mode journal_size_limit legacy_file_format
  locking_mode mmap_size page_size read_uncommitted secure_delete soft_heap_limit synchronous temp_store threads
  trusted_schema wal_autocheckpoint writable_schema`.split(/\s+/),
)
/** Pragmas that would act even without a value. */
const IGNORED_ACTIONS = new Set(['incremental_vacuum', 'shrink_memory', 'wal_checkpoint'])
/** sqlite3 writes this for `.schema`, and newer versions for `.dump`. SQLite creates these tables itself. */
const CREATES_INTERNAL_TABLE =
  /^CREATE TABLE (?:IF NOT EXISTS )?sqlite_(?:sequence|stat\d)\([a-z,]+\)$/

export interface SqlStatement {
  readonly sql: string
  /** The place of `sql` in the whole text. */
  readonly start: number
  /** The first of `tokens`, in lower case. */
  readonly keyword: string
  /** The tokens after any EXPLAIN QUERY PLAN, and only up to a trigger's first semicolon. The list may be empty if no rule needs it. */
  readonly tokens: readonly Token[]
}

/** No rule applies to statements with these keywords. They can be long, and splitting them takes far more time than running them. */
const FOR_ROWS = new Set(['delete', 'insert', 'replace', 'select', 'update', 'values', 'with'])

/** Returns the first word of a text that is certainly one statement, and else ''. */
export function soleKeyword(sql: string): string {
  return /;\s*\S/.test(sql) ? '' : (firstWord(sql) ?? '')
}

/** Call it before SQLite sees the text: some pragmas act when they are prepared. */
export function checkSql(sql: string): void {
  for (const { keyword, tokens } of statementsOf(sql)) {
    if (keyword === 'create' && isTemporary(tokens))
      throw notAllowed('TEMP', 'it would exist on one node only. Use WITH, or an ordinary table')
    checkStatement(tokens)
  }
}

/**
 * Checks a statement of a migration, which may be written for another tool, and returns the text to run. SQLite still parses
 * an ignored statement, so that a missing semicolon cannot hide the next one.
 */
export function forMigration({ sql, start, keyword, tokens }: SqlStatement): string {
  if (['begin', 'commit', 'end'].includes(keyword)) return `EXPLAIN ${sql}`
  if (CREATES_INTERNAL_TABLE.test(sql)) return 'SELECT 1'
  const pragma = keyword === 'pragma' ? (nameAt(tokens, 1) ?? '') : ''
  if (MIGRATION_SWITCHES.includes(pragma)) return sql
  if (!IGNORED_SETTINGS.has(pragma) && !IGNORED_ACTIONS.has(pragma)) {
    checkStatement(tokens)
    return sql
  }
  const afterName = tokens[isSign(tokens[2], '.') ? 4 : 2]
  // SQLite does nothing for a pragma that it does not know.
  if (afterName !== undefined) return `PRAGMA ignored ${sql.slice(afterName.start - start)}`
  return IGNORED_ACTIONS.has(pragma) ? 'PRAGMA ignored' : sql
}

export function statementsOf(text: string): SqlStatement[] {
  if (typeof text !== 'string') throw new TypeError('SQL must be a string')
  if (text.includes('\0'))
    throw new Error('the SQL has a NUL character; pass such text as a parameter')
  const keyword = soleKeyword(text)
  if (FOR_ROWS.has(keyword)) {
    const start = startOf(text)
    return [{ sql: text.slice(start), start, keyword, tokens: [] }]
  }
  const statements: SqlStatement[] = []
  let isInTrigger = false
  for (const part of partsOf(text)) {
    if (isInTrigger) {
      const trigger = statements.pop() as SqlStatement
      statements.push({ ...trigger, sql: text.slice(trigger.start, part.start + part.sql.length) })
      isInTrigger = part.keyword !== 'end'
    } else {
      statements.push(part)
      isInTrigger = createsTrigger(part.tokens)
    }
  }
  return statements
}

/** Splits at each semicolon, also inside a trigger. */
function* partsOf(text: string): Generator<SqlStatement> {
  const all = tokenize(text)
  if (all === null) throw new Error('the SQL has a quotation mark that is not closed')
  let tokens: Token[] = []
  let start: number | null = null
  for (const token of all.concat({ kind: 'sign', sign: ';', start: text.length })) {
    if (!isSign(token, ';')) {
      start ??= token.start
      if (tokens.length > 0 || !['explain', 'query', 'plan'].includes(wordOf(token)))
        tokens.push(token)
    } else if (start !== null) {
      yield { sql: text.slice(start, token.start), start, keyword: wordOf(tokens[0]), tokens }
      tokens = []
      start = null
    }
  }
}

function createsTrigger([first, second, third]: readonly Token[]): boolean {
  const kind = ['temp', 'temporary'].includes(wordOf(second)) ? third : second
  return isWord(first, 'create') && isWord(kind, 'trigger')
}

function checkStatement(tokens: readonly Token[]): void {
  const keyword = wordOf(tokens[0])
  if (keyword === 'rollback' && tokens.some(token => keywordOf(token) === 'to')) return
  const reason = REASONS.get(keyword)
  if (reason !== undefined) throw notAllowed(keyword.toUpperCase(), reason)
  if (keyword === 'pragma') checkPragma(tokens)
  if (changesSchema(tokens) && tokens.some(token => wordOf(token).startsWith('_raft_')))
    throw notAllowed('a name that begins with _raft_', 'those tables belong to raft-nginx')
}

function checkPragma(tokens: readonly Token[]): void {
  const name = nameAt(tokens, 1) ?? ''
  if (PRAGMAS.has(name) || (SETTINGS.has(name) && tokens.length === 2)) return
  throw notAllowed(
    `PRAGMA ${name}`,
    'the cluster manages the settings of the database. Remove the statement',
  )
}

function isTemporary(tokens: readonly Token[]): boolean {
  if (['temp', 'temporary'].includes(wordOf(tokens[1]))) return true
  const kind = tokens.findIndex(token =>
    ['table', 'index', 'view', 'trigger'].includes(wordOf(token)),
  )
  const name = kind + (isWord(tokens[kind + 1], 'if') ? 4 : 1)
  return isWord(tokens[name], 'temp') && isSign(tokens[name + 1], '.')
}

export function quoteName(name: string): string {
  return `"${name.replaceAll('"', '""')}"`
}

export function notAllowed(what: string, reason: string = ONE_FILE): Error {
  return new Error(`${what} is not allowed: ${reason}`)
}
