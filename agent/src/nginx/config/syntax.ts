/** Splits nginx configuration into directives, as ngx_conf_read_token does. It need not find errors: `nginx -t` does. */
import { NESTING_MAX } from '../../lib/pure/nesting.ts'

export interface Directive {
  readonly name: string
  /** without their quotes, but with their backslashes: see `unescaped` */
  readonly args: readonly string[]
  readonly file: string
  /** offset of its name */
  readonly start: number
  /** offset of the first character after its `;` or `{` */
  readonly end: number
  /** null: it ends with `;` */
  readonly block: readonly Directive[] | null
  /** The program between the braces of a directive such as `content_by_lua_block`. Its `block` is empty. */
  readonly lua?: string
}

/** Offsets in a text. `end` is that of the first character after it. */
export interface Span {
  readonly start: number
  readonly end: number
}

/**
 * A comment, a quoted word, punctuation, or a plain word. As in nginx, `#`, `}` and quotes are special only at the
 * start of a word, and `${` opens no block. Not `\s`, which also matches the byte 0xa0.
 */
const TOKEN = /#[^\n]*|"((?:\\.|[^"\\])*)"|'((?:\\.|[^'\\])*)'|[;{}]|(?:\\.|\$\{+|[^ \t\r\n;{])+/gs

const LUA_BLOCK = /_by_lua_block$/
/** A brace, a long string or comment, a comment, or a string. As in ngx_http_lua_lex, a quoted string ends on its line. */
const LUA_TOKEN =
  /[{}]|(?:--)?\[(=*)\[.*?(?:\]\1\]|$)|--[^\n]*|"(?:\\[^\n]|[^"\n\\])*"|'(?:\\[^\n]|[^'\n\\])*'/gs

/**
 * The result is at most `NESTING_MAX` blocks deep, so code may walk it recursively. The text may be any file, such as a script
 * that only looks deep. So the directives of a deeper block follow that block, unless `onTooDeep` throws.
 */
export function parseDirectives(text: string, file = '', onTooDeep?: () => never): Directive[] {
  const top: Directive[] = []
  const open: Directive[][] = []
  const enter = (block: Directive[], parent: Directive[]): void => {
    if (open.length >= NESTING_MAX) onTooDeep?.()
    open.push(open.length < NESTING_MAX ? block : parent)
  }
  let offset = 0
  for (let next = statementAt(text, 0); next !== null; next = statementAt(text, offset)) {
    const { words, start, end, punctuation } = next
    const name = words[0] ?? ''
    const block = punctuation === '{' ? [] : null
    const directive = { name, args: words.slice(1), file, start, end, block }
    const parent = open.at(-1) ?? top
    offset = end
    if (punctuation === '}') open.pop()
    else if (block !== null && LUA_BLOCK.test(name)) {
      const brace = luaBlockEnd(text, end)
      parent.push({ ...directive, lua: text.slice(end, brace) })
      offset = brace + 1
    } else {
      parent.push(directive)
      if (block !== null) enter(block, parent)
    }
  }
  return top
}

interface Statement extends Span {
  readonly words: readonly string[]
  readonly punctuation: string
}

/** The words up to the next `;`, `{` or `}`. Null if none of these follows. */
function statementAt(text: string, offset: number): Statement | null {
  const words: string[] = []
  let match = tokenAt(text, offset)
  const start = match?.index ?? 0
  while (match !== null) {
    const token = match[0]
    const end = match.index + token.length
    if (token === ';' || token === '{' || token === '}')
      return { words, start, end, punctuation: token }
    words.push(match[1] ?? match[2] ?? token)
    match = tokenAt(text, end)
  }
  return null
}

/** The first word or punctuation from this offset on. */
function tokenAt(text: string, offset: number): RegExpExecArray | null {
  TOKEN.lastIndex = offset
  let match = TOKEN.exec(text)
  while (match?.[0].startsWith('#')) match = TOKEN.exec(text)
  return match
}

/** The offset of the brace that ends the program, or the end of the text. */
function luaBlockEnd(text: string, start: number): number {
  let depth = 1
  LUA_TOKEN.lastIndex = start
  for (let match = LUA_TOKEN.exec(text); match !== null; match = LUA_TOKEN.exec(text)) {
    if (match[0] === '{') depth++
    if (match[0] === '}') depth--
    if (depth === 0) return match.index
  }
  return text.length
}

/** Where each argument is in the directive's text, without its quotes. */
export function argumentSpans(text: string, directive: Directive): Span[] {
  const spans: Span[] = []
  let match = tokenAt(text, directive.start)
  while (match !== null && spans.length <= directive.args.length) {
    const quote = (match[1] ?? match[2]) === undefined ? 0 : 1
    const next = match.index + match[0].length
    spans.push({ start: match.index + quote, end: next - quote })
    match = tokenAt(text, next)
  }
  return spans.slice(1)
}

/** Whether a file may end like this: outside of any quotes, directive or block. */
export function isComplete(text: string): boolean {
  const last = parseDirectives(`${text}\n;`).at(-1)
  return last?.start === text.length + 1
}

const ESCAPES: Readonly<Record<string, string>> = { t: '\t', r: '\r', n: '\n' }

/** The value that nginx reads from an argument. A backslash before any other character stays. */
export function unescaped(word: string): string {
  return word.replace(/\\(["'\\trn])/g, (_, character: string) => ESCAPES[character] ?? character)
}

export function childrenOf({ block }: Directive): readonly Directive[] {
  return block ?? []
}

/** The directives and all those inside their blocks. */
export function flatten(directives: readonly Directive[] | null): Directive[] {
  return (directives ?? []).flatMap(directive => [directive, ...flatten(directive.block)])
}

export function named(directives: readonly Directive[] | null, name: string): Directive[] {
  return (directives ?? []).filter(directive => directive.name === name)
}

/** The directives of this name that apply: those of the innermost block that has any. @param blocks the innermost first */
export function inherited(blocks: readonly Directive[], name: string): Directive[] {
  return blocks.map(({ block }) => named(block, name)).find(found => found.length > 0) ?? []
}

export function lineOf(text: string, { end }: Directive): number {
  return text.slice(0, end).split('\n').length
}

/** The directive in quotes, shortened for a message. */
export function shown({ name, args }: Directive): string {
  const text = [name, ...args].join(' ')
  return `"${text.length > 80 ? `${text.slice(0, 80)}…` : text}"`
}

/** The first argument of the first directive of this name. */
export function argumentOf(directives: readonly Directive[], name: string): string | undefined {
  return named(directives, name)[0]?.args.map(unescaped)[0]
}
