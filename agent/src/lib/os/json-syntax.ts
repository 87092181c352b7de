import { type JSONVisitor, printParseErrorCode, visit } from 'jsonc-parser'
import { NESTING_MAX, tooDeepText } from '../pure/nesting.ts'

/** The first place at which a text is not valid JSON. `line` and `column` count from 1. */
class JsonFault extends Error {
  readonly line: number
  readonly column: number
  readonly problem: string

  constructor(text: string, offset: number, problem: string) {
    super(problem)
    const before = text.slice(0, offset).split('\n')
    this.line = before.length
    this.column = (before.at(-1)?.length ?? 0) + 1
    this.problem = problem
  }
}

/** Matches a string up to its first error. */
const STRING_START = /^"(?:[ !#-[\]-\u{10ffff}]|\\(?:["\\/bfnrt]|u[0-9A-Fa-f]{4}))*/u
/** Other quotes, no-break spaces, NUL and the like, which look as if they were allowed or cannot be seen. */
const MISLEADING = /^(?:['`]|[^ -~])/u

/** By the names of the parser's errors. */
const PROBLEMS: Readonly<Record<string, string>> = {
  InvalidSymbol: 'expected a value or a key in double quotes',
  InvalidCommentToken: 'remove this comment, JSON has none',
  PropertyNameExpected: 'expected a key in double quotes',
  ValueExpected: 'expected a value',
  ColonExpected: 'expected :',
  CommaExpected: 'expected a comma',
  CloseBraceExpected: 'the text ends before the closing }',
  CloseBracketExpected: 'expected , or ]',
  EndOfFileExpected: 'text after the end of the JSON',
  UnexpectedEndOfNumber: 'this number is incomplete',
}

/**
 * Finds the first syntax error of a JSON text; null if there is none. `JSON.parse` is not enough: it reports no line,
 * sometimes no position at all, and accepts an object that has a key twice.
 */
export function jsonFault(text: string): JsonFault | null {
  /** The keys of each object or list that has begun. */
  const open: Set<string>[] = []
  const onBegin = (offset: number): void => {
    if (open.push(new Set()) > NESTING_MAX)
      throw new JsonFault(text, offset, `the JSON ${tooDeepText(NESTING_MAX)}`)
  }
  const visitor: JSONVisitor = {
    onObjectBegin: onBegin,
    onArrayBegin: onBegin,
    onObjectEnd: () => open.pop(),
    onArrayEnd: () => open.pop(),
    onObjectProperty(key, offset) {
      if (open.at(-1)?.has(key))
        throw new JsonFault(text, offset, `the key ${JSON.stringify(key)} is given twice`)
      open.at(-1)?.add(key)
    },
    onError(code, offset) {
      throw faultAt(text, offset, printParseErrorCode(code))
    },
  }
  try {
    visit(text, visitor, { disallowComments: true })
    return null
  } catch (error) {
    if (error instanceof JsonFault) return error
    throw error
  }
}

/** @param code the name of the parser's error */
function faultAt(text: string, offset: number, code: string): JsonFault {
  const fault = (problem: string, at = offset): JsonFault =>
    new JsonFault(text, at, problem + foundText(text.slice(at)))
  const next = text[offset]
  if (next === undefined && code === 'ValueExpected') return fault('the text ends too early')
  if (next === '#') return fault('remove this comment, JSON has none')
  if ((next === '}' || next === ']') && text.slice(0, offset).trimEnd().endsWith(','))
    return fault(`remove the comma before this ${next}`)
  if (next !== '"' || code in PROBLEMS) return fault(PROBLEMS[code] ?? code)
  // The parser names only the start of an invalid string.
  const at = offset + (STRING_START.exec(text.slice(offset))?.[0].length ?? 0)
  const wrong = text[at] ?? '\n'
  if (wrong === '\n' || wrong === '\r') return fault('this string has no closing quote on its line')
  if (wrong === '\\')
    return fault('not a valid JSON escape; a backslash itself is written as \\\\', at)
  const advice = `write it as ${JSON.stringify(wrong).slice(1, -1)}`
  return fault(`a string cannot contain this character; ${advice}`, at)
}

/** Names the first character of the text, if it is misleading. */
function foundText(text: string): string {
  const [character] = MISLEADING.exec(text) ?? []
  if (character === undefined) return ''
  const hex = character.codePointAt(0)?.toString(16).toUpperCase().padStart(4, '0')
  const shown = /[\p{C}\p{Z}]/u.test(character) ? 'an invisible character' : character
  return `, found ${shown} (U+${hex})`
}
