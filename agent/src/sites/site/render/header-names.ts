/**
 * Renders which request headers a site accepts, and lists the spellings of a header that must be
 * removed before a request goes to a backend.
 *
 * Sites accept underscores in header names, unlike nginx's default. But CGI-style applications read
 * `X_Forwarded_For` as `X-Forwarded-For`, so a visitor could forge a header with that spelling.
 * Therefore, whenever a site sets or removes a header, it also removes all spellings with
 * underscores.
 *
 * A site removes these spellings even if it forbids underscores itself. Until nginx has read
 * `Host`, it applies the `underscores_in_headers` of another server block: the block that the
 * client has named in its TLS handshake, or the default server.
 */
import { directive, returnIf, type Statements, when } from '../../compiler/output/directives.ts'
import { variable } from '../../compiler/output/values.ts'
import { variableOf } from '../../model/rules/kind.ts'
import type { SiteContext, SiteScope } from './context.ts'

/**
 * `otherSpellings` handles only header names with at most this many `-` or `_`, because each
 * separator doubles the number of spellings.
 */
const SEPARATORS_MAX = 4
const SEPARATOR = /[-_]/
/** nginx's default is 8k. Cookies, tokens and Kerberos tickets may need more. */
const HEADER_LINE_MAX = '32k'

/**
 * Returns the server block's lines that allow underscores and long headers. The operator's own
 * settings are kept.
 */
export function headerParsingDirectives(
  { inherited, sharesTlsWithProxy }: Pick<SiteContext, 'inherited' | 'sharesTlsWithProxy'>,
  hasTls: boolean,
): Statements {
  // `inherited` has the arguments of the directives in the operator's `http {}`.
  const [, size = '8k'] = inherited.get('large_client_header_buffers') ?? []

  // Underscores stay forbidden if one of the operator's server blocks on the same TLS port sets
  // headers for its backends (`sharesTlsWithProxy`). Otherwise a client could name this site by
  // SNI, send a forged header with underscores, and then name the operator's block in `Host`.
  const isSafe = !(hasTls && sharesTlsWithProxy)
  return [
    ...when(
      isSafe && !inherited.has('underscores_in_headers'),
      directive('underscores_in_headers', 'on'),
    ),
    ...when(size === '8k', directive('large_client_header_buffers', 4, HEADER_LINE_MAX)),
  ]
}

/**
 * Returns every other mixture of `-` and `_` in the name: `X-Real-IP` gives `X-Real_IP`,
 * `X_Real-IP` and `X_Real_IP`. If there are too many, it returns none, and `longNameGuards`
 * protects the header.
 */
export function otherSpellings(name: string): string[] {
  const [first = '', ...words] = name.split(SEPARATOR)
  if (hasTooManySpellings(name)) return []
  const spellings = words.reduce(
    (starts, word) => starts.flatMap(start => [`${start}-${word}`, `${start}_${word}`]),
    [first],
  )
  return spellings.filter(spelling => spelling !== name)
}

/**
 * Protects the headers that the site sets and whose names have too many spellings to remove. A
 * request that already has such a header gets 400. One test is enough, because nginx's variable
 * `$http_NAME` matches all spellings.
 */
export function longNameGuards({ locations }: SiteScope): Statements {
  // The request headers that a site sets come from the options `requestHeaders` and
  // `requestHeadersFrom`, and from the response of its login service.
  const names = locations.flatMap(({ requestHeaders, requestHeadersFrom, access }) => [
    ...Object.keys({ ...requestHeaders, ...requestHeadersFrom }),
    ...(access?.service?.headers ?? []),
  ])
  const variables = names.filter(hasTooManySpellings).map(name => variableOf(`header:${name}`))
  return [...new Set(variables)].map(name => returnIf(400, variable(name), '!=', ''))
}

function hasTooManySpellings(name: string): boolean {
  return name.split(SEPARATOR).length > SEPARATORS_MAX + 1
}
