/** Parses the body of `POST /key`, a JSON object of keys and values. */
import { z } from 'zod'
import { checkKey, KEY_PATTERN } from '../../http/key-names.ts'
import { quote, type Refusal, refuse } from '../../http/reply.ts'
import type { KvPair } from '../../machine/kv/command.ts'

export interface PairLimits {
  readonly keyBytesMax: number
  readonly valueBytesMax: number
  readonly pairsMax: number
}

const LONE_SURROGATE = /\p{Surrogate}/u

/**
 * Returns the schema of the body of `POST /key`, for the OpenAPI document. It must accept the same
 * as `parsePairs`: a test compares them.
 */
export function pairsBody({ keyBytesMax, valueBytesMax, pairsMax }: PairLimits) {
  const whole = (text: string): boolean => !LONE_SURROGATE.test(text)
  const bytes = (max: number) => (text: string) => Buffer.byteLength(text) <= max
  const name = z.string().min(1).max(keyBytesMax).regex(KEY_PATTERN)
  const value = z.string().max(valueBytesMax)
  return z
    .record(
      name.refine(whole).refine(bytes(keyBytesMax)),
      value.refine(whole).refine(bytes(valueBytesMax)),
    )
    .refine(pairs => Object.keys(pairs).length >= 1 && Object.keys(pairs).length <= pairsMax)
    .meta({
      minProperties: 1,
      maxProperties: pairsMax,
      description: 'Each key once. Lengths are counted in bytes of UTF-8.',
      examples: [{ user1: 'batman' }],
    })
}

/**
 * Parses `{"k":"v",…}`. Has its own scanner, because `JSON.parse` would silently drop repeated keys, and would build an object of
 * a million keys, or deeply nested values, before they could be refused.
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
  #at = 0

  constructor(text: string) {
    this.#text = text
  }

  take(token: string): boolean {
    this.#skipSpace()
    if (this.#text[this.#at] !== token) return false
    this.#at++
    return true
  }

  atEnd(): boolean {
    this.#skipSpace()
    return this.#at === this.#text.length
  }

  /**
   * Returns the value of the next string. If there is no valid string, it returns null and does not
   * advance.
   */
  string(): string | null {
    if (!this.take('"')) return null
    const start = this.#at - 1
    const end = this.#closingQuote()
    const literal = this.#text.slice(start, end + 1)
    const value = end === -1 ? null : parseLiteral(literal)
    // Only an escape such as \ud800 can be half a character: the text itself was valid UTF-8.
    if (value === null || (literal.includes('\\') && LONE_SURROGATE.test(value))) {
      this.#at = start
      return null
    }
    this.#at = end + 1
    return value
  }

  /** Says what is wrong at this place. @param expected what should stand here */
  refuse(expected: string): Refusal {
    this.#skipSpace()
    const problem = this.#text[this.#at] === '"' ? this.#stringProblem() : null
    const found = problem ?? `${expected}, found ${this.#found()}`
    const lines = this.#text.slice(0, this.#at).split('\n')
    const place = `line ${lines.length}, column ${(lines.at(-1)?.length ?? 0) + 1}`
    const detail = `${place}: ${found}. The body must be a JSON object whose values are strings, such as {"user1":"batman"}`
    return refuse(400, 'BAD_BODY', detail)
  }

  #found(): string {
    const code = this.#text.codePointAt(this.#at)
    if (code === undefined) return 'the end of the body'
    WORD.lastIndex = this.#at
    const word = WORD.exec(this.#text)?.[0]
    if (word !== undefined) return word
    const character = String.fromCodePoint(code)
    if (character === BYTE_ORDER_MARK) return 'a byte order mark (U+FEFF), which must be removed'
    return code < 0x7f ? character : `${quote(character)} (${codePoint(code)})`
  }

  /**
   * Goes to the first mistake of the string that begins here. Returns null if the string is valid,
   * but in the wrong place.
   */
  #stringProblem(): string | null {
    const start = this.#at
    for (this.#at++; this.#at < this.#text.length; this.#at++) {
      const code = this.#text.charCodeAt(this.#at)
      if (code === QUOTE) return this.#halfCharacter(start)
      if (code < 0x20) return `the control character ${codePoint(code)} must be escaped in a string`
      if (code !== BACKSLASH) continue
      const rest = this.#text.slice(this.#at, this.#at + 6)
      const found = ESCAPE.exec(rest)?.[0]
      if (found === undefined) return `${quote(rest.slice(0, 2))} is not a valid JSON escape`
      this.#at += found.length - 1
    }
    this.#at = start
    return 'this string has no closing quotation mark'
  }

  #halfCharacter(start: number): string | null {
    const value = parseLiteral(this.#text.slice(start, this.#at + 1)) ?? ''
    this.#at = start
    const [half] = LONE_SURROGATE.exec(value) ?? []
    if (half === undefined) return null
    return `this string has \\u${half.charCodeAt(0).toString(16)}, half of a surrogate pair`
  }

  /** Returns the offset of the next quotation mark that is not escaped, or -1 if there is none. */
  #closingQuote(): number {
    let from = this.#at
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
      const code = this.#text.charCodeAt(this.#at)
      if (code !== 0x20 && code !== 0x0a && code !== 0x0d && code !== 0x09) return
      this.#at++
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
    return null // it has a control character or an unknown escape
  }
}
