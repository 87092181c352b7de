import { NESTING_MAX, tooDeepText } from './nesting.ts'

/** Where a text stops being valid JSON. */
export interface JsonFault {
  /** 1-based */
  readonly line: number
  /** 1-based */
  readonly column: number
  readonly problem: string
}

const STRING = /"(?:[ !#-[\]-\u{10ffff}]|\\(?:["\\/bfnrt]|u[0-9A-Fa-f]{4}))*"/uy
/** The part of a string before its first error. */
const STRING_START = new RegExp(STRING.source.slice(0, -1), 'uy')
const SCALAR = /true|false|null|-?(?:0|[1-9][0-9]*)(?:\.[0-9]+)?(?:[eE][+-]?[0-9]+)?/y
const SPACE = /[ \t\r\n]*/y
const COMMENT = /\/[/*]|#/y
/** Other quotes, no-break spaces, NUL and the like, which look as if they were allowed or cannot be seen. */
const MISLEADING = /['`]|[^ -~]/uy
const INVISIBLE = /^[\p{C}\p{Z}]$/u

class JsonSyntaxError extends Error {}

/**
 * Finds the first syntax error of a JSON text; null if there is none. `JSON.parse` is not enough: it reports no line,
 * sometimes no position at all, and accepts an object that has a key twice.
 */
export function jsonFault(text: string): JsonFault | null {
  const scanner = new JsonScanner(text)
  try {
    scanner.document()
    return null
  } catch (error) {
    if (!(error instanceof JsonSyntaxError)) throw error
    const before = text.slice(0, scanner.offset).split('\n')
    return {
      line: before.length,
      column: (before.at(-1)?.length ?? 0) + 1,
      problem: error.message,
    }
  }
}

class JsonScanner {
  offset = 0
  readonly #text: string
  #depth = 0

  constructor(text: string) {
    this.#text = text
  }

  document(): void {
    this.#value()
    if (this.offset < this.#text.length) throw this.#error('text after the end of the JSON')
  }

  #value(): void {
    this.#match(SPACE)
    const next = this.#text[this.offset]
    if ((next === '{' || next === '[') && this.#depth === NESTING_MAX)
      throw new JsonSyntaxError(`the JSON ${tooDeepText(NESTING_MAX)}`)
    this.#depth++
    if (next === '{') this.#items('}', new Set())
    else if (next === '[') this.#items(']', null)
    else if (this.#match(next === '"' ? STRING : SCALAR) === null) throw this.#noValue(next)
    this.#depth--
    this.#match(SPACE)
  }

  /** @param keys the keys of this object so far; null for a list */
  #items(close: '}' | ']', keys: Set<string> | null): void {
    this.offset++
    this.#match(SPACE)
    if (this.#take(close)) return
    do {
      this.#match(SPACE)
      if (this.#text[this.offset] === close) {
        throw new JsonSyntaxError(`remove the comma before this ${close}`)
      }
      if (keys !== null) this.#key(keys)
      this.#value()
    } while (this.#take(','))
    if (!this.#take(close)) throw this.#error(`expected , or ${close}`)
  }

  #key(keys: Set<string>): void {
    const start = this.offset
    const text = this.#match(STRING)
    if (text === null) {
      const isString = this.#text[start] === '"'
      throw isString ? this.#badString() : this.#error('expected a key in double quotes')
    }
    const key = JSON.parse(text) as string
    if (keys.has(key)) {
      this.offset = start
      throw new JsonSyntaxError(`the key ${text} is given twice`)
    }
    keys.add(key)
    this.#match(SPACE)
    if (!this.#take(':')) throw this.#error('expected :')
  }

  #noValue(next: string | undefined): JsonSyntaxError {
    if (next === undefined) return this.#error('the text ends too early')
    if (next === '"') return this.#badString()
    return this.#error('expected a value')
  }

  #badString(): JsonSyntaxError {
    const start = this.offset
    this.#match(STRING_START)
    const next = this.#text[this.offset] ?? '\n'
    if (next === '\\') {
      return new JsonSyntaxError('not a valid JSON escape; a backslash itself is written as \\\\')
    }
    if (next === '\t') return new JsonSyntaxError('a string cannot contain a tab; write it as \\t')
    if (next !== '\n' && next !== '\r') {
      return this.#error(
        'a string cannot contain this character; write it as an escape like \\u0001',
      )
    }
    this.offset = start
    return new JsonSyntaxError('this string has no closing quote on its line')
  }

  /** @param problem followed by what stands at this place, if that helps */
  #error(problem: string): JsonSyntaxError {
    const { offset } = this
    const character = this.#match(MISLEADING)
    const isComment = this.#match(COMMENT) !== null
    this.offset = offset
    if (isComment) return new JsonSyntaxError(`${problem}; remove this comment, JSON has none`)
    if (character === null) return new JsonSyntaxError(problem)
    const hex = character.codePointAt(0)?.toString(16).toUpperCase().padStart(4, '0')
    const shown = INVISIBLE.test(character) ? 'an invisible character' : character
    return new JsonSyntaxError(`${problem}, found ${shown} (U+${hex})`)
  }

  #take(character: string): boolean {
    if (this.#text[this.offset] !== character) return false
    this.offset++
    return true
  }

  #match(pattern: RegExp): string | null {
    pattern.lastIndex = this.offset
    const found = pattern.exec(this.#text)
    if (found === null) return null
    this.offset += found[0].length
    return found[0]
  }
}
