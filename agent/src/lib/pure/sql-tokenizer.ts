/** A token of SQL, as detailed as the rules in statement-rules.ts need it. `start` is the place of its first character in the text. */
export type Token = { readonly start: number } /**
 * A keyword or a name in lower case, without quotes. Strings are words too, because SQLite
 * accepts them in the place of names.
 */ & (
  | { readonly kind: 'word'; readonly word: string; readonly quoted: boolean }
  /** one character: an operator, a parenthesis, a comma */
  | { readonly kind: 'sign'; readonly sign: string }
  /** a number or a parameter */
  | { readonly kind: 'value' }
)

export type Tokens = readonly Token[]

/** SQLite's white space. JavaScript's \s has more characters. */
const SPACE = /^[ \t\n\f\r\uFEFF]+/
const LINE_COMMENT = /^--[^\n]*/
/** Without an end, a comment extends to the end of the text. */
const COMMENT = /^\/\*[\s\S]*?(?:\*\/|$)/
/** With a choice for each character, a string of some MB would overflow the stack. */
const QUOTED = /^(?:'([^']*(?:''[^']*)*)'|"([^"]*(?:""[^"]*)*)"|`([^`]*(?:``[^`]*)*)`|\[([^\]]*)\])/
const WORD = /^[A-Za-z_\u0080-\uFFFF][A-Za-z0-9_$\u0080-\uFFFF]*/
const VALUE = /^(?:[0-9][A-Za-z0-9_.]*|[?:@#$][A-Za-z0-9_$:\u0080-\uFFFF]*)/

/**
 * Tokens of the last statements. Programs repeat a few statements with other parameters, and each is
 * needed when it is checked, decided and executed.
 */
const recent = new Map<string, Tokens | null>()
const RECENT_MAX = 100
const RECENT_LENGTH_MAX = 10_000

/**
 * Splits SQL as SQLite's own tokenizer does. Where the two could differ, this one finds more words:
 * a forbidden name must not be hidden in what looks like a string or a comment here.
 * @returns null if a quote is not closed
 */
export function tokenize(sql: string): Tokens | null {
  const known = recent.get(sql)
  if (known !== undefined) return known
  const tokens = split(sql)
  if (sql.length > RECENT_LENGTH_MAX) return tokens
  const [oldest] = recent.keys()
  if (recent.size === RECENT_MAX && oldest !== undefined) recent.delete(oldest)
  recent.set(sql, tokens)
  return tokens
}

/** The keyword with which a statement begins, in lower case. Takes no longer for a long statement. */
export function firstWord(sql: string): string | null {
  const [first] = recent.get(sql) ?? split(sql, 1) ?? []
  return keywordOf(first) || null
}

/** The place of the first token, after white space and comments. */
export function startOf(sql: string): number {
  return split(sql, 1)?.[0]?.start ?? 0
}

function split(sql: string, tokensMax = Number.POSITIVE_INFINITY): Tokens | null {
  const tokens: Token[] = []
  for (let rest = sql; rest !== '' && tokens.length < tokensMax;) {
    const skipped = (SPACE.exec(rest) ?? LINE_COMMENT.exec(rest) ?? COMMENT.exec(rest))?.[0]
    if (skipped !== undefined) {
      rest = rest.slice(skipped.length)
      continue
    }
    const next = firstToken(rest, sql.length - rest.length)
    if (next === null) return null
    const [token, length] = next
    tokens.push(token)
    rest = rest.slice(length)
  }
  return tokens
}

function firstToken(text: string, start: number): [token: Token, length: number] | null {
  const sign = text[0] ?? ''
  const quoted = QUOTED.exec(text)
  if (quoted !== null) {
    const [whole, ...groups] = quoted
    const content = groups.find(group => group !== undefined) ?? ''
    const word = content.replaceAll(sign + sign, sign).toLowerCase()
    return [{ start, kind: 'word', word, quoted: true }, whole.length]
  }
  const word = WORD.exec(text)?.[0]
  if (word !== undefined)
    return [{ start, kind: 'word', word: word.toLowerCase(), quoted: false }, word.length]
  const value = VALUE.exec(text)?.[0]
  if (value !== undefined) return [{ start, kind: 'value' }, value.length]
  return `'"\`[`.includes(sign) ? null : [{ start, kind: 'sign', sign }, 1]
}

/** The word in lower case, with or without quotes; '' for any other token. */
export function wordOf(token: Token | undefined): string {
  return token?.kind === 'word' ? token.word : ''
}

/** Returns '' for anything but a word without quotes. */
export function keywordOf(token: Token | undefined): string {
  return token?.kind === 'word' && !token.quoted ? token.word : ''
}

export function isWord(token: Token | undefined, word: string): boolean {
  return token?.kind === 'word' && token.word === word
}

export function isSign(token: Token | undefined, sign: string): boolean {
  return token?.kind === 'sign' && token.sign === sign
}

/** Whether a statement is a CREATE, DROP or ALTER. */
export function changesSchema([first]: Tokens): boolean {
  return isWord(first, 'create') || isWord(first, 'drop') || isWord(first, 'alter')
}

/** The name at this place, in lower case and without the `main.` before it. */
export function nameAt(tokens: Tokens, at: number): string | null {
  const name = tokens[isSign(tokens[at + 1], '.') ? at + 2 : at]
  return name?.kind === 'word' ? name.word : null
}

/** The names that follow any of these keywords. */
export function namesAfter(tokens: Tokens, keywords: readonly string[]): string[] {
  const names: string[] = []
  for (const [at, token] of tokens.entries()) {
    const name = keywords.includes(wordOf(token)) ? nameAt(tokens, at + 1) : null
    if (name !== null) names.push(name)
  }
  return names
}

/** The name after `DROP TYPE [IF EXISTS]` or `ALTER TABLE`, in lower case. */
export function objectName(tokens: Tokens): string | null {
  return nameAt(tokens, isWord(tokens[2], 'if') && isWord(tokens[3], 'exists') ? 4 : 2)
}

/** The table of a DROP TABLE, in lower case; null for other statements. */
export function droppedTable(tokens: Tokens): string | null {
  return isWord(tokens[0], 'drop') && isWord(tokens[1], 'table') ? objectName(tokens) : null
}

/**
 * A common table expression, `name(columns) AS (body)` in a WITH clause; or what looks like one, as
 * in a WINDOW clause.
 */
export interface CommonTableExpression {
  readonly name: string
  /** tokens of the body, with its parentheses */
  readonly body: Tokens
  /** places of the first token and behind the last one */
  readonly from: number
  readonly to: number
}

export function commonTableExpressions(tokens: Tokens): readonly CommonTableExpression[] {
  return tokens.flatMap((token, at) => {
    if (!isWord(token, 'as')) return []
    const from = nameBefore(tokens, at)
    const start = bodyAfter(tokens, at)
    const name = tokens[from]
    if (name?.kind !== 'word' || start === null) return []
    const body = tokens.slice(start, closingParenthesis(tokens, start))
    return [{ name: name.word, body, from, to: start + body.length }]
  })
}

/** Place of the name in `name AS` or `name(columns) AS`. */
function nameBefore(tokens: Tokens, as: number): number {
  let place = as - 1
  if (isSign(tokens[place], ')')) {
    while (place >= 0 && !isSign(tokens[place], '(')) place -= 1
    place -= 1
  }
  return place
}

/** Place of the parenthesis in `AS [NOT] [MATERIALIZED] (`, or null. */
function bodyAfter(tokens: Tokens, as: number): number | null {
  let place = as + 1
  while (isWord(tokens[place], 'not') || isWord(tokens[place], 'materialized')) place += 1
  return isSign(tokens[place], '(') ? place : null
}

/** Place of the parenthesis that closes the one at `start`, or the number of tokens. */
function closingParenthesis(tokens: Tokens, start: number): number {
  let depth = 0
  for (let at = start; at < tokens.length; at++) {
    if (isSign(tokens[at], '(')) depth += 1
    if (isSign(tokens[at], ')')) depth -= 1
    if (depth === 0) return at
  }
  return tokens.length
}
