/**
 * Parses the body of `POST /key`, a JSON object of keys and string values such as
 * `{"user1":"batman"}`. It enforces the limits while it reads, and an error names the line and
 * column of the mistake.
 */
import { z } from 'zod'
import { checkKey, KEY_PATTERN } from '../../platform/http/key-names.ts'
import { quote, type Refusal, refuse } from '../../platform/http/reply.ts'
import type { KvPair } from '../../store/api/kv/command.ts'

export interface PairLimits {
  readonly keyBytesMax: number
  readonly valueBytesMax: number
  readonly pairsMax: number
}

/** Matches half of a surrogate pair, which cannot be encoded as UTF-8. */
const LONE_SURROGATE = /\p{Surrogate}/u

/**
 * Returns the schema of the body of `POST /key`, for the OpenAPI document. The schema must accept
 * the same bodies as `parsePairs`, and a test checks that.
 */
export function pairsBodySchema({ keyBytesMax, valueBytesMax, pairsMax }: PairLimits) {
  const isWellFormed = (text: string): boolean => !LONE_SURROGATE.test(text)
  const fitsInBytes = (max: number) => (text: string) => Buffer.byteLength(text) <= max
  const name = z.string().min(1).max(keyBytesMax).regex(KEY_PATTERN)
  const value = z.string().max(valueBytesMax)
  return z
    .record(
      name.refine(isWellFormed).refine(fitsInBytes(keyBytesMax)),
      value.refine(isWellFormed).refine(fitsInBytes(valueBytesMax)),
    )
    .refine(pairs => Object.keys(pairs).length >= 1 && Object.keys(pairs).length <= pairsMax)
    .meta({
      minProperties: 1,
      maxProperties: pairsMax,
      description: 'A key may occur only once. Lengths are counted in bytes of UTF-8.',
      examples: [{ user1: 'batman' }],
    })
}

/**
 * Parses `{"k":"v",…}` with a scanner of its own. `JSON.parse` would silently drop repeated keys,
 * and would build a huge or deeply nested object before it could be refused.
 */
export function parsePairs(text: string, limits: PairLimits): readonly KvPair[] | Refusal {
  const scanner = new Scanner(text)
  if (!scanner.take('{')) return scanner.refuse('expected {')
  if (scanner.take('}')) return refuse(400, 'BAD_BODY', 'the body must have at least one key')
  const pairs: KvPair[] = []
  const keys = new Set<string>()
  do {
    const key = scanner.string()
    if (key === null) return scanner.refuse('expected a key in double quotes')
    if (!scanner.take(':')) return scanner.refuse(`expected : after the key ${quote(key)}`)
    const value = scanner.string()
    if (value === null) return scanner.refuse(`the value of ${quote(key)} must be a string`)
    const pair = { key: Buffer.from(key), value: Buffer.from(value) }
    const refusal = checkRepetition(key, keys, limits) ?? checkPair(pair, limits)
    if (refusal !== null) return refusal
    pairs.push(pair)
  } while (scanner.take(','))
  if (!scanner.take('}')) return scanner.refuse('expected , or }')
  return scanner.atEnd() ? pairs : scanner.refuse('expected nothing after the last }')
}

/** Refuses a repeated key, or one key too many. Otherwise adds the key to `earlier`. */
function checkRepetition(key: string, earlier: Set<string>, limits: PairLimits): Refusal | null {
  if (earlier.has(key)) return refuse(400, 'BAD_BODY', `the key ${quote(key)} is repeated`)
  if (earlier.size === limits.pairsMax) {
    return refuse(400, 'BAD_BODY', `the body exceeds the limit of ${limits.pairsMax} keys`)
  }
  earlier.add(key)
  return null
}

function checkPair({ key, value }: KvPair, limits: PairLimits): Refusal | null {
  const refusal = checkKey(key, limits.keyBytesMax)
  if (refusal !== null) {
    return { ...refusal, detail: `${quote(key.toString())}: ${refusal.detail}` }
  }
  if (value.length <= limits.valueBytesMax) return null
  const detail = `the value of ${quote(key.toString())} has ${value.length} bytes, above the limit of ${limits.valueBytesMax}`
  return refuse(413, 'VALUE_TOO_LARGE', detail)
}

const BYTE_ORDER_MARK = '\ufeff'
const ESCAPE = /^\\(?:["\\/bfnrt]|u[0-9A-Fa-f]{4})/
/** A number or a word, as an error message shows it. */
const WORD = /[\w.+-]{1,40}/y

/** Reads JSON tokens from left to right. Each method skips white space first. */
class Scanner {
  readonly #text: string
  #offset = 0

  constructor(text: string) {
    this.#text = text
  }

  /** Consumes this character if it comes next, and returns whether it did. */
  take(token: string): boolean {
    this.#skipSpace()
    if (this.#text[this.#offset] !== token) return false
    this.#offset++
    return true
  }

  atEnd(): boolean {
    this.#skipSpace()
    return this.#offset === this.#text.length
  }

  /**
   * Returns the value of the next string. If there is no valid string, it returns null and does not
   * advance.
   */
  string(): string | null {
    if (!this.take('"')) return null
    const start = this.#offset - 1
    const end = this.#closingQuote()
    const literal = this.#text.slice(start, end + 1)
    const value = end === -1 ? null : parseLiteral(literal)
    // The body was valid UTF-8, so a lone surrogate can come only from an escape such as \ud800.
    if (value === null || (literal.includes('\\') && LONE_SURROGATE.test(value))) {
      this.#offset = start
      return null
    }
    this.#offset = end + 1
    return value
  }

  /**
   * Returns the refusal for a mistake at the current offset.
   * @param expected what should be there
   */
  refuse(expected: string): Refusal {
    this.#skipSpace()
    const problem = this.#text[this.#offset] === '"' ? this.#stringProblem() : null
    const found = problem ?? `${expected}, found ${this.#describeNext()}`
    const lines = this.#text.slice(0, this.#offset).split('\n')
    const place = `line ${lines.length}, column ${(lines.at(-1)?.length ?? 0) + 1}`
    const detail = `${place}: ${found}. The body must be a JSON object whose values are strings, such as {"user1":"batman"}`
    return refuse(400, 'BAD_BODY', detail)
  }

  #describeNext(): string {
    const code = this.#text.codePointAt(this.#offset)
    if (code === undefined) return 'the end of the body'
    WORD.lastIndex = this.#offset
    const word = WORD.exec(this.#text)?.[0]
    if (word !== undefined) return word
    const character = String.fromCodePoint(code)
    if (character === BYTE_ORDER_MARK) return 'a byte order mark (U+FEFF), which must be removed'
    return code < 0x7f ? character : `${quote(character)} (${codePoint(code)})`
  }

  /**
   * Describes the first mistake in the string that begins here, and moves to it. Returns null if
   * the string itself is valid.
   */
  #stringProblem(): string | null {
    const start = this.#offset
    for (this.#offset++; this.#offset < this.#text.length; this.#offset++) {
      const code = this.#text.charCodeAt(this.#offset)
      if (code === QUOTE) return this.#surrogateProblem(start)
      if (code < 0x20) return `the control character ${codePoint(code)} must be escaped in a string`
      if (code !== BACKSLASH) continue
      const rest = this.#text.slice(this.#offset, this.#offset + 6)
      const found = ESCAPE.exec(rest)?.[0]
      if (found === undefined) return `${quote(rest.slice(0, 2))} is not a valid JSON escape`
      this.#offset += found.length - 1
    }
    this.#offset = start
    return 'this string has no closing quotation mark'
  }

  #surrogateProblem(start: number): string | null {
    const value = parseLiteral(this.#text.slice(start, this.#offset + 1)) ?? ''
    this.#offset = start
    const [half] = LONE_SURROGATE.exec(value) ?? []
    if (half === undefined) return null
    return `this string has \\u${half.charCodeAt(0).toString(16)}, half of a surrogate pair`
  }

  /** Returns the offset of the next quotation mark that is not escaped, or -1 if there is none. */
  #closingQuote(): number {
    let from = this.#offset
    for (;;) {
      const quote = this.#text.indexOf('"', from)
      if (quote === -1) return -1
      let slashes = 0
      while (quote - slashes > from && this.#text[quote - slashes - 1] === '\\') slashes++
      if (slashes % 2 === 0) return quote
      from = quote + 1
    }
  }

  #skipSpace(): void {
    for (;;) {
      const code = this.#text.charCodeAt(this.#offset)
      if (code !== 0x20 && code !== 0x0a && code !== 0x0d && code !== 0x09) return
      this.#offset++
    }
  }
}

const QUOTE = 0x22
const BACKSLASH = 0x5c

function codePoint(code: number): string {
  return `U+${code.toString(16).toUpperCase().padStart(4, '0')}`
}

function parseLiteral(literal: string): string | null {
  try {
    return JSON.parse(literal) as string
  } catch {
    // The literal has a control character or an unknown escape.
    return null
  }
}
