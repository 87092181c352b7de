/**
 * Parses patterns, which select the requests to which a redirect, header or purge applies. Each
 * form may begin with a scheme, a host name and a port.
 *
 *     /old   /page.php?id=7      exact
 *     /docs/*                    prefix; the rest is $1
 *     ~^/p/(\d+)$   ~*\.PDF$     regular expression; with * it ignores case
 *     shop.example/old   http://shop.example:8080/*   https://*~^/p/
 */
import { posix } from 'node:path'
import { domainToASCII } from 'node:url'
import { checkExpression } from '../model/expressions/expression.ts'
import { parsedBy } from '../model/rules/kind.ts'

export interface Pattern {
  /** The scheme, or empty for both. */
  readonly scheme: '' | 'http' | 'https'
  /** The host, or empty for every host. */
  readonly host: string
  /** The port, or empty for every port. */
  readonly port: string
  readonly type: 'exact' | 'prefix' | 'expression'
  /** The percent-encoded path, or the regular expression. */
  readonly text: string
  /** Whether the pattern is a regular expression with `~*`. */
  readonly ignoresCase: boolean
  /** The number of captures. */
  readonly groups: number
  /** The whole pattern in normalized form. */
  readonly id: string
}

/** The schema of a rule's id, which normalizes the pattern. */
export const PATTERN_ID_SCHEMA = parsedBy(text => parsePattern(text).id).describe(
  '[host]/path, [host]/prefix* or [host]~expression; the host may have a scheme and a port',
)

/**
 * The pattern that was parsed last. It is cached, because validating and compiling a rule parse the
 * same pattern several times in a row.
 */
let lastParsed: Pattern | null = null

/** @throws Error with a message for the user if the pattern is invalid */
export function parsePattern(given: string): Pattern {
  if (lastParsed?.id !== given) lastParsed = parse(given)
  return lastParsed
}

/** Captures the scheme, the host, the port, and the rest. */
const PARTS = /^(?:(https?|\*):\/\/)?([^/~?]*?)(?::(\d+))?([/~?].*)?$/is
/**
 * Matches a host name without a dot, other than `localhost`. Such a name needs a scheme or a port,
 * because it could be a path that lacks its first slash, as in `blog/old`.
 */
export const DOTLESS_HOST = /^(?!localhost$)[^.:]+$/

/**
 * Returns the host of a normalized id, like `parsePattern(id).host`. It skips all validation, so it
 * is fast enough for a loop over all rules.
 */
export function hostOf(id: string): string {
  return PARTS.exec(id)?.[2]?.replace('*', '') ?? ''
}

/** Whether a normalized id is a regular expression. Like `hostOf`, it skips all validation. */
export function isExpressionId(id: string): boolean {
  return PARTS.exec(id)?.[4]?.startsWith('~') ?? false
}

function parse(given: string): Pattern {
  const [, protocol, name = '', portDigits = '', path = ''] = PARTS.exec(given) ?? []
  const isUrl = protocol !== undefined
  const rest = isUrl && !/^[/~]/.test(path) ? `/${path}` : path
  if (!/^[/~]/.test(rest) || (!isUrl && portDigits === '' && DOTLESS_HOST.test(name))) {
    throw new Error(
      'must begin with /, ~ or a full host name and a slash, as in /old, /docs/* or shop.example/old',
    )
  }

  const scheme = (protocol ?? '').toLowerCase().replace('*', '') as Pattern['scheme']
  const isAnyHost = isUrl || portDigits !== '' ? name === '*' : name === ''
  const host = isAnyHost ? '' : parseHost(name)
  const port = portDigits && `${Number(portDigits)}`
  if (port === '0' || Number(port) > 65_535) throw new Error(`${portDigits} is no port`)

  const origin = originOf(scheme, host, port)
  const { type, text, ending } = parseRest(rest)
  const isExpression = type === 'expression'
  const groups = isExpression ? checkExpression(text) : Number(type === 'prefix')
  const ignoresCase = isExpression && rest.startsWith('~*')
  return { scheme, host, port, type, text, ignoresCase, groups, id: origin + ending }
}

/**
 * Returns the part of a normalized id before the path, such as `shop.example` or `https://*:8443`.
 */
function originOf(scheme: string, host: string, port: string): string {
  const authority = port === '' ? host : `${host || '*'}:${port}`
  if (scheme !== '') return `${scheme}://${authority || '*'}`
  return DOTLESS_HOST.test(authority) ? `*://${authority}` : authority
}

/** Parses the part after the host. `ending` is that part as the normalized id spells it. */
function parseRest(rest: string): Pick<Pattern, 'type' | 'text'> & { ending: string } {
  if (rest.startsWith('~'))
    return { type: 'expression', text: rest.replace(/^~\*?/, ''), ending: rest }
  if (rest.includes('#')) throw new Error('browsers do not send the part after #; remove it')
  const [, path = '', query = ''] = /^([^?]*)(\?.+)?/s.exec(rest) ?? []
  if (query.endsWith('*')) throw new Error('a prefix cannot have a query; use a regular expression')
  if (query === '' && path.endsWith('*')) {
    // The prefix `/a/.*` ends in a dot, which the normalization would remove as the directory `.`.
    // A temporary `x` at the end prevents that.
    const text = normalPath(`${path.slice(0, -1)}x`).slice(0, -1)
    return { type: 'prefix', text, ending: `${text}*` }
  }
  const text = normalPath(path) + escapeUrl(query)
  return { type: 'exact', text, ending: text }
}

/** Returns the pattern without its scheme and host: `/docs/*`, `~*\.pdf$`. */
export function patternWithoutOrigin({ type, text, ignoresCase }: Pattern): string {
  if (type === 'expression') return (ignoresCase ? '~*' : '~') + text
  return type === 'prefix' ? `${text}*` : text
}

/** Returns the id of the same pattern for both schemes and all ports. */
export function idWithoutSchemeAndPort(pattern: Pattern): string {
  return originOf('', pattern.host, '') + patternWithoutOrigin(pattern)
}

/** Percent-encodes the characters that a URL cannot have, and keeps its escapes. */
export function escapeUrl(url: string): string {
  return url.replace(/[^!-~]+|["<>\\]/g, encodeURIComponent)
}

/**
 * Normalizes a path as nginx does. The result is percent-encoded in the same way as the paths of
 * requests (`encodePath` in njs/src/rules/request.ts).
 */
function normalPath(path: string): string {
  if (/^(?:\/[\w-][\w.-]*)*\/?$/.test(path)) return path
  let decoded: string
  try {
    decoded = path.replace(/(?:%[\da-f]{2})+/gi, decodeURIComponent)
  } catch (cause) {
    throw new Error('the percent escapes in the path are not UTF-8', { cause })
  }
  if (decoded.includes('*'))
    throw new Error('* is allowed only at the end of the path; use a regular expression')
  return encodePath(posix.normalize(decoded))
}

export function encodePath(path: string): string {
  return encodeURI(path).replace(/[?#]/g, encodeURIComponent)
}

/** Decodes percent escapes. Bytes that are not UTF-8 become U+FFFD, as in njs. */
export function decodePath(path: string): string {
  return path.replace(/(?:%[\da-f]{2})+/gi, escapes =>
    Buffer.from(escapes.replaceAll('%', ''), 'hex').toString(),
  )
}

/**
 * Normalizes the percent escapes of a query, so that two spellings of the same query compare equal.
 * njs/src/rules/handlers/query-key.ts does the same inside nginx.
 * @param isLoose whether to also treat `a=` like `a` and to ignore the order of the parameters, as
 * purges do
 */
export function queryKey(query: string, isLoose: boolean): string {
  // An escape is decoded unless its character is unprintable or has a meaning in a query. A space
  // becomes `+`, and a lone `%` becomes `%25`.
  const key = query.replace(/%([\da-f]{2})?/gi, (whole, hex = '25') => {
    const character = String.fromCharCode(Number.parseInt(hex, 16))
    if (character === ' ') return '+'
    return /[^!-~]|["#%&+<=>\\]/.test(character) || whole === '%'
      ? `%${hex.toUpperCase()}`
      : character
  })
  if (!isLoose) return key
  const parameters = key.replaceAll('%3D', '=').split('&')
  return parameters
    .map(parameter => parameter.replace(/=$/, ''))
    .filter(Boolean)
    .sort()
    .join('&')
}

/**
 * Returns an error message if the text uses a capture (`$1` to `$9`) that the pattern lacks, and
 * otherwise null.
 */
export function captureFault({ groups }: Pattern, text: string): string | null {
  const missing = text.match(/\$\d/g)?.find(name => Number(name[1]) > groups)
  return missing === undefined ? null : `${missing} is used, but the pattern has no such capture`
}

/**
 * Returns a host name as nginx's `$host` has it: in lower case and Punycode, without a final dot.
 * @throws Error if the text is not a host name
 */
export function parseHost(text: string): string {
  const host = /[/?#\\]/.test(text) ? '' : domainToASCII(text).replace(/\.$/, '')
  if (/^(?:[\w-]+(?:\.[\w-]+)*|\[[\da-f:]+\])$/.test(host)) return host
  throw new Error(
    `"${text}" is not a host name; write one without port or wildcard, such as shop.example`,
  )
}
