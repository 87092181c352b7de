/** Parses YAML within limits. The library needs up to a kilobyte for each value, so the limits are checked before it builds any. */
import { Composer, CST, type Document, Lexer, type LineCounter, Parser } from 'yaml'
import { thousands } from '../pure/format.ts'
import { tooDeepText } from '../pure/nesting.ts'

interface YamlLimits {
  readonly levels: number
  readonly values: number
}

const DOCUMENTS_MAX = 100_000
/** Parsing ends after this many tokens that belong to no document. Each of them is an error. */
const STRAY_TOKENS_MAX = 100
/** The parser's stack also holds the document, the current value, and a key that it has not placed yet. */
const STACK_SLACK = 4
/** A file has at least as many values as it has tokens of any one of these types. */
const ONE_FOR_EACH_VALUE: ReadonlySet<string | null> = new Set([
  ...['comma', 'seq-item-ind', 'map-value-ind', 'explicit-key-ind', 'anchor', 'alias', 'tag'],
  ...['flow-seq-start', 'flow-map-start'],
])

export class YamlBeyondLimit extends Error {
  readonly line: number

  constructor(line: number, message: string) {
    super(message)
    this.line = line
  }
}

/**
 * Returns the documents, in which every scalar is text, and a key may occur twice. Their `errors` have the syntax errors.
 * @throws YamlBeyondLimit
 */
export function parseYaml(
  text: string,
  lineCounter: LineCounter,
  { levels, values }: YamlLimits,
): Document.Parsed[] {
  requireFewValues(text, values)
  const parser = new Parser(lineCounter.addNewLine)
  lineCounter.addNewLine(0)
  let strays = 0
  function* tokens(): Generator<CST.Token> {
    for (const lexeme of new Lexer().lex(text)) {
      for (const token of parser.next(lexeme)) {
        yield token
        if (token.type === 'error' && ++strays > STRAY_TOKENS_MAX) return
      }
      if (parser.stack.length > levels + STACK_SLACK)
        throw new YamlBeyondLimit(
          lineCounter.linePos(parser.offset).line,
          `the file ${tooDeepText(levels)}`,
        )
    }
    yield* parser.end()
  }

  // The search for duplicate keys would take quadratic time, and each error would record a stack trace.
  const composer = new Composer({ schema: 'failsafe', uniqueKeys: false })
  const { stackTraceLimit } = Error
  Error.stackTraceLimit = 0
  try {
    const documents = [...composer.compose(tokens())]
    // Only a document can carry errors.
    return documents.length === 0 && strays > 0 ? [...composer.end(true)] : documents
  } finally {
    Error.stackTraceLimit = stackTraceLimit
  }
}

/** The lexer keeps nothing in memory. */
function requireFewValues(text: string, valuesMax: number): void {
  // Each token has at least one character, and a document's marker has three.
  if (text.length <= Math.min(valuesMax, 3 * DOCUMENTS_MAX)) return
  const counts = new Map<string | null, number>()
  let isScalar = false
  for (const lexeme of new Lexer().lex(text)) {
    const type: string | null = isScalar ? null : CST.tokenType(lexeme)
    isScalar = type === 'scalar'
    const count = (counts.get(type) ?? 0) + 1
    counts.set(type, count)
    if (count > valuesMax && ONE_FOR_EACH_VALUE.has(type))
      throw new YamlBeyondLimit(1, `the file has more than ${thousands(valuesMax)} values`)
    if (count > DOCUMENTS_MAX && (type === 'doc-start' || type === 'doc-end'))
      throw new YamlBeyondLimit(1, `the file has more than ${thousands(DOCUMENTS_MAX)} documents`)
  }
}
