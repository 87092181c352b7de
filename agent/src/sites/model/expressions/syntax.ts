/**
 * Reads a regular expression into a tree. It has JavaScript's meaning; what PCRE reads in another way is refused.
 *
 * Neither mode of @eslint-community/regexpp reads all stored rules correctly. Without the flag `u`, it splits a character beyond
 * U+FFFF in two, so `😀+` would repeat half of it. With that flag, it refuses `a\-b`, `[\w-.]` and `/{a}`.
 */

/** One character of some: a literal, `.`, an escape such as `\d`, or a class. */
export interface Characters {
  readonly type: 'characters'
  readonly isNegated: boolean
  /** an escape such as `\d`, or the first and the last code point of a range */
  readonly members: readonly (string | readonly [number, number])[]
}

export interface Group {
  readonly type: 'group'
  readonly opening: '(' | '(?:' | '(?=' | '(?!'
  /** of a capture, from 1 */
  readonly number: number
  readonly branches: readonly (readonly Node[])[]
}

export interface Repeat {
  readonly type: 'repeat'
  readonly body: Node
  readonly min: number
  readonly max: number
  /** the quantifier */
  readonly text: string
}

export type Node =
  | Characters
  | Group
  | Repeat
  | { readonly type: 'anchor'; readonly text: '^' | '$' | '\\b' | '\\B' }

/** An escape, a character class, a quantifier in braces, or one character. */
const TOKEN = /\\.|\[(?:\\.|[^\]\\])*\]|\{\d+(?:,\d*)?\}|./gsu
const QUANTIFIER = /^(?:[*+?]|\{\d+,?\d*\})$/
/** PCRE's limit. */
const COUNT_MAX = 65_535
const DEPTH_MAX = 30

export function tokensOf(source: string): string[] {
  return source.match(TOKEN) ?? []
}

/** The whole expression, as a group that does not capture. @param source valid in JavaScript @throws Error */
export function parseExpression(source: string): Group {
  const tokens = tokensOf(source)
  const hasEscapes = source.includes('%')
  let at = 0
  let captures = 0

  function group(opening: Group['opening'], depth: number): Group {
    if (depth > DEPTH_MAX) throw new Error(`has more than ${DEPTH_MAX} nested groups`)
    const number = opening === '(' ? ++captures : 0
    const branches: Node[][] = [[]]
    for (let token = tokens[at++]; token !== undefined && token !== ')'; token = tokens[at++]) {
      if (token === '|') branches.push([])
      else branches.at(-1)?.push(repeated(token === '(' ? group(open(), depth + 1) : atom(token)))
    }
    return { type: 'group', opening, number, branches }
  }

  function open(): Group['opening'] {
    if (tokens[at] !== '?') return '('
    const mark = tokens[at + 1] as ':' | '=' | '!' | '<'
    at = mark === '<' ? tokens.indexOf('>', at) + 1 : at + 2
    return mark === '<' ? '(' : `(?${mark}`
  }

  function atom(token: string): Node {
    if (token === '^' || token === '$' || token === '\\b' || token === '\\B') {
      return { type: 'anchor', text: token }
    }
    if (token === '.') return { type: 'characters', isNegated: true, members: [[10, 10]] }
    if (token === '[]' || (token === '[^]' && tokens[at] === ']')) {
      throw new Error(
        `${token} is ambiguous, because the regular expression engines of nginx read it differently; write \\] for a bracket`,
      )
    }
    if (token.startsWith('[')) return classOf(token)
    return literal(token, hasEscapes ? tokens.slice(Math.max(0, at - 3), at + 1).join('') : '')
  }

  function repeated(body: Node): Node {
    const token = tokens[at] ?? ''
    if (!QUANTIFIER.test(token)) return body
    const text = tokens[++at] === '?' ? token + tokens[at++] : token
    if (isLookahead(body)) throw new Error('a lookahead cannot have a quantifier')
    return { type: 'repeat', body, ...countsOf(token), text }
  }

  return group('(?:', 0)
}

function countsOf(quantifier: string): Pick<Repeat, 'min' | 'max'> {
  const braces = { '*': '{0,}', '+': '{1,}', '?': '{0,1}' }[quantifier] ?? quantifier
  const [first, last = first] = braces.slice(1, -1).split(',')
  if (Math.max(Number(first), Number(last)) > COUNT_MAX) {
    throw new Error(`${quantifier} is too large: nginx allows at most ${COUNT_MAX} repetitions`)
  }
  return { min: Number(first), max: last === '' ? Number.POSITIVE_INFINITY : Number(last) }
}

/** Clients write percent escapes in either case. @param around the two tokens before it, itself, and the next */
function literal(token: string, around: string): Characters {
  const isHex = around !== '' && /^[a-f]$/i.test(token) && /%[\da-f]{2}/i.test(around)
  const spellings = isHex ? [token.toUpperCase(), token.toLowerCase()] : [token]
  return { type: 'characters', isNegated: false, members: spellings.map(memberOf) }
}

export function isLookahead(node: Node): boolean {
  return node.type === 'group' && (node.opening === '(?=' || node.opening === '(?!')
}

/** `.*` or `.+` */
export function isAnyText(node: Node | undefined): boolean {
  if (node?.type !== 'repeat' || Number.isFinite(node.max)) return false
  const { body } = node
  return body.type === 'characters' && body.isNegated && `${body.members}` === '10,10'
}

/** The code point, if the node stands for exactly one. */
export function literalOf(node: Node): number | null {
  if (node.type !== 'characters' || node.isNegated || node.members.length !== 1) return null
  const [member = ''] = node.members
  return typeof member !== 'string' && member[0] === member[1] ? member[0] : null
}

function memberOf(token: string): Characters['members'][number] {
  if (/^\\[dsw]$/i.test(token)) return token
  const code = token.codePointAt(Number(token.startsWith('\\'))) ?? 0
  return [code, code]
}

function classOf(token: string): Characters {
  if (token === '[^]') return { type: 'characters', isNegated: false, members: ['\\s', '\\S'] }
  const isNegated = token.startsWith('[^')
  const parts = token.slice(isNegated ? 2 : 1, -1).match(/(?:\\.|.)(?:-(?:\\.|.))?/gsu) ?? []
  return { type: 'characters', isNegated, members: parts.flatMap(membersOf) }
}

/** @param part a character, an escape, or two of these with a dash between them */
function membersOf(part: string): Characters['members'] {
  const tokens = part.match(/\\.|./gsu) ?? []
  const boundary = tokens.find(token => /^\\b$/i.test(token))
  if (boundary) throw new Error(`${boundary} is not supported within [ ]`)
  const members = tokens.map(memberOf)
  const [first, , last] = members
  // Beside an escape such as \w, a dash stands for itself.
  if (typeof first !== 'object' || typeof last !== 'object') return members
  if (first[0] > last[0]) throw new Error(`the range ${part} is out of order`)
  return [[first[0], last[0]]]
}

/** Whether the expression has a `|` outside all groups. */
export function hasTopLevelAlternation(source: string): boolean {
  let depth = 0
  return tokensOf(source).some(token => {
    depth += Number(token === '(') - Number(token === ')')
    return token === '|' && depth === 0
  })
}
