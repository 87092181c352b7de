/**
 * Reads the CSV and JSON redirect files of Vercel, Firebase, Webflow and HubSpot for `raft-nginx
 * redirect import`.
 *
 * Each format is a `tableFormat` definition (sheet.ts):
 * - `fits` recognizes a file by its column titles.
 * - `columns` maps our name for each column to its title. `from` is a redirect's source, and `to`
 *   its target.
 * - `read` converts one row into redirects that behave as they did in that service.
 * - `firstWins` says that the service uses the first of two rows with the same source.
 *
 * A source with placeholders, such as `/blog/:slug`, is converted by templates.ts into a regular
 * expression (`source`) and the names of its captures (`names`). `placeholdersToCaptures` then
 * replaces the placeholders in the target with `$1` to `$9`.
 *
 * The first argument of `redirectsForRegex` is a host, or `''` for all hosts. `withEitherSlash`
 * makes a redirect match both `/a` and `/a/`.
 */

import { escapeRegex } from '../../../lib/pure/escape-regex.ts'
import { requireShallowJson } from '../../../lib/pure/nesting.ts'
import { fromPcre } from '../../../lib/pure/pcre.ts'
import { isRecord } from '../../model/sites/options/value-types.ts'
import { groupIfAlternation, redirectsForRegex } from './expressions.ts'
import { quoted, type Redirect, splitUrl, toExactPattern, withEitherSlash } from './redirect.ts'
import { tableFormat } from './sheet.ts'
import {
  firebaseTemplate,
  placeholdersToCaptures,
  splitAtOptionalParameter,
  templateOf,
  vercelTemplate,
} from './templates.ts'

/** Matches a placeholder in a target, such as `:slug` or `:path*`. */
const PARAMETER = /:(\w+)(?:[*+]|\?$)?/g

/**
 * Reads the JSON list of conditions in Vercel's column `has`. Returns the host if the only
 * condition is a host name, and otherwise null.
 */
function hostIn(conditions: string): string | null {
  requireShallowJson(conditions)
  const [first, second] = conditions.startsWith('[') ? (JSON.parse(conditions) as unknown[]) : []
  if (!isRecord(first) || second !== undefined) return null
  const { type, value } = first
  const host = String(value).replaceAll('\\.', '.')
  return type === 'host' && /^[\w.-]+$/.test(host) ? host : null
}

export const VERCEL = tableFormat({
  tool: 'Vercel',
  fits: has => has('source', 'destination'),
  firstWins: true,
  columns: {
    from: /^source$/,
    to: /^destination$/,
    permanent: /^permanent$/,
    status: /^statuscode$/,
    has: /^has$/,
    missing: /^missing$/,
  },
  read(row) {
    const host = row.text('has') === '' ? '' : hostIn(row.text('has'))
    if (host === null)
      throw row.refusal(
        'has',
        'is not supported: the only supported condition is a single host name',
      )
    if (row.text('missing') !== '')
      throw row.refusal('missing', 'is a condition, which is not supported')

    const statusByFlag = row.flag('permanent', true) ? 308 : 307
    const status = row.text('permanent') === '' ? row.status('status', 308) : statusByFlag
    // A source that ends in an optional parameter becomes two redirects: without and with it.
    return splitAtOptionalParameter(row.text('from'), row.text('to')).flatMap(([from, to]) => {
      if (!from.startsWith('/')) throw new Error(`the source ${quoted(from)} must begin with /`)
      const { source, names } = vercelTemplate(from)
      if (!/[:(\\{]/.test(from)) return [{ from: host + toExactPattern(from), to, status }]
      const target = placeholdersToCaptures(to, PARAMETER, names)
      return redirectsForRegex(host, `^${source}$`, { to: target, status })
    })
  },
})

export const VERCEL_BULK = tableFormat({
  tool: "Vercel's bulk redirects",
  fits: has =>
    has('source', 'destination', 'casesensitive') ||
    has('source', 'destination', 'preservequeryparams'),
  columns: {
    from: /^source$/,
    to: /^destination$/,
    permanent: /^permanent$/,
    status: /^statuscode$/,
    caseSensitive: /^casesensitive$/,
    keepsQuery: /^preservequeryparams$/,
  },
  read: row => [
    {
      from: toExactPattern(row.text('from')),
      to: row.text('to'),
      status: row.status('status', row.flag('permanent') ? 308 : 307),
      ignoreCase: !row.flag('caseSensitive'),
      dropQuery: !row.flag('keepsQuery'),
    },
  ],
})

export const FIREBASE = tableFormat({
  tool: 'Firebase Hosting',
  // A row may give its source in other columns than `from`.
  hasOtherSources: true,
  fits: has => has('destination') && (has('type') || has('regex') || has('glob')),
  firstWins: true,
  columns: {
    from: /^source$/,
    glob: /^glob$/,
    regex: /^regex$/,
    to: /^destination$/,
    status: /^type$/,
  },
  read(row) {
    const status = row.status('status', 301)
    if (row.text('regex') !== '') {
      const { source, names, ignoreCase } = fromPcre(row.text('regex'))
      const whole = `^${groupIfAlternation(source).replace(/^\^|(?<!\\)\$$/g, '')}$`
      const to = placeholdersToCaptures(row.text('to'), PARAMETER, names)
      return redirectsForRegex('', whole, { to, status, ignoreCase })
    }

    const given = row.text('glob') || row.text('from')
    if (given === '') throw new Error('the source is missing')
    const path = /^[/*!]/.test(given) ? given : `/${given}`
    return splitAtOptionalParameter(path, row.text('to')).flatMap(([from, to]) => {
      // A source without placeholders and globs is a plain path.
      if (!/[:*?!([{]/.test(from)) return withEitherSlash({ from, to, status })
      const { source, names } = firebaseTemplate(from.replace(/(?<=.)\/$/, ''))
      const end = source.endsWith('.*') ? '' : '/?$'
      const target = placeholdersToCaptures(to, PARAMETER, names)
      return redirectsForRegex('', `^${source}${end}`, { to: target, status })
    })
  },
})

/** In Webflow's format, `(.*)` is the wildcard, `%1` a capture, and `%-` a plain hyphen. */
export const WEBFLOW = tableFormat({
  tool: 'Webflow',
  // Other tools use the same column titles as Webflow. So a Webflow file is recognized by having
  // only two columns, with Webflow's wildcards or escapes in them.
  fits: (has, { rows }) =>
    rows.every(({ cells }) => cells.slice(has('id') ? 3 : 2).join('') === '') &&
    rows.some(({ cells }) => {
      const text = cells.join(' ')
      const hasWildcard = text.includes('(.*)') && !/[~$]/.test(text)
      return (
        /%[-&*()=_+?]/.test(text) ||
        (hasWildcard && (has('fromurl') || /%\d(?![\da-f])/i.test(text)))
      )
    }),
  firstWins: true,
  columns: {
    from: /^(?:fromurl|source|from|old(?:path|url))$/,
    to: /^(?:tourl|target|to|redirectto(?:path|page)?|new(?:path|url))$/,
  },
  read(row) {
    const withoutEscapes = (text: string) => text.replace(/%([-%&*()=_+?])/g, '$1')
    const from = row.text('from')
    const target = row.text('to')
    if (!from.includes('(.*)'))
      return [{ from: toExactPattern(withoutEscapes(from)), to: target, status: 301 }]
    const [, path, query] = splitUrl(withoutEscapes(from))
    const { source, names } = templateOf(path, /\(\.\*\)/g, () => ['(.*)', ''])
    const queryParts = query.split('(.*)')
    const captureCount = names.length + queryParts.length - 2
    // `%2` is a capture only if the pattern has at least two captures. Otherwise it is the start of
    // an escape such as `%20`.
    const to = target.replace(/%([1-9])/g, (whole, digit: string) =>
      Number(digit) > captureCount ? whole : `$${digit}`,
    )
    const queryRegex = queryParts.map(escapeRegex).join('(.*)')
    return redirectsForRegex('', `^${source}${queryRegex}$`, { to, status: 301 })
  },
})

/** HubSpot's CSV export, and the JSON of its API. */
export const HUBSPOT = tableFormat({
  tool: 'HubSpot',
  fits: has => has('originalurl', 'redirectstyle') || has('routeprefix', 'destination'),
  firstWins: true,
  columns: {
    from: /^(?:originalurl|routeprefix)$/,
    to: /^(?:redirectto|destination)$/,
    type: /^(?:redirecttype|ispattern)$/,
    status: /^redirectstyle$/,
    priority: /^(?:priority|precedence)$/,
    seesQuery: /^(?:is)?matchquerystrings?$/,
    seesHost: /^(?:is)?matchfullurl$/,
    eitherSlash: /^(?:ignoretrailingslash|istrailingslashoptional)$/,
    eitherScheme: /^(?:ignoreprotocol|isprotocolagnostic)$/,
    onlyMissing: /^(?:disableifpageexists|isonlyafternotfound)$/,
    reason: /^notes?$/,
  },
  // `bookkeeping` matches the columns that have no effect on requests.
  bookkeeping: /^portalid$/,
  read(row): Redirect[] {
    if (row.flag('onlyMissing'))
      throw row.refusal(
        'onlyMissing',
        'limits the redirect to missing pages, but a gateway does not know which pages exist',
      )

    const isPattern = row.choice('type', {
      '': false,
      standard: false,
      false: false,
      true: true,
      pattern: true,
      flexible: true,
      flexiblepattern: true,
    })

    const [given, path, query] = splitUrl(row.text('from'))
    const host = row.flag('eitherScheme', true) ? given.replace(/^https?:\/\//i, '') : given
    const origin = row.flag('seesHost', true) ? host : ''
    const base = {
      status: row.status('status'),
      reason: row.text('reason'),
      // The import tries lower ranks first.
      rank: [row.number('priority')],
    }

    const isSlashOptional = row.flag('eitherSlash', true)
    if (!isPattern) {
      const from = toExactPattern(origin + path + (row.flag('seesQuery') ? query : ''))
      const redirect = { ...base, from, to: row.text('to') }
      return isSlashOptional ? withEitherSlash(redirect) : [redirect]
    }

    if (query !== '')
      throw new Error('a pattern with a query is not supported; write a regular expression')
    const { source, names } = templateOf(
      isSlashOptional ? path.replace(/(?<=.)\/$/, '') : path,
      /[:*][\w-]+/g,
      found => [found.startsWith(':') ? '([^/]+)' : '(.*)', found.slice(1)],
    )
    const to = placeholdersToCaptures(row.text('to'), /\{([\w-]+)\}/g, names)
    const slash = isSlashOptional && !source.endsWith('*)') ? '/?' : ''
    return redirectsForRegex(origin, `^${source}${slash}$`, { ...base, to })
  },
})
