/**
 * The types and helpers that all readers of `raft-nginx redirect import` share. A reader turns a
 * file, often the export of another tool, into a `ParsedFile`. Each `Line` of it stands for one row
 * of the file, and has the `Redirect`s that reproduce that row, or an error. One row may need
 * several redirects: if the tool treats `/a` and `/a/` alike, both get one. The "source" of a
 * redirect is the URL that it matches.
 */

import { messageOf } from '../../../lib/pure/error-message.ts'
import { escapeRegex } from '../../../lib/pure/escape-regex.ts'
import { parsePattern } from '../pattern.ts'

export interface Redirect {
  /** The source, as one of our patterns. */
  readonly from: string
  readonly to: string
  readonly status?: number | undefined
  readonly ignoreCase?: boolean | undefined
  readonly dropQuery?: boolean | undefined
  readonly reason?: string | undefined
  readonly expires?: string | undefined
  /**
   * The tool tries lower ranks first. Ranks are compared element by element, and equal ones keep
   * the order of the file.
   */
  readonly rank?: readonly number[] | undefined
  /**
   * True if the importer has added this redirect itself, such as the one for `/a/` when the row
   * only has `/a`. If another row has exactly this pattern, that row takes precedence.
   */
  readonly isImplied?: boolean
}

/** One row of a file. */
export interface Line {
  /** The row's position for messages, such as `line 7`. */
  readonly place: string
  readonly redirects: readonly Redirect[]
  /** True if the file marks the row as disabled or expired. */
  readonly isOff?: boolean
  /** Why the row cannot be imported. */
  readonly fault?: string
  readonly warning?: string | undefined
}

export interface ParsedFile {
  readonly lines: readonly Line[]
  /** The name of the tool that has exported the file. It is undefined for our own format. */
  readonly tool?: string | undefined
  /**
   * Whether the tool uses the first of two rows with the same pattern. If false, two such rows must
   * have the same target and status.
   */
  readonly firstWins?: boolean | undefined
  /**
   * Notes for the operator, for example that the export format omits some of the tool's settings.
   */
  readonly notes: readonly string[]
  /** Warnings about the file as a whole. */
  readonly warnings?: readonly string[]
}

/**
 * The maximum length of a value, which is nginx's default limit for a request line. It also bounds
 * the work for one row.
 */
const CHARS_MAX = 8192

/**
 * Converts one row, and catches an error as the row's `fault`.
 * @param texts all values of the row
 * @param read converts the row, or throws to refuse it
 */
export function tryConvertLine(
  place: string,
  texts: readonly string[],
  read: () => Redirect[],
): Line {
  try {
    if (texts.some(text => text.length > CHARS_MAX))
      throw new Error(`the entry has a value of more than ${CHARS_MAX} characters`)
    return { place, redirects: read() }
  } catch (error) {
    return { place, redirects: [], fault: messageOf(error) }
  }
}

/** Quotes a value from the file for a message, and shortens a long one. */
export function quoted(text: string): string {
  return JSON.stringify(text.length > 60 ? `${text.slice(0, 60)}…` : text)
}

const STATUS_WORDS = new Map([
  ['permanent', 301],
  ['movedpermanently', 301],
  ['temporary', 302],
  ['temp', 302],
  ['found', 302],
  ['seeother', 303],
  ['gone', 410],
])

/** Reads `301`, `301.0`, `permanent`, `301 Moved Permanently` and `Permanent (301)`. */
export function parseStatusCode(text: string): number | undefined {
  const code = /^(\d{3})(?:[.,]0+|[ (-]+[a-z][a-z ]*\)?)?$|^[a-z ]+\((\d{3})\)$/i.exec(text)
  if (code !== null) return Number(code[1] ?? code[2])
  return STATUS_WORDS.get(text.toLowerCase().replace(/ |redirect$/g, ''))
}

/**
 * Parses the status of a redirect. Returns `otherwise` for an empty text.
 * @throws Error if the text is not a status, or not the status of a redirect
 */
export function parseRedirectStatus(text?: string, otherwise?: number): number | undefined {
  if (!text) return otherwise
  const code = parseStatusCode(text)
  if (code === undefined) throw new Error(`${quoted(text)} is not a status such as 301 or 302`)
  if ([301, 302, 303, 307, 308].includes(code)) return code
  const remedy = code < 400 ? 'rewrite or proxy_pass' : `return ${code}`
  throw new Error(`status ${code} is not a redirect; use ${remedy} in nginx's configuration`)
}

export function isUrl(text: string): boolean {
  return /^https?:\/\//i.test(text)
}

/** Adds a missing first slash to a path, for tools that store `old` for `/old`. */
export function withLeadingSlash(text: string): string {
  return text === '' || /^(?:[a-z][\w+-]*:|\/|\$\d)/i.test(text) ? text : `/${text}`
}

/**
 * Splits a URL into its scheme and host (as far as given), its path, and its query with the `?`.
 */
export function splitUrl(url: string): [origin: string, path: string, query: string] {
  const [, origin = '', path = '', query = ''] =
    /^((?:https?:\/\/)?[^/?]*)([^?]*)(.*)$/is.exec(url) ?? []
  return [origin, path || '/', query]
}

/**
 * Converts a source of a tool that has no wildcards into our pattern for exactly that URL.
 * @throws Error if the source is empty or has a `*`
 */
export function toExactPattern(from: string): string {
  if (from === '') throw new Error('the source is missing')
  if (from.includes('*'))
    throw new Error(
      `the * in ${quoted(from)} is not a wildcard in this format; remove the entry, and add it with "raft-nginx redirect set"`,
    )

  // The import warns about text that looks like a placeholder, such as `/:id`. Here such text is
  // literal, so its first character is percent-encoded.
  const [origin, path, query] = splitUrl(from)
  return origin + path.replace(/(?<=\/)[:<]|[$[{(]/g, percentEncoded) + query
}

/**
 * Returns our pattern for a source that a web application has stored. It drops the scheme, because
 * applications treat HTTP and HTTPS alike, and adds a missing first slash.
 */
export function toExactPatternWithoutScheme(from: string): string {
  return toExactPattern(withLeadingSlash(from)).replace(/^https?:\/\//i, '')
}

function percentEncoded(character: string): string {
  return `%${character.charCodeAt(0).toString(16).toUpperCase()}`
}

/** Returns a regular expression that matches exactly this path, however it is encoded. */
export function regexForPath(path: string): string {
  return escapeRegex(parsePattern(path).text)
}

/**
 * For tools that treat `/a` and `/a/` alike. Returns the redirect, and a second one for the other
 * spelling of its path.
 */
export function withEitherSlash(redirect: Redirect): Redirect[] {
  const [origin, path, query] = splitUrl(redirect.from)
  if (path === '/') return [redirect]
  const other = (path.endsWith('/') ? path.slice(0, -1) : `${path}/`) + query

  // If the other spelling is the redirect's own target, a second redirect would create a loop.
  const isTarget = (isUrl(redirect.to) ? splitUrl(redirect.to).slice(1).join('') : '') === other
  const loops = redirect.to === other || (isTarget && origin !== '' && redirect.to.includes(origin))
  return loops ? [redirect] : [redirect, { ...redirect, from: origin + other, isImplied: true }]
}

/**
 * Returns redirects for a path and all paths below it: `/a` gives `/a` and `/a/*`.
 * @param keepsRest whether the target gets the rest of the path
 */
export function withSubpaths(redirect: Redirect, keepsRest: boolean): Redirect[] {
  const { from, to } = redirect
  const [capture] = /\$\d/.exec(to) ?? []
  if (capture)
    throw new Error(`${capture} is not a capture in this format; write %24 for a dollar sign`)
  const [origin, path] = splitUrl(from)
  const isDirectory = path.endsWith('/')
  const slash = !isDirectory || /^https?:\/\/[^/?#]*$/i.test(to) ? '/' : ''
  const below = {
    ...redirect,
    from: `${origin}${path}${isDirectory ? '' : '/'}*`,
    to: keepsRest ? `${to}${slash}$1` : to,
  }
  return isDirectory ? [below] : [redirect, below]
}

/**
 * Returns the field `dropQuery` for a tool that passes the request's query on only if the target
 * has no query of its own.
 */
export function dropQueryIfTargetHasOne(to: string): { dropQuery: boolean } {
  return { dropQuery: /^[^#]*\?/.test(to) }
}

/**
 * Returns a regular expression for a query that has these parameters in any order. Each parameter
 * is itself a regular expression.
 * @param others whether the query may have further parameters
 */
export function regexForQuery(
  parameters: readonly string[],
  others: 'allowed' | 'refused',
): string {
  if (parameters.length === 1 && others === 'refused') return `\\?${parameters[0]}$`
  const lookaheads = parameters.map(parameter => `(?=(?:.*&)?${parameter}(?:&|$))`).join('')
  return `\\?${lookaheads}${others === 'allowed' ? '' : `${parameters.map(() => '[^&]*').join('&')}$`}`
}

/**
 * Captures the whole query and appends it to the target. The redirect's regular expression must
 * have no captures, and must end with `regexForQuery(…, 'allowed')`.
 */
export function withWholeQuery(redirect: Redirect): Redirect {
  const to = redirect.to.replace(/^[^#]*/, url => `${url}${url.includes('?') ? '&' : '?'}$1`)
  return { ...redirect, from: `${redirect.from}(.*)`, to }
}

/**
 * Throws if a source has percent escapes or a query. Such a source never matches in Apache or nginx, which
 * compare the decoded path.
 * @param query matches the start of a query in this source's syntax
 */
export function refuseEscapesAndQuery(source: string, query: RegExp, tool: string): void {
  const [found] = /%[\da-f]{2}/i.exec(source) ?? query.exec(source) ?? []
  if (found !== undefined)
    throw new Error(
      `${quoted(source)} never matches in ${tool} because of ${found}: ${tool} compares the decoded path without its query. Correct or remove this rule`,
    )
}
