/**
 * Converts the placeholders of other tools for `raft-nginx redirect import`. The source of a
 * redirect is the path that it matches. A source with placeholders becomes a `Template`, a regular
 * expression with named captures. `placeholdersToCaptures` then rewrites the target:
 *
 *     source    /blog/:year/*          becomes    /blog/([^/]+)/(.*)
 *     target    /news/:year/:splat     becomes    /news/$1/$2
 */

import { escapeRegex } from '../../../lib/pure/escape-regex.ts'
import { fromPcre } from '../../../lib/pure/pcre.ts'
import { captureReference } from './expressions.ts'
import { quoted, regexForPath } from './redirect.ts'

export interface Template {
  /** The regular expression, without anchors. */
  readonly source: string
  /** The names of the captures. `names[1]` names the first. */
  readonly names: readonly string[]
}

/** The regular expression for one placeholder, and the name of its capture if it has one. */
type Placeholder = readonly [source: string, name?: string]

/**
 * Converts a path with placeholders. The text between them matches literally.
 * @param syntax a global regular expression without groups that finds the placeholders
 * @param meaning translates one placeholder
 */
export function templateOf(
  path: string,
  syntax: RegExp,
  meaning: (found: string) => Placeholder,
): Template {
  const names = ['']
  const texts = path.split(syntax)
  const sources = [...path.matchAll(syntax)].map(([found]) => {
    const [source, name] = meaning(found)
    if (name !== undefined) names.push(name)
    return source
  })

  // `regexForPath` normalizes its argument as a whole path, which could change slashes and dots at
  // the ends of a piece. So each piece is wrapped in `/x…x`, and the wrapping is cut off
  // afterwards.
  const parts = texts.map(
    (text, index) => regexForPath(`/x${text}x`).slice(2, -1) + (sources[index] ?? ''),
  )
  return { source: parts.join(''), names }
}

/**
 * Replaces the placeholders in the target `to` with `$1` to `$9`. A placeholder that the source
 * does not have stays in the target, and the rule's validation reports it later.
 */
export function placeholdersToCaptures(
  to: string,
  syntax: RegExp,
  names: readonly string[],
): string {
  const [, origin = '', rest = ''] = /^(https?:\/\/[^/?#]*)?(.*)$/is.exec(to) ?? []
  const numbered = rest.replace(syntax, (whole, name: string) => {
    const number = /^[1-9]$/.test(name) ? Number(name) : names.indexOf(name)
    return number > 0 ? captureReference(number) : whole
  })
  return origin + numbered
}

/** Matches a group in parentheses, with up to two levels of groups inside it. */
const GROUP = String.raw`\((?:\\.|[^\\()]|\((?:\\.|[^\\()]|\([^()]*\))*\))*\)`
const PARAMETER = String.raw`[/.]?(?::\w+(?:${GROUP})?|${GROUP})[?*+]?`

/**
 * Converts `:name`, `:name*`, `:name(\d+)` and `(.*)` of the library path-to-regexp, which Vercel
 * and Firebase use.
 */
function convertParameter(found: string): Placeholder {
  const [, separator = '', name = '', customPattern, modifier = ''] =
    /^([/.]?)(?::(\w+))?(?:\((.*)\))?([?*+]?)$/s.exec(found) ?? []
  if (customPattern !== undefined && fromPcre(customPattern).names.length > 1)
    throw new Error(
      `${quoted(found)} has a capture within a capture, which is not supported; write the inner group as (?:…)`,
    )

  const escapedSeparator = escapeRegex(separator)
  const single = customPattern ?? (separator === '.' ? '[^/.]+' : '[^/]+')
  const isSegments = customPattern === undefined && separator === '/'
  const repeated = isSegments ? '.*[^/]' : `(?:${single})(?:${escapedSeparator}(?:${single}))*`
  const source = `${escapedSeparator}(${/[*+]/.test(modifier) ? repeated : single})`
  return [/[*?]/.test(modifier) ? `(?:${source})?` : source, name]
}

/** Converts a Vercel source, which has the syntax of path-to-regexp. */
export function vercelTemplate(path: string): Template {
  return templateOf(
    path,
    new RegExp(String.raw`\\.|\{/\}\?|${PARAMETER}|[{}?*+()]`, 'g'),
    found => {
      if (found.startsWith('\\')) return [escapeRegex(found.slice(1))]
      if (found === '{/}?') return ['/?']
      if (found.length === 1) throw new Error(`the ${found} in ${quoted(path)} is not supported`)
      return convertParameter(found)
    },
  )
}

const GLOBS = new Map([
  ['/**/', '/(?:.*/)?'],
  ['/**', '/.*'],
  ['**/', '/(?:.*/)?'],
  ['**', '.*'],
  ['*', '[^/]*'],
  ['?', '[^/]'],
])

/** Converts a Firebase source, which may have globs and the parameters of path-to-regexp. */
export function firebaseTemplate(path: string): Template {
  const syntax = /\/:\w+[?*+]?|@\([^()]*\)|\{[^{}]*\}|\/?\*\*\/?|[*?!()[\]{}]/g
  return templateOf(path, syntax, found => {
    if (found.startsWith('/:')) return convertParameter(found)
    const glob = GLOBS.get(found)
    if (glob !== undefined) return [glob]
    if (found.length === 1 || /:|\.\./.test(found))
      throw new Error(`${found} in ${quoted(path)} is not supported; use "regex" instead`)

    // What remains is a list of alternatives: `@(a|b)` or `{a,b}`.
    const choices = found.replace(/^@?.|.$/g, '').split(found.startsWith('@') ? '|' : ',')
    return [`(?:${choices.map(choice => firebaseTemplate(choice).source).join('|')})`]
  })
}

/**
 * Splits a rule that ends in an optional parameter into two rules. For example, the rule from
 * `/a/:rest*` to `/b/:rest*` becomes:
 * - from `/a` to `/b`
 * - from `/a/:rest+` to `/b/:rest*`
 *
 * If the parameter is empty, a single rule would redirect to `/b/` and not to `/b`.
 */
export function splitAtOptionalParameter(from: string, to: string): [from: string, to: string][] {
  const [, start = '', name, modifier] = /^(.*)\/:(\w+)([*?])$/s.exec(from) ?? []
  if (name === undefined) return [[from, to]]
  const bare = to.replace(new RegExp(`/?:${name}(?!\\w)(?:\\*|\\?$)?`, 'g'), '')
  return [
    [start || '/', bare.replace(/^(?=$|[?#])/, '/')],
    [`${start}/:${name}${modifier === '*' ? '+' : ''}`, to],
  ]
}
