/**
 * Reads an nginx `map` of paths for `raft-nginx redirect import` and `header import`. The file may
 * have only the map's entries, the whole `map` block, or also the line that uses the map:
 *
 *     map $uri $new { /old /new; ~^/p/(\d+)$ /product/$1; }
 *     if ($new) { return 301 $new; }
 *
 * For redirects, the `return` line gives the status, and says whether the query is passed on.
 *
 * In a resulting `Redirect`, `from` is the pattern and `to` the target. `tryConvertLine` converts
 * one entry, and keeps an error as the error of that entry alone.
 */

import { NESTING_MAX, tooDeepText } from '../../../lib/pure/nesting.ts'
import { fromPcre } from '../../../lib/pure/pcre.ts'
import { parseLocationMatch } from '../../../nginx/config/location.ts'
import { type Directive, flatten, named, parseDirectives } from '../../../nginx/config/syntax.ts'
import { redirectsForRegex } from './expressions.ts'
import {
  type ParsedFile,
  parseRedirectStatus,
  quoted,
  type Redirect,
  refuseEscapesAndQuery,
  toExactPattern,
  tryConvertLine,
} from './redirect.ts'

const PATH_VARIABLE = /^(\$(?:http_)?host)?\$(?:request_|document_)?uri$/
/**
 * Matches the start of a `map` block, or an entry of two words and a semicolon. A line of CSV may
 * end with a semicolon too, but then it has further semicolons, and does not match.
 */
const MAP_LINE =
  /^[ \t]*(?:map\s+["']?\$|(?:"[^"\n]*"|[^\s;#"]+)[ \t]+(?:"[^"\n]*"|[^\s;]+)[ \t]*;[ \t]*(?:#.*)?$)/m

export function isMap(text: string): boolean {
  const [first = ''] = /^[ \t]*[^\s#].*/m.exec(text) ?? []
  return MAP_LINE.test(first) || /^[ \t]*map[ \t]+["']?\$/m.test(text)
}

/**
 * Parses nginx's syntax. `directives` is the top level, `all` includes nested directives, and
 * `places` has a text such as `line 7` for each.
 */
export function parseWithPlaces(text: string) {
  // A semicolon is added before each closing brace and at the end. Otherwise the parser would drop
  // a last entry that has no semicolon.
  const whole = `${text.replace(/^([ \t]*)\}/gm, '$1;}')}\n;`
  const directives = parseDirectives(whole, '', () => {
    throw new Error(`the file ${tooDeepText(NESTING_MAX)}`)
  })
  const all = flatten(directives)
  const places = new Map<Directive, string>()
  let line = 1
  let offset = 0
  for (const directive of all) {
    line += whole.slice(offset, directive.end - 1).split('\n').length - 1
    offset = directive.end - 1
    places.set(directive, `line ${line}`)
  }
  return { directives, all, places }
}

/**
 * Finds the map's entries, and the directives outside the map. In the result, `variable` is the
 * variable that the map sets. `seesQuery` and `hasHost` tell whether the map's keys include the
 * query and the host.
 */
function parseMap(text: string) {
  const { directives, all, places } = parseWithPlaces(text)
  const [map, second] = named(all, 'map')
  if (second !== undefined) throw new Error('the file has several maps; import one at a time')
  const source = PATH_VARIABLE.exec(map?.args[0] ?? '$uri')
  if (source === null)
    throw new Error(
      `the map looks up ${map?.args[0]}; only a map that looks up $uri or $request_uri can be imported`,
    )
  const entries = map?.block ?? directives
  const inside = new Set(entries)
  const outside = all.filter(directive => !inside.has(directive))
  return {
    entries,
    outside,
    places,
    variable: map?.args[1],
    seesQuery: source[0].endsWith('$request_uri'),
    hasHost: source[1] !== undefined,
  }
}

/**
 * Converts an entry of the map into a redirect, whose target `to` is the entry's value. nginx tries
 * string keys before regular expressions, so string keys get the lower `rank`, which the import
 * puts first. String keys also ignore case.
 */
function convertEntry({ name, args }: Directive, hasHost: boolean): Redirect[] {
  const [key = '', value = ''] = [name, ...args].map(word => word.replace(/\\(["'\\])/g, '$1'))
  if (/^(?:default|volatile|)$/.test(key) && /^0?$/.test(value)) return []
  if (key === 'include') throw new Error(`import ${args[0]} by itself`)
  if (key === 'default')
    throw new Error('a default is not imported; add a last rule for /* instead')
  if (args.length !== 1)
    throw new Error('expected a path, a value and a semicolon, as in /old /new;')

  if (!key.startsWith('~')) {
    if (key.includes('*'))
      throw new Error('a * is not a wildcard in a map; write a regular expression such as ~^/docs/')
    const from = key.includes('/') ? toExactPattern(key) : key
    return [{ from, to: variablesToCaptures(value, []), ignoreCase: true, rank: [0] }]
  }

  if (hasHost)
    throw new Error(
      'a regular expression cannot match the host; write it as shop.example~^/path in CSV',
    )
  // `fromPcre` translates the regular expression for JavaScript, and lists its captures' `names`.
  const { source, names, ignoreCase } = fromPcre(key.replace(/^~\*?/, ''))
  const operator = ignoreCase || key.startsWith('~*') ? '~*' : '~'
  return [{ from: operator + source, to: variablesToCaptures(value, names), rank: [1] }]
}

/**
 * Replaces nginx's variables in a target: a named capture becomes `$1` to `$9`, and `$uri` or
 * `$request_uri` becomes `$0`. Other variables stay as they are.
 */
export function variablesToCaptures(value: string, names: readonly string[]): string {
  return value.replace(/\$\{(\w+)\}|\$([a-z_]\w*)/gi, (whole, braced?: string, bare?: string) => {
    const name = braced ?? bare ?? ''
    if (/^[1-9]$/.test(name)) return `$${name}`
    if (names.includes(name)) return `$${names.indexOf(name)}`
    return name === 'uri' || name === 'request_uri' ? '$0' : whole
  })
}

/** Returns the map's entries with their values as `to`, for the import of headers. */
export function readMapValues(text: string): ParsedFile {
  const { entries, places, hasHost } = parseMap(text)
  const lines = entries.map(entry =>
    tryConvertLine(places.get(entry) ?? '', [entry.name, ...entry.args], () =>
      convertEntry(entry, hasHost),
    ),
  )
  return { lines, notes: [] }
}

/** Matches an ending such as `$is_args$args`, by which a target passes the query on. */
export const QUERY_SUFFIX = /(?:\$is_args|\?)\$(?:args|query_string)$/

/**
 * Reads the `return` or `rewrite` directive that uses the map's variable, such as `return 301
 * https://shop.example$new$is_args$args`. Returns its status (301), the origin before the variable
 * (`https://shop.example`), and whether it passes the query on.
 * @throws Error if several such directives differ, or if the directive adds anything else to the
 * map's value
 */
function parseMapUse(
  uses: readonly Directive[],
  variable: string,
  places: ReadonlyMap<Directive, string>,
) {
  const [use] = uses
  if (use === undefined) return { status: undefined, origin: '', keepsQuery: true }
  const [first = '', url = '', flag] = use.args
  const [before = '', after = ''] = url.split(variable)
  const other = uses.find(({ args }) => args.join() !== use.args.join())
  const isPlain =
    url.includes(variable) &&
    /^(?:|https?:\/\/[^/$]+|(?:\$scheme|https):\/\/\$(?:host|http_host|server_name))$/.test(
      before,
    ) &&
    /^\??$/.test(after.replace(QUERY_SUFFIX, ''))
  if (other !== undefined || !isPlain) {
    const { name, args } = other ?? use
    throw new Error(
      `${places.get(other ?? use)}: ${quoted([name, ...args].join(' '))} is not understood. Import a file that contains only the map block, and give the redirect status with --status, such as --status 301`,
    )
  }

  const isReturn = use.name === 'return'
  return {
    status: parseRedirectStatus(isReturn ? first : flag?.replace('redirect', '302')),
    origin: before.includes('$') ? '' : before,
    keepsQuery: QUERY_SUFFIX.test(after) || (!isReturn && after === ''),
  }
}

/** Reads a map whose values are the targets of redirects. */
export function readRedirectMap(text: string): ParsedFile {
  const { entries, outside, places, variable = '', hasHost, seesQuery } = parseMap(text)
  const redirecting = outside.filter(
    ({ name, args }) =>
      (name === 'return' && /^(?:30|http|\$)/.test(args[0] ?? '')) ||
      (name === 'rewrite' && /^(?:permanent|redirect)$/.test(args[2] ?? '')),
  )
  const isUse = ({ args }: Directive) => args.some(arg => arg.includes(variable))
  const uses = redirecting.filter(isUse)
  const others = redirecting
    .filter(directive => !isUse(directive))
    .map(directive => places.get(directive))
  const { status, origin, keepsQuery } = parseMapUse(uses, variable, places)
  const lines = entries.map(entry =>
    tryConvertLine(places.get(entry) ?? '', [entry.name, ...entry.args], () =>
      convertEntry(entry, hasHost).map(({ to, ...rest }) => {
        // The keys of a `$request_uri` map are compared with the path and the query together. In
        // two cases nginx therefore lost no query, and the imported rule must not drop one either:
        // - The key is a plain string, so it matched only requests with exactly that query.
        // - The target ends in a capture, which carries the query along.
        const keyHandlesQuery = seesQuery && (!rest.from.startsWith('~') || /\$\d$/.test(to))
        const hasQuery = QUERY_SUFFIX.test(to) || /\$\{?request_uri/.test(entry.args.join())
        const dropQuery = !keepsQuery && !hasQuery && !keyHandlesQuery
        return { ...rest, to: origin + to.replace(QUERY_SUFFIX, ''), status, dropQuery }
      }),
    ),
  )

  const notes: string[] = []
  if (seesQuery)
    notes.push(
      'an imported path without a query also matches requests that have a query; in a map of $request_uri it did not',
    )
  if (others.length > 0)
    notes.push(`ignored the redirects outside the map: ${others.slice(0, 10).join('; ')}`)
  return { lines, notes }
}

// Reads a file of nginx directives for `raft-nginx redirect import`. The file must be a part of one
// `server` block, and may have these two forms of redirect:
//
//     rewrite ^/old/(.*)$ /new/$1 permanent;
//     location = /old { return 301 /new; }

/**
 * Whether a file has this format.
 * @param lines the file's lines, without comments
 */
export function hasRewrites(lines: readonly string[]): boolean {
  return (
    lines.some(line => /^(?:rewrite\s+\S+\s+\S|location\s+[=~^/])/.test(line)) &&
    !lines.some(line => /^map\s+["']?\$/.test(line))
  )
}

/**
 * Converts nginx's target into our `to` and `dropQuery`.
 * @param names the names of the regular expression's captures
 * @param keepsQuery whether the directive passes the query on by itself. If the target contains the
 * query, as with `$is_args$args`, the query is passed on in any case
 */
function targetOf(url: string, names: readonly string[], keepsQuery: boolean) {
  // `QUERY_SUFFIX` matches an ending such as `$is_args$args`. `variablesToCaptures` turns named
  // captures into `$1` to `$9`, and `$uri` into `$0`.
  const hasQuery = QUERY_SUFFIX.test(url) || /\$\{?request_uri/.test(url)
  return {
    to: variablesToCaptures(url.replace(QUERY_SUFFIX, ''), names),
    dropQuery: !keepsQuery && !hasQuery,
  }
}

/**
 * Converts the arguments of a `rewrite`. Throws if the rewrite is not a redirect, or if its pattern
 * can never match.
 */
function rewriteRedirects([pattern = '', url = '', flag, extra]: readonly string[]): Redirect[] {
  const isRedirect = flag === 'permanent' || flag === 'redirect' || /^https?:\/\//.test(url)
  if (!isRedirect || extra !== undefined)
    throw new Error('a rewrite without "permanent" or "redirect" at its end is not a redirect')

  refuseEscapesAndQuery(pattern, /\\\?/, 'nginx')

  const { source, names, ignoreCase } = fromPcre(pattern)

  // A final `?` tells nginx to drop the request's query.
  const target = targetOf(url.replace(/\?$/, ''), names, !url.endsWith('?'))
  const status = flag === 'permanent' ? 301 : 302
  // `redirectsForRegex` turns a simple regular expression into an exact or prefix pattern, and `''`
  // stands for every host. The import tries lower ranks first: rewrites have 0, and locations 1.
  return redirectsForRegex('', source, { ...target, status, ignoreCase, rank: [0] })
}

/**
 * Converts a `location =` block that contains only a `return`.
 * @throws Error for any other location, because the requests that it gets depend on all other
 * locations of the server
 */
function locationRedirects({ args, block }: Directive): Redirect[] {
  const { type, pattern: path } = parseLocationMatch(args)
  const [only, second] = (block ?? []).filter(({ name }) => name !== '')
  if (type !== 'exact' || !path.startsWith('/') || only?.name !== 'return' || second !== undefined)
    throw new Error(
      'a location can be imported only in the form "location = /old { return 301 /new; }"',
    )

  const [code = '', url = ''] = /^\d/.test(only.args[0] ?? '') ? only.args : ['302', ...only.args]

  // A location's path is decoded text, so characters with a meaning in our patterns are escaped.
  const from = toExactPattern(path.replace(/[%?#]/g, encodeURIComponent))
  return [{ from, ...targetOf(url, [], false), status: parseRedirectStatus(code), rank: [1] }]
}

/**
 * Reads the file. Rewrites take precedence, because nginx runs them before it looks for a location.
 */
export function readRewrites(text: string): ParsedFile {
  const { directives, places } = parseWithPlaces(text)
  const lines = directives
    .filter(({ name }) => name !== '')
    .map(directive =>
      // `tryConvertLine` catches an error, and keeps it as the error of this line alone.
      tryConvertLine(places.get(directive) ?? '', directive.args, () => {
        if (directive.name === 'rewrite') return rewriteRedirects(directive.args)
        if (directive.name === 'location') return locationRedirects(directive)
        throw new Error(
          `${quoted(directive.name)} is not understood; put the redirects of one server into a file of their own, and add --host`,
        )
      }),
    )
  // `firstWins` says that nginx uses the first of two redirects with the same pattern.
  return { tool: 'nginx', firstWins: true, lines, notes: [] }
}
