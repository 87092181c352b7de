/** The `location` directive, and how nginx chooses one. As in ngx_http_core_location and ngx_http_core_find_location. */
import { compilePcre, type RegexTest, testRegex } from '../../lib/pure/pcre.ts'
import { type Directive, named, unescaped } from './syntax.ts'

export interface LocationMatch {
  readonly type: 'exact' | 'prefix' | 'regex' | 'named'
  /** the path, the regular expression, or the name with its `@` */
  readonly pattern: string
  /** `^~`: if this is the longest prefix, nginx does not try the regular expressions beside it */
  readonly skipsRegexes: boolean
  /** `~*` */
  readonly ignoresCase: boolean
  /** Null for the other types, and if it cannot be translated. It then matches nothing. */
  readonly regex: RegExp | null
}

export interface Location extends Directive, LocationMatch {
  /** those directly inside it */
  readonly locations: readonly Location[]
}

interface Nested<Inner> extends LocationMatch {
  readonly locations: readonly Inner[]
}

interface SearchOptions<Each> {
  readonly test?: RegexTest
  /** Whether the location `/a/` takes the path `/a`, to redirect it. nginx does that for `proxy_pass` and the like. */
  readonly addsSlash?: (location: Each) => boolean
}

/** @param args of the directive. The modifier may stand alone, or at the start of the pattern. */
export function parseLocationMatch(args: readonly string[]): LocationMatch {
  const [first = '', second] = args.map(unescaped)
  const modifier = second === undefined ? (/^(?:=|\^~|~\*?)/.exec(first)?.[0] ?? '') : first
  const pattern = second ?? first.slice(modifier.length)
  const type = typeOf(modifier, pattern)
  const ignoresCase = modifier === '~*'
  return {
    type,
    pattern,
    skipsRegexes: modifier === '^~',
    ignoresCase,
    regex: type === 'regex' ? compilePcre(pattern, ignoresCase) : null,
  }
}

function typeOf(modifier: string, pattern: string): LocationMatch['type'] {
  if (modifier === '=') return 'exact'
  if (modifier.startsWith('~')) return 'regex'
  return modifier === '' && pattern.startsWith('@') ? 'named' : 'prefix'
}

export function locationsOf(parent: Directive): Location[] {
  return named(parent.block, 'location').map(directive => ({
    ...directive,
    ...parseLocationMatch(directive.args),
    locations: locationsOf(directive),
  }))
}

/** The locations of a server or location at any depth, in the order of the configuration. */
export function allLocations(parent: Pick<Location, 'locations'>): Location[] {
  return parent.locations.flatMap(location => [location, ...allLocations(location)])
}

/**
 * The location that gets the request, after the locations around it. Empty if there is none.
 * @param path decoded and normalized, or the name of a location
 */
export function findLocation<Each extends Nested<Each>>(
  locations: readonly Each[],
  path: string,
  options: SearchOptions<Each> = {},
): Each[] {
  return search(locations, path, options).chain
}

/** `isFinal`: nginx tries no regular expression of the levels around. */
function search<Each extends Nested<Each>>(
  locations: readonly Each[],
  path: string,
  options: SearchOptions<Each>,
): { readonly chain: Each[]; readonly isFinal: boolean } {
  const { test = testRegex, addsSlash } = options
  const literal = locations.filter(({ type }) => type !== 'regex')
  const exact = literal.find(({ type, pattern }) => type !== 'prefix' && pattern === path)
  if (exact) return { chain: [exact], isFinal: true }

  const [prefix] = literal
    .filter(({ type, pattern }) => type === 'prefix' && path.startsWith(pattern))
    .sort((a, b) => b.pattern.length - a.pattern.length)
  const withSlash = literal.find(each => each.pattern === `${path}/` && addsSlash?.(each))
  if (withSlash && prefix?.pattern !== path) return { chain: [withSlash], isFinal: true }

  const inner = prefix && search(prefix.locations, path, options)
  const byPrefix = prefix && inner ? [prefix, ...inner.chain] : []
  if (inner?.isFinal) return { chain: byPrefix, isFinal: true }
  if (prefix?.skipsRegexes) return { chain: byPrefix, isFinal: false }

  const byRegex = locations.find(({ regex }) => regex !== null && test(regex, path))
  if (byRegex === undefined) return { chain: byPrefix, isFinal: false }
  // Inside a regular expression, nginx searches only other regular expressions.
  const nested = byRegex.locations.filter(({ type }) => type === 'regex')
  return { chain: [byRegex, ...search(nested, path, options).chain], isFinal: true }
}
