/** The one place where generated configuration becomes text, and where words are quoted. */
import type {
  Comment,
  Directive,
  Rows,
  SlotKey,
  Statement,
  Statements,
} from '../../model/rules/directives.ts'

/** Printed text with its slots still open. It is JSON. */
export type Printed = readonly (string | OpenSlot)[]
/** What other kinds of rule add to sites. */
export type SlotContents = ReadonlyMap<SlotKey, Statements>

export class WordTooLong extends Error {}

interface OpenSlot {
  readonly key: SlotKey
  readonly indent: string
}

/** With its quotes. nginx reads a word and the character after it into a buffer of 4,096 bytes. */
const WORD_BYTES_MAX = 4_095
const INDENT = '    '
const BARE = /^[\w/.:*=@+,$%!?~^[\]-]+$/
const MAY_NEED_ESCAPES = /["\\\t\r\n]/
/**
 * nginx keeps a backslash before any other character, so a regular expression stays as it is. Both backslashes of a pair are
 * doubled, as people and other parsers expect.
 */
const ESCAPED = /["\t\r\n]|\\(?=["'\\trn\t\r\n]|$)|(?<=\\)\\/g
const ESCAPES: Readonly<Record<string, string>> = { '\t': 't', '\r': 'r', '\n': 'n' }
/** These blocks have an empty line before them. */
const SET_APART = new Set(['server', 'location', 'upstream'])

/** @throws Error if a word is too long for nginx */
export function print(statements: Statements, slots: SlotContents = new Map()): string {
  return fill(printWithSlots(statements), slots)
}

/** For text that outlives the contents of its slots. @throws Error if a word is too long for nginx */
export function printWithSlots(statements: Statements, indent = ''): Printed {
  const printer = new Printer()
  printer.add(statements, indent)
  return printer.finish()
}

export function fill(printed: Printed, slots: SlotContents): string {
  const texts = printed.map(part => {
    if (typeof part === 'string') return part
    const statements = slots.get(part.key) ?? []
    return fill(printWithSlots(statements, part.indent), new Map())
  })
  return texts.join('')
}

/** One word of nginx's configuration. `$` keeps its meaning where nginx expands variables. */
function word(text: string, isQuoted = false): string {
  const result = !isQuoted && BARE.test(text) ? text : `"${escaped(text)}"`
  // A UTF-16 unit takes at most three bytes.
  if (3 * result.length <= WORD_BYTES_MAX || Buffer.byteLength(result) <= WORD_BYTES_MAX)
    return result
  throw new WordTooLong(`"${text.slice(0, 40)}…" is too long for nginx`)
}

function escaped(text: string): string {
  return MAY_NEED_ESCAPES.test(text)
    ? text.replace(ESCAPED, mark => `\\${ESCAPES[mark] ?? mark}`)
    : text
}

class Printer {
  readonly #parts: (string | OpenSlot)[] = []
  #lines: string[] = []

  add(statements: Statements, indent: string): void {
    let previous: Statement | undefined
    for (const statement of statements) {
      if (previous && previous.type !== 'comment' && isSetApart(statement)) this.#lines.push('')
      previous = statement
      if (statement.type === 'directive') this.#addDirective(statement, indent)
      else if (statement.type === 'rows') this.#addRows(statement, indent)
      else if (statement.type === 'comment') this.#addComment(statement, indent)
      else this.#addSlot({ key: statement.key, indent })
    }
  }

  finish(): Printed {
    this.#flush()
    return this.#parts
  }

  #addDirective({ name, args, block, isQuoted }: Directive, indent: string): void {
    let head = indent + word(name)
    if (name === 'if' && block !== undefined) head += ` (${args.map(each => word(each)).join(' ')})`
    else for (const argument of args) head += ` ${word(argument, isQuoted)}`
    if (block === undefined) this.#lines.push(`${head};`)
    else if (block.length === 0) this.#lines.push(`${head} { }`)
    else {
      this.#lines.push(`${head} {`)
      this.add(block, indent + INDENT)
      this.#lines.push(`${indent}}`)
    }
  }

  /** A table with a line for each row may have a million, so these are not indented. */
  #addRows({ pairs, perLine }: Rows, indent: string): void {
    const cells = perLine === 1 ? this.#lines : []
    for (const [key, value] of pairs()) cells.push(`${word(key)} ${word(value)};`)
    if (perLine === 1) return
    for (let at = 0; at < cells.length; at += perLine)
      this.#lines.push(indent + cells.slice(at, at + perLine).join(' '))
  }

  #addComment({ lines }: Comment, indent: string): void {
    if (lines.length === 0) this.#lines.push('')
    for (const line of lines.flatMap(each => each.split('\n')))
      this.#lines.push(`${indent}# ${line}`.trimEnd())
  }

  #addSlot(slot: OpenSlot): void {
    this.#flush()
    this.#parts.push(slot)
  }

  #flush(): void {
    if (this.#lines.length === 0) return
    this.#lines.push('')
    this.#parts.push(this.#lines.join('\n'))
    this.#lines = []
  }
}

function isSetApart(statement: Statement): boolean {
  return (
    statement.type === 'directive' && statement.block !== undefined && SET_APART.has(statement.name)
  )
}
