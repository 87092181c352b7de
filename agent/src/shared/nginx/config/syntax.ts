/** Splits nginx configuration into directives. It need not find errors: `nginx -t` does. */

export interface Directive {
  readonly name: string
  /** without their quotes, but with their backslashes: see `unescaped` */
  readonly args: readonly string[]
  readonly file: string
  /** offset of the first character after its `;` or `{` */
  readonly end: number
  /** null: it ends with `;` */
  readonly block: readonly Directive[] | null
}

/**
 * A comment, a quoted word, punctuation, or a plain word. As in nginx, `#`, `}` and quotes are special only at the
 * start of a word, and `${` opens no block. Not `\s`, which also matches the byte 0xa0.
 */
const TOKEN = /#[^\n]*|"((?:\\.|[^"\\])*)"|'((?:\\.|[^'\\])*)'|[;{}]|(?:\\.|\$\{|[^ \t\r\n;{])+/gs

/** The words and the punctuation as they are written, without comments. */
export function tokensOf(text: string): string[] {
  return (text.match(TOKEN) ?? []).filter(token => !token.startsWith('#'))
}

export function parseDirectives(text: string, file = ''): Directive[] {
  const top: Directive[] = []
  const open: Directive[][] = []
  let words: string[] = []
  for (const match of text.matchAll(TOKEN)) {
    const [token, doubleQuoted = token, word = doubleQuoted] = match
    if (token === '}') {
      open.pop()
      words = []
    } else if (token === ';' || token === '{') {
      const [name = '', ...args] = words.splice(0)
      const block = token === '{' ? [] : null
      const parent = open.at(-1) ?? top
      parent.push({ name, args, file, end: match.index + 1, block })
      if (block !== null) open.push(block)
    } else if (!token.startsWith('#')) words.push(word)
  }
  return top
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
