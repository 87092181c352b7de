/** Translates the regular expressions of PCRE, which nginx, Apache and PHP use, into JavaScript's. */

import { parsedOrNull } from './parsed-or-null.ts'

export interface TranslatedRegex {
  readonly source: string
  /** It began with `(?i)`. */
  readonly ignoreCase: boolean
  /** `names[1]` is that of the first group; empty for a group without one */
  readonly names: readonly string[]
}

/** Lets a caller bound the time of a match. */
export type RegexTest = (regex: RegExp, text: string) => boolean

export const testRegex: RegexTest = (regex, text) => regex.test(text)

/** An escape, a character class, `(?i)`, the opening of a group, or one character. */
const TOKEN =
  /\\x[\dA-Fa-f]{2}|\\.|\[\^?\]?(?:\[:\w+:\]|\\.|[^\]\\])*\]|\(\?(?:P?<\w+>|'\w+'|i[:)]|<?[=!]|:|)|./gsu
const NAMED_GROUP = /^\(\?P?[<'](\w+)[>']$/
const ANCHORS: ReadonlyMap<string, string> = new Map([
  ['\\A', '^'],
  ['\\z', '$'],
  ['\\Z', '$'],
])
const POSIX_CLASSES: ReadonlyMap<string, string> = new Map([
  ['[:alnum:]', 'A-Za-z0-9'],
  ['[:alpha:]', 'A-Za-z'],
  ['[:digit:]', '0-9'],
  ['[:lower:]', 'a-z'],
  ['[:upper:]', 'A-Z'],
  ['[:xdigit:]', '0-9A-Fa-f'],
  ['[:space:]', '\\s'],
  ['[:word:]', '\\w'],
])
/** JavaScript accepts these with another meaning: `\h` as the letter h, for example. */
const MISREAD = /^\\(?![bBdDsSwWfnrt])[A-Za-z]$|^\[:\^?\w+:\]$/
const LETTERS = [...'abcdefghijklmnopqrstuvwxyz']

export function pcreTokens(source: string): string[] {
  return source.match(TOKEN) ?? []
}

/** Translates `(?i)`, named groups, `\A`, `\z`, `\Z` and POSIX classes. Other syntax that JavaScript does not have stays as it is. */
export function fromPcre(pcre: string): TranslatedRegex {
  const body = pcre.replace(/^(\^?)\(\?i\)/, '$1')
  const tokens = pcreTokens(body)
  const names = tokens.flatMap(token => (token === '(' ? '' : (NAMED_GROUP.exec(token)?.[1] ?? [])))
  return {
    source: withoutCaseOptions(tokens.map(translateToken)).join(''),
    ignoreCase: body !== pcre,
    names: ['', ...names],
  }
}

/** Null if the expression is invalid, or has syntax that cannot be translated, such as `a++` or `\K`. */
export function compilePcre(pcre: string, ignoreCase = false): RegExp | null {
  const translated = fromPcre(pcre)
  const special = translated.source.match(/\\x[\dA-Fa-f]{2}|\\.|\[:\^?\w+:\]/gs) ?? []
  if (special.some(each => MISREAD.test(each))) return null
  return regexOrNull(translated.source, ignoreCase || translated.ignoreCase ? 'i' : '')
}

function regexOrNull(source: string, flags: string): RegExp | null {
  return parsedOrNull(() => new RegExp(source, flags))
}

function translateToken(token: string): string {
  if (NAMED_GROUP.test(token)) return '('
  return token.startsWith('[') ? translateClass(token) : (ANCHORS.get(token) ?? token)
}

/** `(?i)` applies up to the end of its group. JavaScript has only a flag for the whole expression. */
function withoutCaseOptions(tokens: readonly string[]): string[] {
  const outer: boolean[] = []
  let isCaseless = false
  return tokens.map(token => {
    if (token === '(?i)') {
      isCaseless = true
      return ''
    }
    if (token.startsWith('(')) outer.push(isCaseless)
    if (token === ')') isCaseless = outer.pop() ?? false
    if (token !== '(?i:') return isCaseless ? inBothCases(token) : token
    isCaseless = true
    return '(?:'
  })
}

/** In PCRE, a `]` at the start of a class is a member of it. */
function translateClass(token: string): string {
  return token
    .replace(/^(\[\^?)\](?=.)/s, '$1\\]')
    .replace(/(?<=.)\[:\w+:\]/gs, name => POSIX_CLASSES.get(name) ?? name)
}

function inBothCases(atom: string): string {
  if (/^[A-Za-z]$/.test(atom)) return `[${atom.toLowerCase()}${atom.toUpperCase()}]`
  const [, negation, members] = /^\[(\^?)(.+)\]$/s.exec(atom) ?? []
  if (members === undefined) return atom
  const regex = regexOrNull(`[${members.replace(/^\^/, '\\^')}]`, 'i')
  const letters = LETTERS.filter(letter => regex?.test(letter)).join('')
  // Escaped, a dash at the end does not form a range with the added letters.
  const closed = members.replace(/(?<!\\)-$/, '\\-')
  return `[${negation}${closed}${letters}${letters.toUpperCase()}]`
}
