/**
 * Reads an Apache `.htaccess` or configuration file for `raft-nginx redirect import`. This file
 * converts the directives of mod_alias (`Redirect`, `RedirectMatch` and so on), and passes each
 * `RewriteRule` to apache-rewrite.ts. For example, `Redirect 301 /old /new` becomes the two
 * redirects `/old` → `/new` and `/old/*` → `/new/$1`. Other directives are ignored, and named in a
 * note.
 */

import { fromPcre } from '../../../lib/pure/pcre.ts'
import { type Directive, rewriteRedirects } from './apache-rewrite.ts'
import { redirectsForRegex, withDollarCaptures } from './expressions.ts'
import {
  dropQueryIfTargetHasOne,
  type Line,
  type ParsedFile,
  parseRedirectStatus,
  parseStatusCode,
  quoted,
  type Redirect,
  refuseEscapesAndQuery,
  toExactPattern,
  tryConvertLine,
  withSubpaths,
} from './redirect.ts'

/** Matches a line by which formats.ts recognizes an Apache file. */
export const APACHE_LINE =
  /^(?:Redirect(?:Match|Permanent|Temp)?\s+["']?(?:[/^(\d]|permanent\s|temp\s|seeother\s|gone\s)|RedirectMatch\s|Rewrite(?:Engine|Rule|Cond)\s|<IfModule\s)/i

/** Splits the file into directives. It joins lines that end in a backslash, and drops comments. */
function directivesOf(text: string): Directive[] {
  const directives: Directive[] = []
  let continued: string[] = []
  for (const [index, line] of `${text}\n`.split('\n').entries()) {
    continued.push(line.replace(/\\$/, ''))
    if (line.endsWith('\\')) continue
    const whole = continued.join('').trim()
    const words = whole.startsWith('#') ? [] : (whole.match(/"[^"]*"|'[^']*'|(?:\\ |\S)+/g) ?? [])
    const [name, ...args] = words.map(word => word.replace(/^(["'])(.*)\1$/, '$2'))
    if (name)
      directives.push({ line: index + 2 - continued.length, name: name.toLowerCase(), args })
    continued = []
  }
  return directives
}

/**
 * Converts a directive of mod_alias. The redirects get the rank 1, which sorts them after the rules
 * of mod_rewrite (rank 0).
 */
function aliasRedirects({ name, args }: Directive): Redirect[] {
  if (!/^redirect(?:match|permanent|temp)?$/.test(name))
    throw new Error(`${quoted(name)} is not understood`)
  const hasCode = /^redirect(?:match)?$/.test(name) && parseStatusCode(args[0] ?? '') !== undefined
  const status = parseRedirectStatus(
    hasCode ? args[0] : '',
    name === 'redirectpermanent' ? 301 : 302,
  )
  const [from, to, extra] = args.slice(Number(hasCode))
  if (from === undefined || to === undefined || extra !== undefined)
    throw new Error('the directive must have a source and a target, and nothing after them')

  // Apache passes the request's query on only if the target has no query.
  const base = { to, status, ...dropQueryIfTargetHasOne(to), rank: [1] }

  if (name === 'redirectmatch') {
    refuseEscapesAndQuery(from, /\\\?/, 'Apache')
    // `fromPcre` translates the regular expression for JavaScript. `redirectsForRegex` turns a
    // simple one into an exact or prefix pattern, and its `''` stands for every host.
    const { source, ignoreCase } = fromPcre(from)
    return redirectsForRegex('', source, { ...base, to: withDollarCaptures(to), ignoreCase })
  }

  refuseEscapesAndQuery(from, /\?/, 'Apache')
  if (!from.startsWith('/')) throw new Error(`the source ${quoted(from)} must begin with /`)
  // `withSubpaths` adds a redirect for the paths below `from`, and `true` appends the rest of the
  // path to the target.
  return withSubpaths({ ...base, from: toExactPattern(from) }, true)
}

/**
 * Pairs each directive with the innermost section that encloses it, such as `<If>`. `<IfModule>`
 * does not count, because the module is assumed to be loaded.
 */
function withSections(all: readonly Directive[]): [Directive, section: string | undefined][] {
  const sections: (string | undefined)[] = []
  return all.flatMap((directive): [Directive, string | undefined][] => {
    const { line, name, args } = directive
    if (!name.startsWith('<')) return [[directive, sections.at(-1)]]
    const isTransparent = name === '<ifmodule' && !args[0]?.startsWith('!')
    const title = `${[name, ...args].join(' ').slice(0, 100)} of line ${line}`
    if (name.startsWith('</')) sections.pop()
    else sections.push(isTransparent ? sections.at(-1) : title)
    return []
  })
}

/**
 * Matches the names that must be converted or refused, and never ignored: directives that redirect,
 * `Include`, which may load further redirects, and words that cannot be a directive's name.
 */
const NEVER_IGNORED_NAME = /^(?:rewriterule$|redirect|include)|^[^a-z]|\W/

/**
 * Reads an Apache file. mod_rewrite takes precedence over mod_alias, wherever their lines stand.
 * @param host the host that the file is for
 */
export function readApache(text: string, host?: string): ParsedFile {
  const directives = directivesOf(text)
  const last = (directiveName: string) => directives.findLast(({ name }) => name === directiveName)
  const lastRule = last('rewriterule')
  const base = last('rewritebase')?.args[0]?.replace(/\/?$/, '/') ?? null
  const isEngineOff = last('rewriteengine')?.args[0]?.toLowerCase() === 'off'

  const lines = [] as Line[]
  const ignoredNames = new Set<string>()
  const pendingConditions = [] as Directive[]
  for (const [directive, section] of withSections(directives)) {
    const { line, name, args } = directive
    if (name === 'rewritecond') pendingConditions.push(directive)
    else if (!NEVER_IGNORED_NAME.test(name)) ignoredNames.add(name)
    else {
      const conditions = name === 'rewriterule' ? pendingConditions.splice(0) : null
      // `tryConvertLine` catches an error, and keeps it as the error of this line alone.
      const parsed = tryConvertLine(`line ${line}`, args, () => {
        if (section !== undefined)
          throw new Error(
            `this redirect is inside ${section}, and sections cannot be imported; move the redirect out of the section, or write it in nginx's configuration`,
          )
        if (conditions === null) return aliasRedirects(directive)
        return rewriteRedirects(args, { conditions, base, host, isLast: directive === lastRule })
      })
      lines.push({ ...parsed, isOff: conditions !== null && isEngineOff })
    }
  }

  const names = [...ignoredNames]
    .filter(name => !/^rewrite(?:engine|base)$/.test(name))
    .slice(0, 20)
  const notes =
    names.length === 0 ? [] : [`ignored directives that are not redirects: ${names.join(', ')}`]
  // `firstWins` says that Apache uses the first of two redirects with the same source.
  return { tool: 'Apache', firstWins: true, lines, notes }
}
