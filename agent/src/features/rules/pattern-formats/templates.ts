/** Converts paths with placeholders, such as `/blog/:year/*`, into regular expressions. */

import { fromPcre } from '../../../lib/pcre.ts'
import { capture } from './expressions.ts'
import { escaped, escapedPath, quoted } from './redirect.ts'

export interface Template {
  /** The regular expression, without anchors. */
  readonly source: string
  /** The names of the captures. `names[1]` names the first. */
  readonly names: readonly string[]
}

/** What a tool's placeholder stands for, and the name of its capture if it is one. */
type Placeholder = readonly [source: string, name?: string]

/** @param syntax a global regular expression without groups that finds the placeholders */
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
  // The letters keep slashes and dots at the ends of a text from being normalised.
  const parts = texts.map(
    (text, at) => escapedPath(`/x${text}x`).slice(2, -1) + (sources[at] ?? ''),
  )
  return { source: parts.join(''), names }
}

/**
 * Replaces the source's placeholders in a target with `$1` to `$9`. Other placeholders stay, and
 * the rule's validation reports them.
 */
export function filled(to: string, syntax: RegExp, names: readonly string[]): string {
  const [, origin = '', rest = ''] = /^(https?:\/\/[^/?#]*)?(.*)$/is.exec(to) ?? []
  const numbered = rest.replace(syntax, (whole, name: string) => {
    const number = /^[1-9]$/.test(name) ? Number(name) : names.indexOf(name)
    return number > 0 ? capture(number) : whole
  })
  return origin + numbered
}

const GROUP = String.raw`\((?:\\.|[^\\()]|\((?:\\.|[^\\()]|\([^()]*\))*\))*\)`
const PARAMETER = String.raw`[/.]?(?::\w+(?:${GROUP})?|${GROUP})[?*+]?`

/**
 * Converts `:name`, `:name*`, `:name(\d+)` and `(.*)` of the library path-to-regexp, which Vercel
 * and Firebase use.
 */
function parameter(found: string): Placeholder {
  const [, lead = '', name = '', given, repeat = ''] =
    /^([/.]?)(?::(\w+))?(?:\((.*)\))?([?*+]?)$/s.exec(found) ?? []
  if (given !== undefined && fromPcre(given).names.length > 1)
    throw new Error(
      `${quoted(found)} has a capture within a capture, which is not supported; write the inner group as (?:…)`,
    )
  const before = escaped(lead)
  const one = given ?? (lead === '.' ? '[^/.]+' : '[^/]+')
  const isSegments = given === undefined && lead === '/'
  const many = isSegments ? '.*[^/]' : `(?:${one})(?:${before}(?:${one}))*`
  const source = `${before}(${/[*+]/.test(repeat) ? many : one})`
  return [/[*?]/.test(repeat) ? `(?:${source})?` : source, name]
}

export function vercelTemplate(path: string): Template {
  return templateOf(
    path,
    new RegExp(String.raw`\\.|\{/\}\?|${PARAMETER}|[{}?*+()]`, 'g'),
    found => {
      if (found.startsWith('\\')) return [escaped(found.slice(1))]
      if (found === '{/}?') return ['/?']
      if (found.length === 1) throw new Error(`the ${found} in ${quoted(path)} is not supported`)
      return parameter(found)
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
    if (found.startsWith('/:')) return parameter(found)
    const glob = GLOBS.get(found)
    if (glob !== undefined) return [glob]
    if (found.length === 1 || /:|\.\./.test(found))
      throw new Error(`${found} in ${quoted(path)} is not supported; use "regex" instead`)
    const choices = found.replace(/^@?.|.$/g, '').split(found.startsWith('@') ? '|' : ',')
    return [`(?:${choices.map(choice => firebaseTemplate(choice).source).join('|')})`]
  })
}

/** `/:rest*` without a rest leaves no slash in a target, so the two cases need a rule each. */
export function withOptionalEnd(from: string, to: string): [from: string, to: string][] {
  const [, start = '', name, repeat] = /^(.*)\/:(\w+)([*?])$/s.exec(from) ?? []
  if (name === undefined) return [[from, to]]
  const bare = to.replace(new RegExp(`/?:${name}(?!\\w)(?:\\*|\\?$)?`, 'g'), '')
  return [
    [start || '/', bare.replace(/^(?=$|[?#])/, '/')],
    [`${start}/:${name}${repeat === '*' ? '+' : ''}`, to],
  ]
}
