/**
 * Reads the JSON body of a request without changing a value. `JSON.parse` alone would round
 * 9007199254740993, take 1.0 for 1, and keep only the last of two equal keys.
 */

import { isUtf8 } from 'node:buffer'
import type { BodyParser, JsonValue, Problem, SqlStatement } from './command.ts'
import { tokenize } from './tokenizer.ts'

export interface Body<Content> {
  readonly content: Content
  /** Parts of the body that `content` lacks. A write is refused for them, and a query warns. */
  readonly losses: readonly string[]
  readonly warnings: readonly string[]
}

/** In valid JSON: a string, with its colon if it is a key; a number; or a brace. */
const TOKEN = /("[^"\\]*(?:\\.[^"\\]*)*")(\s*:)?|(-?[0-9][0-9.eE+-]*)|[{}]/g
const ESCAPED_SURROGATE = /\\ud[89a-f]/i
/** With the flag `u`, the halves of a complete pair do not match. */
const LONE_SURROGATES = /\p{Surrogate}/gu
const INTEGER = /^(?:0|-?[1-9][0-9]{0,18})$/
/** Limit of `toExponential`. */
const DIGITS_MAX = 101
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
  const { exact, losses, warnings } = scan(text)
  if (!isUtf8(bytes)) losses.push('the body is not valid UTF-8; send bytes as {"base64":"…"}')
  const content = exact === text ? sent : parse(exact, 'exact')
  return 'problem' in content ? content : { content, losses, warnings }
}

/** @returns as `exact` the same JSON, with an object for each number that needs one, and with well-formed strings */
function scan(json: string): { exact: string; losses: string[]; warnings: string[] } {
  const losses: string[] = []
  const warnings: string[] = []
  /** keys so far of each open object */
  const objects: Set<string>[] = []
  const readKey = (quoted: string): void => {
    const key = quoted.includes('\\') ? (JSON.parse(quoted) as string) : quoted.slice(1, -1)
    const keys = objects.at(-1)
    if (keys?.has(key)) losses.push(`the key "${key.slice(0, SHOWN_MAX)}" is given twice`)
    keys?.add(key)
  }
  const readNumber = (literal: string): string => {
    const value = exactValue(literal)
    if (isRounded(literal, value)) {
      warnings.push(
        `the number ${literal.slice(0, SHOWN_MAX)} is rounded to the REAL ${Number(literal)}; send it as text to keep all digits`,
      )
    }
    return typeof value === 'number' ? literal : JSON.stringify(value)
  }
  const read = (token: string, string?: string, colon?: string, number?: string): string => {
    if (number !== undefined) return readNumber(number)
    if (token === '{') objects.push(new Set())
    if (token === '}') objects.pop()
    if (string === undefined) return token
    if (colon !== undefined) readKey(string)
    if (!ESCAPED_SURROGATE.test(string)) return token
    const text = JSON.parse(string) as string
    // Versions of the driver and of Node.js would store different bytes for such a half.
    const whole = text.replace(LONE_SURROGATES, '\ufffd')
    if (whole === text) return token
    warnings.push('a string has half of a UTF-16 surrogate pair, which is read back as U+FFFD')
    return JSON.stringify(whole) + (colon ?? '')
  }
  return { exact: json.replace(TOKEN, read), losses, warnings }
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

/** Whether the nearest REAL, printed with as many digits, is another number. So 0.1 is not rounded. */
function isRounded(literal: string, value: NumericValue): boolean {
  if (typeof value === 'number' ? Number.isSafeInteger(value) : 'integer' in value) return false
  const digits = significantDigits(literal)
  if (digits.length > DIGITS_MAX) return true
  const number = Number(literal)
  const printed = [number.toExponential(), number.toExponential(Math.max(0, digits.length - 1))]
  return !printed.map(significantDigits).includes(digits)
}

function significantDigits(literal: string): string {
  const [mantissa = ''] = literal.split(/e/i)
  return /[1-9](?:[0-9]*[1-9])?/.exec(mantissa.replace('.', ''))?.[0] ?? ''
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
