/**
 * Converts one `RewriteRule` of Apache's mod_rewrite, together with the `RewriteCond` lines before
 * it, into our redirects. apache.ts calls it for `raft-nginx redirect import`:
 *
 *     RewriteCond %{HTTP_HOST} ^shop\.example$
 *     RewriteRule ^old/(.*)$ /new/$1 [R=301,L]      becomes      shop.example/old/* → /new/$1
 *
 * Only conditions on the host, the scheme and the query are supported. For anything that our rules
 * cannot express, a function throws an error, which is shown with the rule's line number.
 *
 * The "source" of a rule is its pattern. In a resulting `Redirect`, `from` is that source and `to`
 * the target.
 */

import { fromPcre } from '../../../lib/pure/pcre.ts'
import {
  captureReference,
  redirectsForRegex,
  regexWithLeadingSlash,
  withDollarCaptures,
} from './expressions.ts'
import {
  isUrl,
  parseRedirectStatus,
  quoted,
  type Redirect,
  refuseEscapesAndQuery,
} from './redirect.ts'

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
