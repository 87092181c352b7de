/** Finds the calls of functions in SQL. */
import { isSign, keywordOf, type Token } from '../../../lib/pure/sql-tokenizer.ts'

/** A name after one of these is that of a table, and its parentheses list columns. */
const BEFORE_TABLE = ['table', 'view', 'exists', 'into', 'references', 'with', 'recursive']

/** A pair of parentheses. */
export interface SqlCall {
  /** The function or keyword before it, in lower case; '' if there is none. */
  readonly name: string
  /** The number of pairs around it. */
  readonly depth: number
  /** The pair around it, and which argument of that pair it is in. */
  readonly outer: { readonly call: SqlCall; readonly argument: number } | null
  readonly args: SqlArgument[]
}

export interface SqlArgument {
  /** The argument's tokens, except those in nested parentheses. `f()` has one argument without tokens. */
  readonly tokens: Token[]
  /** Where the comma or parenthesis after it is in the text. */
  end: number
}

export function callsIn(tokens: readonly Token[]): SqlCall[] {
  const calls: SqlCall[] = []
  const open: SqlCall[] = []
  for (const [at, token] of tokens.entries()) {
    const call = open.at(-1)
    if (call !== undefined) addToken(call, token)
    if (isSign(token, ')')) calls.push(...open.splice(-1))
    if (!isSign(token, '(')) continue
    const outer = call === undefined ? null : { call, argument: call.args.length - 1 }
    const args = [{ tokens: [], end: token.start }]
    open.push({ name: nameBefore(tokens, at), depth: open.length, outer, args })
  }
  return calls
}

/** `count(*)` has no arguments. */
export function arityOf({ args }: SqlCall): number {
  const first = args[0]?.tokens[0]
  return first === undefined || isSign(first, '*') ? 0 : args.length
}

function addToken({ args }: SqlCall, token: Token): void {
  const argument = args.at(-1) as SqlArgument
  argument.end = token.start
  if (isSign(token, ',')) args.push({ tokens: [], end: token.start })
  else if (!isSign(token, ')')) argument.tokens.push(token)
}

function nameBefore(tokens: readonly Token[], at: number): string {
  const name = tokens[at - 1]
  return name?.kind === 'word' && !BEFORE_TABLE.includes(keywordOf(tokens[at - 2])) ? name.word : ''
}
