/** Rewrites SQL so that its date functions get the present time from `TIME_FUNCTION`, and not from the host's clock. */
import type Database from 'better-sqlite3'
import { parsedOrNull } from '../../../lib/pure/parsed-or-null.ts'
import { isSign, keywordOf, type Token, tokenize } from '../../../lib/pure/sql-tokenizer.ts'
import {
  arityOf,
  callsIn,
  type SqlArgument,
  type SqlCall,
} from '../../../sdk/machine/database/sql-calls.ts'
import { quoteName } from '../../../sdk/machine/database/sql-rules.ts'
import type { SchemaEntry } from '../../../sdk/machine/database/stored-schema.ts'

/** Returns the cluster's time for `'now'`, and any other value as it is. */
export const TIME_FUNCTION = '_raft_time'
const NOW = `${TIME_FUNCTION}('now')`

/** The functions of sqlite.org/lang_datefunc.html, with the positions of the arguments that are times. */
const TIME_ARGUMENTS = new Map([
  ['date', [0]],
  ['time', [0]],
  ['datetime', [0]],
  ['julianday', [0]],
  ['unixepoch', [0]],
  ['strftime', [1]],
  ['timediff', [0, 1]],
])
/** This quick test spares most statements the tokenizer, which takes longer than running them. */
const MAY_CALL = new RegExp(`\\b(?:${[...TIME_ARGUMENTS.keys()].join('|')})\\W?\\s*\\(`, 'i')
/** These SQL functions return one of their arguments, as mere parentheses do. */
const PASSING = ['', 'coalesce', 'ifnull']
/** These SQL functions have a condition before each result but the last. */
const CHOOSING = ['iif', 'if']

interface Insertion {
  readonly at: number
  readonly text: string
}

/** Rewrites statements that are about to run. CREATE and ALTER stay as they are, because SQLite stores their text. */
export function rewriteStatements(db: Database.Database, sql: string): string {
  if (!MAY_CALL.test(sql)) return sql
  const calls = callsIn(withoutDefinitions(tokenize(sql) ?? []))
  const insertions = calls.flatMap(call => insertionsFor(sql, call))
  return insertions.length === 0 ? sql : insert(sql, withAliases(db, sql, insertions))
}

/** Rewrites views, triggers and defaults. Indexes, CHECKs and generated columns stay, so that SQLite refuses `'now'` there. */
export function rewriteDefinition(db: Database.Database, { type, sql }: SchemaEntry): string {
  if (!MAY_CALL.test(sql)) return sql
  const tokens = tokenize(sql) ?? []
  if (type === 'view') {
    const select = tokens[tokens.findIndex(token => keywordOf(token) === 'as') + 1]?.start
    return sql.slice(0, select) + rewriteStatements(db, sql.slice(select))
  }
  const calls = callsIn(tokens).filter(call => type === 'trigger' || isInDefault(call))
  return insert(
    sql,
    calls.flatMap(call => insertionsFor(sql, call)),
  )
}

function withoutDefinitions(tokens: readonly Token[]): Token[] {
  let inside: 'definition' | 'trigger' | null = null
  return tokens.filter((token, at) => {
    const keyword = keywordOf(token)
    if (keyword === 'create' || keyword === 'alter') {
      const isTrigger = tokens.slice(at + 1, at + 3).some(next => keywordOf(next) === 'trigger')
      inside = isTrigger ? 'trigger' : 'definition'
    } else if (isSign(token, ';') && (inside !== 'trigger' || keywordOf(tokens[at + 1]) === 'end'))
      inside = null
    return inside === null
  })
}

function isInDefault({ name, outer }: SqlCall): boolean {
  return outer !== null && (name === 'default' || isInDefault(outer.call))
}

function isTime({ name, outer, args }: SqlCall, argument: number): boolean {
  const isChoice = CHOOSING.includes(name) && (argument % 2 === 1 || argument === args.length - 1)
  if (isChoice || PASSING.includes(name))
    return outer !== null && isTime(outer.call, outer.argument)
  return TIME_ARGUMENTS.get(name)?.includes(argument) === true
}

/** No time means the present one, and so does the modifier `subsec` in its place. Columns are left alone. */
function insertionsFor(sql: string, call: SqlCall): Insertion[] {
  if (isSign(call.args[0]?.tokens[0], '*')) return []
  const arity = arityOf(call)
  if (TIME_ARGUMENTS.get(call.name)?.[0] === arity)
    return [{ at: (call.args.at(-1) as SqlArgument).end, text: arity === 0 ? NOW : `, ${NOW}` }]
  const hasModifiers = TIME_ARGUMENTS.get(call.name)?.length === 1
  return call.args.flatMap(({ tokens, end }, argument) => {
    const [first, second] = tokens
    if (first === undefined || !isTime(call, argument)) return []
    if (keywordOf(first) === 'case') return aroundResultsOfCase(sql, tokens)
    if (second !== undefined) return []
    if (hasModifiers && /^'subsec(?:ond)?'(?!')/i.test(sql.slice(first.start, end)))
      return [{ at: first.start, text: `${NOW}, ` }]
    return aroundValue(sql, first.start, end)
  })
}

function aroundResultsOfCase(sql: string, tokens: readonly Token[]): Insertion[] {
  return tokens.flatMap(({ start }, at) => {
    const next = tokens[at + 1]
    const isResult =
      ['then', 'else'].includes(keywordOf(tokens[at - 1])) &&
      ['when', 'else', 'end'].includes(keywordOf(next))
    return isResult && next ? aroundValue(sql, start, next.start) : []
  })
}

/** Passes a single token to `TIME_FUNCTION`, if it is `'now'` or a parameter. */
function aroundValue(sql: string, start: number, end: number): Insertion[] {
  if (!/^(?:'now'|[?:@$])/i.test(sql.slice(start, end))) return []
  return [
    { at: start, text: ` ${TIME_FUNCTION}(` },
    { at: end, text: ')' },
  ]
}

/** A column without an alias is named by its text. So one that was rewritten gets its former name as an alias. */
function withAliases(db: Database.Database, sql: string, insertions: Insertion[]): Insertion[] {
  const namesWith = (tried: Insertion[]): string[] =>
    parsedOrNull(() => db.prepare(insert(sql, tried)).columns())?.map(({ name }) => name) ?? []
  const all = [...insertions]
  const renamed = namesWith(insertions)
  for (const [column, name] of namesWith([]).entries()) {
    if (renamed[column] === name || name === '') continue
    // The text may occur in several places, and SQLite tells which of them is the column.
    for (let at = sql.indexOf(name); at !== -1; at = sql.indexOf(name, at + 1)) {
      const alias = { at: at + name.length, text: `\nAS ${quoteName(name)}` }
      if (namesWith([...all, alias])[column] !== name) continue
      all.push(alias)
      break
    }
  }
  return all
}

function insert(sql: string, insertions: readonly Insertion[]): string {
  const sorted = insertions.toSorted((a, b) => a.at - b.at)
  const parts = sorted.map(({ at, text }, place) => sql.slice(sorted[place - 1]?.at, at) + text)
  return parts.join('') + sql.slice(sorted.at(-1)?.at)
}
