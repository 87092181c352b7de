/**
 * Helpers with which the readers of `raft-nginx redirect import` adapt the regular expressions of
 * other tools. Our redirects match a regular expression against the whole path, with its first
 * slash, and replace the whole URL with the target. Many tools strip the slash first, or replace
 * only the matched part. `source` is the text of a regular expression, and `to` a target.
 *
 * In a `Redirect`, `from` is the pattern, and a `~` in it introduces a regular expression.
 */

import type { TranslatedRegex } from '../../../lib/pure/pcre.ts'
import { tokensOf } from '../../model/expressions/expression.ts'
import { hasTopLevelAlternation } from '../../model/expressions/syntax.ts'
import { isUrl, type Redirect, withEitherSlash, withLeadingSlash } from './redirect.ts'

/** Returns the reference to a capture, such as `$3`. Our targets have only `$1` to `$9`. */
export function captureReference(number: number): string {
  if (number > 9) throw new Error('the target needs more than 9 captures')
  return `$${number}`
}

/**
 * Rewrites PHP's captures `\1` and `${1}` as `$1`. Throws for `$0`, which means the matched text in
 * PHP, but the whole path in our targets.
 */
export function withDollarCaptures(to: string): string {
  const ours = to.replace(/\\(\d)|\$\{(\d)\}/g, (_, plain, braced) => `$${plain ?? braced}`)
  if (ours.includes('$0')) throw new Error('$0 is not supported here; capture the text in a group')
  return ours
}

/** Wraps a regular expression in a group if needed, so that text can be put before and after it. */
export function groupIfAlternation(source: string): string {
  return hasTopLevelAlternation(source) ? `(?:${source})` : source
}

/** Whether the regular expression ends by matching the rest of the URL, including any query. */
export function isOpenEnded(source: string): boolean {
  return /(?<!\\)\.[*+]\)?\$?$/.test(source)
}

export function endsWithAnchor(source: string): boolean {
  return tokensOf(source).at(-1) === '$'
}

/** Matches a regular expression that begins with `.*` or `.+`, captured or not. */
const OPEN_START = /^\(?\.[*+]/

/**
 * Adapts a regular expression that was written for the path without its first slash: `^old$`
 * becomes `^/old$`.
 */
export function regexWithLeadingSlash(source: string): string {
  const tokens = tokensOf(source.replace(/^\^\\?\/[?*]/, '^'))
  if (tokens.includes('^')) return tokens.map(token => (token === '^' ? '^/' : token)).join('')
  if (!hasTopLevelAlternation(source) && OPEN_START.test(source)) return `^/${source}`
  const beginsWithText = !hasTopLevelAlternation(source) && /^(?:\w|\\\.)(?![?*{])/.test(source)
  return beginsWithText ? source : `^/.*?${groupIfAlternation(source)}`
}

/**
 * Converts a rule of a tool that replaces only the match with the target, as `preg_replace` does.
 * The text before and after the match is kept by new captures: `old` → `new` becomes
 * `^(.*?)old(.*)` → `$1new$2`.
 * @param root the start of the path that the tool strips before matching
 */
export function captureUnmatchedText(
  { source, names }: Pick<TranslatedRegex, 'source' | 'names'>,
  target: string,
  root: '' | '/' = '',
): { source: string; to: string } {
  let body = groupIfAlternation(source)
  let to = target
  // `names` has one entry for the whole match, and one for each capture.
  let groups = names.length - 1

  if (body.startsWith('^')) {
    body = `^${root}${body.slice(1)}`
    to = withLeadingSlash(to)
  } else if (OPEN_START.test(body) || isUrl(to)) {
    // Nothing before the match is kept. Either the match begins at the start of the path, or the
    // target is a whole URL.
    body = `^${root}${body}`
    to = withLeadingSlash(to)
  } else {
    // The text before the match becomes `$1`, so the other captures move up by one.
    body = `^${root}(.*?)${body}`
    to = `${root}$1${to.replace(/\$(\d)/g, (_, digit: string) => captureReference(Number(digit) + 1))}`
    groups += 1
  }

  // The text after the match becomes the last capture, unless the match reaches the end anyway.
  if (endsWithAnchor(body) || isOpenEnded(body)) return { source: body, to }
  const slash = /^https?:\/\/[^/?#]*$/i.test(to) ? '/' : ''
  return { source: `${body}${slash && '/?'}(.*)`, to: to + slash + captureReference(groups + 1) }
}

/**
 * Returns the redirects for a regular expression. A simple one becomes a cheaper pattern: `^/old$`
 * becomes `/old`, `^/old/?$` becomes `/old` and `/old/`, and `^/old/(.*)` becomes `/old/*`.
 * @param origin the scheme and host of the pattern, or empty for all hosts
 */
export function redirectsForRegex(
  origin: string,
  source: string,
  redirect: Omit<Redirect, 'from'>,
): Redirect[] {
  const plain = source.replaceAll('\\/', '/')
  const [, text, end] =
    /^\^(\/(?:[\w/~,=@-]|\\[._+-])*)(\$|(?<=.\/)\?\$|\(\.\*\)\$?)$/.exec(plain) ?? []
  const path = text?.replaceAll('\\', '')
  if (path === undefined || /\/\/|\/\.\.?(?:\/|$)/.test(path))
    return [{ ...redirect, from: `${origin}~${source}` }]
  if (end === '?$') return withEitherSlash({ ...redirect, from: origin + path.slice(0, -1) })
  return [{ ...redirect, from: origin + path + (end === '$' ? '' : '*') }]
}
