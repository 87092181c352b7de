/**
 * The formats of Cloudflare's Bulk Redirects and of Akamai's Edge Redirector, for `raft-nginx
 * redirect import`. In each definition (sheet.ts), `fits` recognizes a file by its column
 * titles, `columns` maps our name for each column to its title, and `read` converts one row into
 * redirects that behave as in that product. A row that we cannot reproduce is refused.
 *
 * `from` is a redirect's source, and `to` its target. `row.flag` reads a cell as true or false,
 * `row.choice` maps a cell's value to a result, and `row.refusal` builds the error for a cell.
 */

import { escapeRegex } from '../../../lib/pure/escape-regex.ts'
import {
  isUrl,
  type Redirect,
  regexForPath,
  regexForQuery,
  splitUrl,
  toExactPattern,
  withSubpaths,
  withWholeQuery,
} from './redirect.ts'
import { hasEnded, type Row, readExpiryTime, type SheetRow, tableFormat } from './sheet.ts'

/**
 * Recognizes a Cloudflare file that has no header row. Each row of such a file has a source with a
 * host, a target URL, a status and up to four flags.
 */
function isBulkList(rows: readonly SheetRow[]): boolean {
  const flags = ({ cells }: SheetRow) => cells.slice(3, 7)
  const isFlag = (cell = '') => /^(?:true|false)$/i.test(cell)
  const hasHosts = ({ cells: [from = '', to = ''] }: SheetRow) => /^[^/~]/.test(from) && isUrl(to)
  return (
    rows.every(row => flags(row).every(cell => !cell || isFlag(cell))) &&
    (rows.some(row => hasHosts(row) && flags(row).some(isFlag)) ||
      (rows.every(hasHosts) && rows.some(({ cells }) => cells.length === 7)))
  )
}

export const CLOUDFLARE = tableFormat({
  tool: "Cloudflare's Bulk Redirects",
  fits: (has, { titles, rows }) =>
    titles === null ? isBulkList(rows) : has('includesubdomains') || has('subpathmatching'),
  columns: {
    from: /^source(?:url)?$/,
    to: /^target(?:url)?$/,
    status: /^status(?:code)?$/,
    keepsQuery: /^preservequerystring$/,
    subdomains: /^includesubdomains$/,
    subpaths: /^subpathmatching$/,
    keepsRest: /^preservepathsuffix$/,
  },
  read(row) {
    if (row.flag('subdomains'))
      throw row.refusal(
        'subdomains',
        'turns on include_subdomains, which is not supported: add a row for each subdomain',
      )
    const from = toExactPattern(row.text('from'))
    const to = row.text('to')
    const [origin, path] = splitUrl(from)

    if (/[?#]/.test(to) && row.flag('subpaths') && row.flag('keepsRest'))
      throw row.refusal('keepsRest', 'is not supported for a target with a query or a fragment')
    if (/^[^#]*\?/.test(to) && row.flag('keepsQuery'))
      throw row.refusal('keepsQuery', 'is not supported for a target with a query')
    const redirect = {
      from,
      to,
      status: row.status('status', 301),
      dropQuery: !row.flag('keepsQuery'),
      // Cloudflare prefers longer paths, then exact matches, then sources with a scheme. Ranks are
      // compared element by element, and the lowest is tried first.
      rank: [-path.length, Number(row.flag('subpaths')), Number(!isUrl(origin))],
    }
    if (!row.flag('subpaths')) return [redirect]

    // `withSubpaths` returns one redirect for `/a` and one for `/a/*`. The first is marked as
    // implied, so that another row for exactly `/a` takes precedence. In the second, a target that
    // already ends in a slash must not get another slash before `$1`.
    return withSubpaths(redirect, row.flag('keepsRest')).map(converted =>
      converted.from === from
        ? { ...converted, isImplied: true }
        : { ...converted, to: converted.to.replace(/\/\/\$1$/, () => '/$1') },
    )
  },
})

/**
 * Splits an Akamai cell into its values, which are separated by spaces. A leading `:` makes the
 * values case-sensitive. A leading `!` negates them, which is refused.
 */
function valuesIn<Column extends string>(
  row: Row<Column>,
  column: Column,
  countMax = 100,
): string[] {
  const values = row.text(column).replace(/^:/, '').split(/\s+/)
  if (/^:?!/.test(row.text(column)))
    throw row.refusal(column, 'is a negation, which is not supported')
  if (values.length > countMax)
    throw row.refusal(column, `has too many values: the limit is ${countMax}`)
  return values
}

export const AKAMAI = tableFormat({
  tool: "Akamai's Edge Redirector",
  // A row may give its source in other columns than `from`.
  hasOtherSources: true,
  fits: has => has('result.redirecturl') || has('matchurl', 'redirecturl'),
  // Akamai uses the first of two rows with the same source.
  firstWins: true,
  columns: {
    from: /^matchurl$/,
    scheme: /^scheme$/,
    host: /^host$/,
    path: /^path$/,
    query: /^query$/,
    regex: /^regex$/,
    disabled: /^disabled$/,
    start: /^(?:utcstarttime|start)$/,
    end: /^(?:utcendtime|end)$/,
    keepsQuery: /^(?:result\.)?useincomingquerystring$/,
    keepsSite: /^(?:result\.)?useincomingschemeandhost$/,
    relative: /^(?:result\.)?userelativeurl$/,
    to: /^(?:result\.)?redirecturl$/,
    status: /^(?:result\.)?statuscode$/,
    reason: /^(?:rule)?name$/,
  },
  isOff: row => row.flag('disabled') || hasEnded(row, 'end'),
  read(row) {
    if (row.text('regex') !== '')
      throw new Error(
        'the column regex has a regular expression for the full URL, which is not supported; use the columns host and path instead',
      )

    const isRelative =
      row.choice('relative', {
        '': false,
        none: false,
        relativeurl: true,
        copyschemehostname: true,
      }) || row.flag('keepsSite')
    const base = {
      to: isRelative ? row.text('to').replace(/^https?:\/\/[^/?#]*\/?/i, '/') : row.text('to'),
      status: row.status('status'),
      dropQuery: !row.flag('keepsQuery'),
      expires: readExpiryTime(row, 'start', 'end'),
      reason: row.text('reason'),
      ignoreCase: !row.text('path').startsWith(':'),
    }

    // The source is either one URL, or separate columns, which may each have several values.
    const hasParts = (['scheme', 'host', 'path', 'query'] as const).some(column => row.text(column))
    if (hasParts === (row.text('from') !== ''))
      throw new Error(
        'the row needs either a matchURL or some of scheme, host, path and query, but not both',
      )
    if (!hasParts) return [{ ...base, from: row.text('from') }]

    const scheme = row.choice('scheme', { '': '', http: 'http://', https: 'https://' })
    if (scheme !== '' && row.text('host') === '') throw row.refusal('scheme', 'needs a host')
    const [query = ''] = valuesIn(row, 'query', 1)
    if (!/^$|^[^=&*?]+=[^&*?]*$/.test(query)) throw row.refusal('query', 'is not one name=value')
    return valuesIn(row, 'host', 10).flatMap(host =>
      valuesIn(row, 'path').map((path): Redirect => {
        if (path.includes('?'))
          throw row.refusal('path', 'has the wildcard ?, which is not supported')
        if (query === '') return { ...base, from: scheme + host + (path || '/*') }
        // A row with a query needs a regular expression, because it must also match a request with
        // further parameters. The argument `'allowed'` permits such parameters. `withWholeQuery`
        // passes all of them on to the target.
        const expression = `^${path === '' ? '/[^?]*' : regexForPath(toExactPattern(path))}${regexForQuery([escapeRegex(query)], 'allowed')}`
        const redirect = { ...base, from: `${scheme}${host}~${expression}` }
        return base.dropQuery ? redirect : withWholeQuery(redirect)
      }),
    )
  },
})
