/** Splits nginx configuration into directives. It need not find errors: `nginx -t` does. */

export interface Directive {
  readonly name: string
  /** without their quotes */
  readonly args: readonly string[]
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

export function parseDirectives(text: string): Directive[] {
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
      parent.push({ name, args, end: match.index + 1, block })
      if (block !== null) open.push(block)
    } else if (!token.startsWith('#')) words.push(word)
  }
  return top
}

/** The directives and all those inside their blocks. */
export function flatten(directives: readonly Directive[]): Directive[] {
  return directives.flatMap(directive => [directive, ...flatten(directive.block ?? [])])
}

export function named(directives: readonly Directive[] | null, name: string): Directive[] {
  return (directives ?? []).filter(directive => directive.name === name)
}

export function lineOf(text: string, { end }: Directive): number {
  return text.slice(0, end).split('\n').length
}
