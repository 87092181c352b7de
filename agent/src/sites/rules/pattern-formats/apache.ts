/**
 * Reads an Apache `.htaccess` or configuration file for `raft-nginx redirect import`. This file
 * converts the directives of mod_alias (`Redirect`, `RedirectMatch` and so on), and passes each
 * `RewriteRule` to its second half. For example, `Redirect 301 /old /new` becomes the two
 * redirects `/old` → `/new` and `/old/*` → `/new/$1`. Other directives are ignored, and named in a
 * note.
 */

import { fromPcre } from '../../../lib/pure/pcre.ts'
import {
  captureReference,
  redirectsForRegex,
  regexWithLeadingSlash,
  withDollarCaptures,
} from './expressions.ts'
import {
  dropQueryIfTargetHasOne,
  isUrl,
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

// Converts one `RewriteRule` of Apache's mod_rewrite, together with the `RewriteCond` lines before
// it, into our redirects. It serves `raft-nginx redirect import`:
//
//     RewriteCond %{HTTP_HOST} ^shop\.example$
//     RewriteRule ^old/(.*)$ /new/$1 [R=301,L]      becomes      shop.example/old/* → /new/$1
//
// Only conditions on the host, the scheme and the query are supported. For anything that our rules
// cannot express, a function throws an error, which is shown with the rule's line number.
//
// The "source" of a rule is its pattern. In a resulting `Redirect`, `from` is that source and `to`
// the target.

export interface Directive {
  readonly line: number
  /** The directive's name in lower case. */
  readonly name: string
  readonly args: readonly string[]
}

const SHORT_FLAGS = new Map([
  ['redirect', 'r'],
  ['last', 'l'],
  ['end', 'l'],
  ['nocase', 'nc'],
  ['noescape', 'ne'],
  ['qsappend', 'qsa'],
  ['qsdiscard', 'qsd'],
  ['ornext', 'or'],
  ['gone', 'g'],
  ['forbidden', 'f'],
])

/** Parses flags such as `[R=301,L]`, and returns their values by short name in lower case. */
function flagsOf(text = '[]'): Map<string, string> {
  if (!/^\[.*\]$/.test(text))
    throw new Error(`${quoted(text)} is not a list of flags such as [R=301,L]`)
  const flags = text.toLowerCase().match(/[^[\],\s]+/g) ?? []
  return new Map(
    flags.map(flag => {
      const [name = '', value = ''] = flag.split('=')
      return [SHORT_FLAGS.get(name) ?? name, value]
    }),
  )
}

/** The requests to which the `RewriteCond` lines before a rule restrict it. */
interface Restrictions {
  /** The hosts. An empty list means every host. */
  readonly hosts: string[]
  scheme: string
  /** A regular expression that matches the query from its start. */
  query: string | null
}

/**
 * Returns the hosts that a condition such as `%{HTTP_HOST} ^(www\.)?shop\.example$` accepts.
 * Returns an empty list for any other type of condition.
 */
function hostsIn([variable = '', pattern = '']: readonly string[]): string[] {
  const [, www, host] =
    /^(?:\^(\((?:\?:)?www\\?\.\)\?)?|=)((?:[\w-]|\\?\.)+)\$?$/.exec(pattern) ?? []
  const name = host?.replaceAll('\\', '') ?? ''
  if (!/^%\{(?:HTTP_HOST|SERVER_NAME)\}$/.test(variable) || !/^\w.*\.\w+$/.test(name)) return []
  return www === undefined ? [name] : [name, `www.${name}`]
}

/**
 * Adds a condition about the scheme or the query to `restrictions`. Returns false for any other
 * type of condition.
 */
function addSchemeOrQuery(
  restrictions: Restrictions,
  [variable, pattern = '', flags]: readonly string[],
): boolean {
  if (variable === '%{HTTPS}' && /^!?[=^]?o(?:n|ff)\$?$/.test(pattern)) {
    restrictions.scheme =
      pattern.startsWith('!') === pattern.includes('off') ? 'https://' : 'http://'
    return true
  }
  const isQuery = variable === '%{QUERY_STRING}' && /^\^[^|$][^|]*$/.test(pattern)
  if (!isQuery || flags !== undefined || restrictions.query !== null) return false
  restrictions.query = pattern.slice(1)
  return true
}

const CONDITIONS_MAX = 50

/** Combines a rule's conditions. Only hosts may be joined by OR. */
function restrictionsOf(conditions: readonly Directive[]): Restrictions {
  if (conditions.length > CONDITIONS_MAX)
    throw new Error(`the rule has more than ${CONDITIONS_MAX} conditions`)
  const restrictions: Restrictions = { hosts: [], scheme: '', query: null }
  let followsOr = false
  for (const { line, args } of conditions) {
    const hosts = hostsIn(args)
    const hasOr = flagsOf(args[2]).has('or')
    if (hosts.length > 0 && (followsOr || restrictions.hosts.length === 0))
      restrictions.hosts.push(...hosts)
    else if (followsOr || hasOr || !addSchemeOrQuery(restrictions, args))
      throw new Error(
        `the RewriteCond ${args[0]} ${quoted(args[1] ?? '')} in line ${line} is not supported; write this rule in nginx's configuration`,
      )
    followsOr = hasOr
  }
  return restrictions
}

interface RewriteContext {
  readonly conditions: readonly Directive[]
  /** The file's directory, if `RewriteBase` gives it. */
  readonly base: string | null
  /** The host that the file is for, if the operator has named it. */
  readonly host: string | undefined
  /** Whether this is the file's last `RewriteRule`. */
  readonly isLast: boolean
}

/**
 * Returns the status of the redirect. Throws if the rule is not a redirect, has an unsupported
 * flag, or lets later rules change its target.
 */
function statusIn(flags: ReadonlyMap<string, string>, isLast: boolean): number | undefined {
  let code = flags.get('r')
  if (flags.has('g')) code = '410'
  else if (flags.has('f')) code = '403'
  if (code === undefined)
    throw new Error('a RewriteRule without the flag R is not a redirect; to make it one, add R=301')
  const status = parseRedirectStatus(code, 302)

  const unknown = [...flags.keys()].find(flag => !/^(?:r|l|nc|ne|qsa|qsd)$/.test(flag))
  if (unknown !== undefined) throw new Error(`the flag ${unknown.toUpperCase()} is not supported`)
  if (isLast || flags.has('l')) return status
  throw new Error('without the flag L, later rules may change the target of this rule; add L')
}

/**
 * Converts a pattern to match the whole path. In an `.htaccess`, a pattern matches only the part of
 * the path below the file's directory.
 */
function wholePath(source: string, base: string | null): string {
  // A pattern with a leading slash comes from a server's own configuration, and needs no change.
  if (/^\^\\?\/(?![?*])/.test(source)) return source
  // For example, `^old$` becomes `^/old$`.
  const rooted = regexWithLeadingSlash(source)
  if (base === null || base === '/') return rooted
  if (rooted.startsWith('^/')) return `^${base.replaceAll('.', '\\.')}${rooted.slice(2)}`
  throw new Error(`below RewriteBase ${base}, the pattern must begin with ^`)
}

/**
 * Converts a target. `%{REQUEST_URI}` becomes `$0`, and a relative path gets the `RewriteBase`. The
 * captures of a query condition (`%1`) become `$N`, numbered after the captures of the pattern.
 * @param escapesTarget false if the rule has the flag NE
 * @param groups the number of captures in the pattern
 */
function targetOf(
  target: string,
  escapesTarget: boolean,
  groups: number,
  { conditions, base }: RewriteContext,
): string {
  const hasQueryCaptures = conditions.at(-1)?.args[0] === '%{QUERY_STRING}'
  // `withDollarCaptures` rewrites other spellings of captures, such as `${1}`, as `$1`.
  const to = withDollarCaptures(target.replace(/\\(?=\d)/g, ''))
    .replaceAll('%{REQUEST_URI}', () => '$0')
    .replace(/\\(.)|%(\d)|#/g, (whole, plain: string = whole, digit?: string) => {
      const isEscaped = plain === '$' || (escapesTarget && /[%#]/.test(plain))
      if (digit === undefined) return isEscaped ? encodeURIComponent(plain) : plain
      if (hasQueryCaptures && digit !== '0') return captureReference(groups + Number(digit))
      throw new Error(
        `the target uses ${whole}, a capture of a RewriteCond, which is not supported here; write this rule in nginx's configuration`,
      )
    })

  if (isUrl(to) || /^(?:\/|\$0|%\{)/.test(to)) return to
  if (base === null)
    throw new Error(
      `the target ${quoted(target)} is relative; begin it with /, or add a RewriteBase`,
    )
  return base + to
}

/** Appends the regular expression of a query condition to the one for the path. */
function withQuery(source: string, query: string | null, dropQuery: boolean): string {
  if (query === null) return source
  if (dropQuery && /^[^|]*[^\\]\$$/.test(source) && !/\.[*+]|\[\^/.test(source))
    return `${source.slice(0, -1)}\\?${query}`
  throw new Error(
    'with %{QUERY_STRING}, the pattern must be one whole path, and the target must drop the query with ? or QSD',
  )
}

/** Converts the arguments of a `RewriteRule`, once for each host of its conditions. */
export function rewriteRedirects(
  [pattern = '', target = '', ...rest]: readonly string[],
  context: RewriteContext,
): Redirect[] {
  const flags = flagsOf(rest.join(' ') || undefined)
  const status = statusIn(flags, context.isLast)
  if (pattern.startsWith('!'))
    throw new Error("a negated pattern is not supported; write this rule in nginx's configuration")
  refuseEscapesAndQuery(pattern, /\\\?/, 'Apache')

  const { hosts, scheme, query } = restrictionsOf(context.conditions)
  // `fromPcre` translates the pattern for JavaScript. `names` has one entry for the whole match,
  // and one for each capture.
  const expression = fromPcre(pattern)
  const to = targetOf(target, !flags.has('ne'), expression.names.length - 1, context)
  const dropQuery = flags.has('qsd') || (to.includes('?') && !flags.has('qsa'))
  const source = withQuery(wholePath(expression.source, context.base), query, dropQuery)
  const ignoreCase = flags.has('nc') || expression.ignoreCase
  // The import tries lower ranks first. Rank 0 puts these rules before Apache's `Redirect` lines.
  const redirect = { to: to.replace(/\?$/, ''), status, dropQuery, ignoreCase, rank: [0] }

  const redirectFor = (host: string | undefined) => ({
    ...redirect,
    to: withHost(redirect.to, host),
  })
  // `redirectsForRegex` turns a simple regular expression into an exact or prefix pattern.
  if (hosts.length === 0)
    return redirectsForRegex(scheme && `${scheme}*`, source, redirectFor(context.host))
  return hosts.flatMap(host => redirectsForRegex(scheme + host, source, redirectFor(host)))
}

/**
 * Replaces `%{HTTP_HOST}` and `%{SERVER_NAME}` in a target with the host's name, because our
 * targets cannot have variables.
 */
function withHost(to: string, host: string | undefined): string {
  return to.replace(/%\{(?:HTTP_HOST|SERVER_NAME)\}/g, variable => {
    if (host !== undefined && /^[\w.-]+$/.test(host)) return host
    throw new Error(`${variable} in a target needs one host name; add --host NAME`)
  })
}
