/** The model's part for what a pattern matches and captures. */
import { encodePath, type Pattern } from './case.ts'

interface Request {
  readonly host: string
  /** as sent */
  readonly target: string
  /** decoded and normalised */
  readonly path: string
  readonly query: string
}

/** @param text a character stands for a byte */
export function decoded(text: string): string {
  const bytes = text.replace(/%([\da-f]{2})/gi, (_, hex) =>
    String.fromCharCode(Number.parseInt(hex, 16)),
  )
  return Buffer.from(bytes, 'latin1').toString()
}

/** How the client has spelled each character of the path. A slash includes those that were merged into it. */
function spellingsOf(target: string): string[] {
  const sent = target
    .replace(/\?.*/s, '')
    .replace(/[^!-~]|["<>\\]/g, byte => `%${byte.charCodeAt(0).toString(16).toUpperCase()}`)
  const parts = ['/'.repeat(/^\/*/.exec(sent)?.[0].length ?? 1)]
  for (const [, segment = '', slashes = ''] of sent.matchAll(/([^/]+)(\/*)/g)) {
    if (decoded(segment) === '..' && parts.length > 1) parts.length -= 2
    else if (!/^\.\.?$/.test(decoded(segment))) parts.push(segment, slashes)
  }
  return parts.join('').match(/\/+|%[c-f].(?:%[89ab].)+|%..|./gi) ?? []
}

/** The client's text for a part of the path, or of its encoded form. @param isOpen it may begin with merged slashes */
function sentPart(
  { target, path }: Request,
  [start, end]: readonly number[],
  isOpen: boolean,
  isEncoded: boolean,
): string {
  const spellings = spellingsOf(target)
  let position = 0
  let text = ''
  for (const [at, character] of [...path].entries()) {
    const spelling = spellings[at] ?? ''
    if (position >= (start ?? 0) && position < (end ?? 0)) text += spelling
    position += (isEncoded ? encodePath(character) : character).length
    if (position === start && isOpen && character === '/') text += spelling.slice(1)
  }
  return text
}

/** `$0`, `$1` and so on, as the client has sent them; null if the pattern does not match. All requests use HTTP. */
export function match(pattern: Pattern, request: Request, ignoreCase = false): string[] | null {
  const { type, text } = pattern
  const { host, path, query } = request
  if (pattern.scheme === 'https' || (pattern.host !== '' && pattern.host !== host)) return null
  const fold = (each: string) =>
    ignoreCase ? each.replace(/[A-Z]/g, letter => letter.toLowerCase()) : each
  const whole = () => spellingsOf(request.target).join('')
  if (type === 'exact') {
    const [wanted, given] = [pattern.query, query].map(each => fold(decoded(each)))
    return fold(path) === fold(text) && ['', given].includes(wanted) ? [whole()] : null
  }
  if (type === 'prefix') {
    if (!fold(path).startsWith(fold(text))) return null
    return [whole(), sentPart(request, [text.length, path.length], true, false)]
  }
  const groups = search(text, ignoreCase || type === '~*', request)
  return groups && [whole(), ...groups]
}

function search(text: string, ignoreCase: boolean, request: Request): string[] | null {
  const { path, query } = request
  const seesQuery = text.includes('\\?')
  const seesEscapes = seesQuery || /%[\da-f]{2}/i.test(text)
  const ofPath = seesEscapes ? encodePath(path) : path
  const subject = ofPath + (seesQuery && query ? `?${query}` : '')
  // As in nginx, `$` also matches before a final newline.
  const source = text.replace(/\\.|\$/g, part => (part === '$' ? '(?=\\n?$)' : part))
  const found = new RegExp(source, ignoreCase ? 'di' : 'd').exec(subject)
  const openings = text.replace(/\\./g, '').match(/\((?!\?)../g) ?? []
  const groups = found?.indices?.slice(1).map((span, at) => {
    if (span === undefined) return ''
    const inQuery = subject.slice(Math.max(span[0], ofPath.length), span[1])
    const isCut =
      seesEscapes &&
      span.some(end => /%.?$/.test(ofPath.slice(0, end)) || /^%[89AB]/.test(ofPath.slice(end)))
    return isCut
      ? subject.slice(...span)
      : sentPart(request, span, openings[at] === '(.*', seesEscapes) + inQuery
  })
  return groups ?? null
}
