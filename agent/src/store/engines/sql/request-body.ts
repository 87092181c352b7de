/**
 * Reads the JSON body of a request without changing a value. `JSON.parse` alone would round
 * 9007199254740993, take 1.0 for 1, and keep only the last of two equal keys.
 */

import { isUtf8 } from 'node:buffer'
import { checkString, isRounded, jsonLoss, lossText } from '../../../lib/pure/json-loss.ts'
import { tokenize } from '../../../lib/pure/sql-tokenizer.ts'
import type { BodyParser, JsonValue, Problem, SqlStatement } from './command.ts'

export interface Body<Content> {
  readonly content: Content
  /** Parts of the body that `content` lacks. A write is refused for them, and a query warns. */
  readonly losses: readonly string[]
}

/** In valid JSON: a string or a number. */
const TOKEN = /"[^"\\]*(?:\\.[^"\\]*)*"|(-?[0-9][0-9.eE+-]*)/g
/** With the flag `u`, the halves of a complete pair do not match. */
const LONE_SURROGATES = /\p{Surrogate}/gu
const INTEGER = /^(?:0|-?[1-9][0-9]{0,18})$/
/** Characters of a key or a number in a message. */
const SHOWN_MAX = 64
const PARAMETER = /^[?:@#$]([\w$\u0080-\uFFFF]+)/
const DECODER = new TextDecoder()

export function readBody<Content extends object>(
  bytes: Uint8Array,
  parse: BodyParser<Content>,
): Body<Content> | Problem {
  const text = DECODER.decode(bytes)
  const sent = parse(text)
  if ('problem' in sent) return sent
  const loss = jsonLoss(text, checkLiteral)
  const losses = loss === null ? [] : [lossText(loss)]
  const exact = text.replace(TOKEN, exactToken)
  if (!isUtf8(bytes)) losses.push('the body is not valid UTF-8; send bytes as {"base64":"…"}')
  const content = exact === text ? sent : parse(exact, 'exact')
  return 'problem' in content ? content : { content, losses }
}

function checkLiteral(literal: string): string | null {
  if (literal.startsWith('"')) return checkString(literal)
  const value = exactValue(literal)
  const isInteger = typeof value === 'number' ? Number.isSafeInteger(value) : 'integer' in value
  if (isInteger || !isRounded(literal)) return null
  return `the number ${literal.slice(0, SHOWN_MAX)} is rounded to the REAL ${Number(literal)}; send it as text to keep all digits`
}

/** Gives an object for a number that needs one, and makes a string well-formed. */
function exactToken(token: string, number?: string): string {
  if (number !== undefined) {
    const value = exactValue(number)
    return typeof value === 'number' ? number : JSON.stringify(value)
  }
  if (checkString(token) === null) return token
  // Versions of the driver and of Node.js would give a query different bytes for such a half.
  return JSON.stringify(String(JSON.parse(token)).replace(LONE_SURROGATES, '\ufffd'))
}

type NumericValue = Extract<JsonValue, number | { integer: string } | { real: string }>

/** A number has the type that it would have in the text of a statement. */
function exactValue(literal: string): NumericValue {
  const number = Number(literal)
  if (INTEGER.test(literal)) {
    if (Number.isSafeInteger(number)) return number
    if (BigInt.asIntN(64, BigInt(literal)) === BigInt(literal)) return { integer: literal }
  }
  if (!Number.isSafeInteger(number)) return number
  return { real: Object.is(number, -0) ? '-0' : String(number) }
}

/** The driver refuses surplus parameters by position, but ignores those by name. */
export function unusedParameterWarnings({ sql, params }: SqlStatement): string[] {
  if (Array.isArray(params)) return []
  const values = (tokenize(sql) ?? []).filter(token => token.kind === 'value')
  const used = new Set(values.map(({ start }) => PARAMETER.exec(sql.slice(start))?.[1]))
  return Object.keys(params)
    .filter(name => !used.has(name))
    .map(name => `the statement does not use the parameter "${name.slice(0, SHOWN_MAX)}"`)
}
