/**
 * Reads the formats of `raft-nginx redirect import` that have one redirect on each line:
 *
 *     /news/* /blog/:splat 301         the file `_redirects` of Netlify and of Cloudflare Pages
 *     /old/[name] -> /new/[name] 301   Squarespace's URL mappings
 *
 * A source with placeholders becomes a prefix or a regular expression, and the placeholders in the
 * target become `$1` to `$9`.
 *
 * In a `Redirect`, `from` is the source and `to` the target. The first argument of
 * `redirectsForRegex` is a host, or `''` for all hosts. `firstWins` says that the service uses the
 * first of two lines with the same source.
 */

import { escapeRegex } from '../../../lib/pure/escape-regex.ts'
import { redirectsForRegex } from './expressions.ts'
import {
  dropQueryIfTargetHasOne,
  type Line,
  type ParsedFile,
  parseRedirectStatus,
  quoted,
  type Redirect,
  regexForQuery,
  splitUrl,
  toExactPattern,
  tryConvertLine,
  withEitherSlash,
} from './redirect.ts'
import { placeholdersToCaptures, templateOf } from './templates.ts'

/**
 * Calls `read` with the words of each line. Comments and empty lines are skipped. If `read` throws,
 * `tryConvertLine` records the error for that line, and the other lines are still read.
 */
function convertEachLine(text: string, read: (words: string[]) => Redirect[]): Line[] {
  return text.split('\n').flatMap((line, index) => {
    const [content = ''] = line.split(/(?:^|\s)#/, 1)
    const bare = content.trim()
    return bare === ''
      ? []
      : tryConvertLine(`line ${index + 1}`, [bare], () => read(bare.split(/\s+/)))
  })
}

/**
 * Whether all lines begin with a path or URL, and some line has syntax that only `_redirects` has.
 */
export function hasNetlifySyntax(lines: readonly string[]): boolean {
  return (
    lines.every(line => /^(?:\/|https?:)[^\s,;"|~]*(?:\s|$)/.test(line)) &&
    lines.some(line => /:splat|[/=]:[a-z]|\s\d{3}!|\s\w+=|\s# /i.test(line))
  )
}

const PLACEHOLDER = /:([a-z_]\w*)/gi

/**
 * Converts a path with `:name` (one segment) and `*` (the rest, named `splat`) to a regular
 * expression.
 */
function pathTemplate(path: string) {
  return templateOf(path, /(?<=\/):[a-z_]\w*|\*/gi, found =>
    found === '*' ? ['(.*)', 'splat'] : ['([^/]+)', found.slice(1)],
  )
}

/**
 * Converts the words of one Netlify line: `SOURCE [NAME=VALUE…] TARGET [STATUS[!]]`.
 * @throws Error if the line has conditions or other syntax that our rules cannot express
 */
export function netlifyRedirects(line: readonly string[]): Redirect[] {
  const [from = '', ...words] = line
  const targetIndex = words.findIndex(word => !/^[^/=]+=/.test(word))
  const [to, ...options] = targetIndex < 0 ? [] : words.slice(targetIndex)
  if (to === undefined) throw new Error('the redirect needs a source and a target')
  const code = /^\d/.test(options[0] ?? '') ? options.shift() : undefined
  const status = parseRedirectStatus(code?.replace(/!$/, ''))
  if (options[0] !== undefined)
    throw new Error(`the condition ${quoted(options.join(' '))} is not supported; remove it`)

  const [, path, query] = splitUrl(from)
  if (query !== '')
    throw new Error(
      'in this format, the source cannot have a ?; write the query after a space, as in /path name=value',
    )
  if (/\*./.test(path))
    throw new Error('* may only end a path; for Cloudflare Pages, add --format cloudflare-pages')
  if (from === '/*' && targetIndex === 0 && !code?.endsWith('!'))
    throw new Error(
      `/* would redirect the pages that exist, too; write ${status ?? 301}! if that is intended`,
    )

  // Netlify passes the request's query on only if the target has no query.
  const redirect = { from, to, status, ...dropQueryIfTargetHasOne(to) }
  if (targetIndex > 0 || /\/:[a-z_]/i.test(path))
    return withPlaceholders(redirect, words.slice(0, targetIndex))
  // `withEitherSlash` makes a redirect match both `/a` and `/a/`.
  return path.endsWith('*')
    ? withSplat(redirect)
    : withEitherSlash({ ...redirect, from: toExactPattern(from) })
}

/** Converts a source that ends in `*`. In Netlify, `/news/*` also matches `/news`. */
function withSplat(redirect: Redirect): Redirect[] {
  const { from, to } = redirect
  const below = { ...redirect, to: placeholdersToCaptures(to, PLACEHOLDER, ['', 'splat']) }
  const directory = {
    ...redirect,
    from: from.slice(0, -2),
    to: to.replaceAll(':splat', ''),
    // If another line has exactly this source, that line takes precedence.
    isImplied: true,
  }
  return /.\/\*$/.test(splitUrl(from)[1]) && directory.to !== directory.from
    ? [directory, below]
    : [below]
}

/**
 * Converts a Netlify source with placeholders or query conditions to a regular expression.
 * @param query the query conditions, such as `id=:id`
 */
function withPlaceholders({ from, to, ...base }: Redirect, query: readonly string[]): Redirect[] {
  const [origin, path] = splitUrl(from)
  const template = pathTemplate(path.replace(/(?<=.)\/$/, ''))
  const names = [...template.names]
  const parameters = query.map(word => {
    const [, key = '', name] = /^(.*?=):(\w+)$/.exec(word) ?? []
    if (name === undefined) return escapeRegex(word)
    names.push(name)
    return `${escapeRegex(key)}([^&]*)`
  })

  const start = /^\/$|\*$/.test(path) ? template.source : `${template.source}/?`
  // With `'refused'`, the query must have no parameters other than these.
  const source =
    parameters.length === 0
      ? `${start}$`
      : start.replaceAll('[^/]', '[^/?]') + regexForQuery(parameters, 'refused')
  const target = placeholdersToCaptures(to, PLACEHOLDER, names)
  return redirectsForRegex(origin, `^${source}`, { ...base, to: target })
}

export function readNetlify(text: string): ParsedFile {
  return {
    tool: 'Netlify',
    firstWins: true,
    lines: convertEachLine(text, netlifyRedirects),
    notes: [
      'without !, Netlify redirects only paths that have no file; the imported rules redirect even if the file exists',
      'if the file is for Cloudflare Pages, add --format cloudflare-pages: there the default status is 302, and /a differs from /a/',
    ],
  }
}

export function readCloudflarePages(text: string): ParsedFile {
  const lines = convertEachLine(text, ([from = '', to, code, extra]) => {
    if (to === undefined || extra !== undefined || !/^\/[^?]*$/.test(from))
      throw new Error('expected a path, a target and an optional status, as in /old /new 301')
    const base = { status: parseRedirectStatus(code, 302), ...dropQueryIfTargetHasOne(to) }
    if (!/\/:[a-z_]|\*/i.test(from)) return [{ ...base, from: toExactPattern(from), to }]
    const { source, names } = pathTemplate(from)
    const target = placeholdersToCaptures(to, PLACEHOLDER, names)
    return redirectsForRegex('', `^${source}$`, { ...base, to: target })
  })
  return { tool: 'Cloudflare Pages', firstWins: true, lines, notes: [] }
}

export function readSquarespace(text: string): ParsedFile {
  const lines = convertEachLine(text, words => {
    const [, from, to = '', code] = /^(\S+?) ?-> ?(\S+) (\d+)$/.exec(words.join(' ')) ?? []
    if (from === undefined) throw new Error('must look like /old -> /new 301')
    const status = parseRedirectStatus(code)
    if (!from.includes('[')) return [{ from: toExactPattern(from), to, status }]
    const { source, names } = templateOf(from, /\[\w+\]/g, found => [
      from.endsWith(found) ? '(.+)' : '([^/]+)',
      found.slice(1, -1),
    ])
    const target = placeholdersToCaptures(to, /\[(\w+)\]/g, names)
    return redirectsForRegex('', `^${source}$`, { to: target, status })
  })
  return { tool: 'Squarespace', firstWins: true, lines, notes: [] }
}
