/** Turns the regular expressions of other tools into ours. */

import type { TranslatedRegex } from '../../../lib/pcre.ts'
import { tokensOf } from '../../../model/expressions/expression.ts'
import { isUrl, type Redirect, rooted, withEitherSlash } from './redirect.ts'

/** @throws Error */
export function capture(number: number): string {
  if (number > 9) throw new Error('the target needs more than 9 captures')
  return `$${number}`
}

/**
 * Rewrites PHP's captures `\1` and `${1}` as `$1`. It refuses `$0`, which is the match in PHP but
 * the path here.
 * @throws Error
 */
export function withOurCaptures(to: string): string {
  const ours = to.replace(/\\(\d)|\$\{(\d)\}/g, (_, plain, braced) => `$${plain ?? braced}`)
  if (ours.includes('$0')) throw new Error('$0 is not supported here; capture the text in a group')
  return ours
}

function hasBranches(source: string): boolean {
  let depth = 0
  return tokensOf(source).some(token => {
    depth += Number(token === '(') - Number(token === ')')
    return token === '|' && depth === 0
  })
}

/** Wraps a regular expression in a group if needed, so that text can be put before and after it. */
export function grouped(source: string): string {
  return hasBranches(source) ? `(?:${source})` : source
}

/** Whether the regular expression ends by matching the rest of the URL, including any query. */
export function isOpenEnded(source: string): boolean {
  return /(?<!\\)\.[*+]\)?\$?$/.test(source)
}

export function endsWithAnchor(source: string): boolean {
  return tokensOf(source).at(-1) === '$'
}

const OPEN_START = /^\(?\.[*+]/

/** Adapts a regular expression that was written for the path without its first slash. */
export function withRoot(source: string): string {
  const tokens = tokensOf(source.replace(/^\^\\?\/[?*]/, '^'))
  if (tokens.includes('^')) return tokens.map(token => (token === '^' ? '^/' : token)).join('')
  if (!hasBranches(source) && OPEN_START.test(source)) return `^/${source}`
  const beginsWithText = !hasBranches(source) && /^(?:\w|\\\.)(?![?*{])/.test(source)
  return beginsWithText ? source : `^/.*?${grouped(source)}`
}

/**
 * Converts a rule of a tool that replaces the match by the target, as `preg_replace` does: the text
 * before and after the match stays.
 * @param root the start of the path that the tool strips before matching
 */
export function replacing(
  { source, names }: Pick<TranslatedRegex, 'source' | 'names'>,
  target: string,
  root: '' | '/' = '',
): { source: string; to: string } {
  let body = grouped(source)
  let to = target
  let groups = names.length - 1
  if (body.startsWith('^')) [body, to] = [`^${root}${body.slice(1)}`, rooted(to)]
  // The text before the match is dropped if the target is a whole URL, which nothing may precede.
  else if (OPEN_START.test(body) || isUrl(to)) [body, to] = [`^${root}${body}`, rooted(to)]
  else {
    body = `^${root}(.*?)${body}`
    to = `${root}$1${to.replace(/\$(\d)/g, (_, digit: string) => capture(Number(digit) + 1))}`
    groups += 1
  }
  if (endsWithAnchor(body) || isOpenEnded(body)) return { source: body, to }
  const slash = /^https?:\/\/[^/?#]*$/i.test(to) ? '/' : ''
  return { source: `${body}${slash && '/?'}(.*)`, to: to + slash + capture(groups + 1) }
}

/**
 * Returns the redirects for a regular expression. One that is only a path or a prefix becomes such
 * a pattern, which costs less and has no limit.
 */
export function byExpression(
  site: string,
  source: string,
  redirect: Omit<Redirect, 'from'>,
): Redirect[] {
  const plain = source.replaceAll('\\/', '/')
  const [, text, end] =
    /^\^(\/(?:[\w/~,=@-]|\\[._+-])*)(\$|(?<=.\/)\?\$|\(\.\*\)\$?)$/.exec(plain) ?? []
  const path = text?.replaceAll('\\', '')
  if (path === undefined || /\/\/|\/\.\.?(?:\/|$)/.test(path))
    return [{ ...redirect, from: `${site}~${source}` }]
  if (end === '?$') return withEitherSlash({ ...redirect, from: site + path.slice(0, -1) })
  return [{ ...redirect, from: site + path + (end === '$' ? '' : '*') }]
}
