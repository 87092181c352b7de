/**
 * The export formats of content management systems and shops, for `raft-nginx redirect import`. In
 * each definition (sheet.ts), `fits` recognizes a file by its column titles, `columns` maps
 * our name for each column to its title, and `read` converts one row into redirects that behave as
 * in that product. `rank` reproduces the order in which the product tries its rows, lowest first. A
 * row that we cannot reproduce is refused. `bookkeeping` matches the columns that have no effect on
 * requests. `withEitherSlash` makes a redirect match both `/a` and `/a/`.
 *
 * `from` is a redirect's source, and `to` its target. `firstWins` says that the product uses the
 * first of two rows with the same source. The first argument of `redirectsForRegex` is a host, or
 * `''` for all hosts.
 */

import { fromPcre } from '../../../lib/pure/pcre.ts'
import {
  captureUnmatchedText,
  isOpenEnded,
  redirectsForRegex,
  withDollarCaptures,
} from './expressions.ts'
import {
  isUrl,
  quoted,
  type Redirect,
  splitUrl,
  toExactPattern,
  toExactPatternWithoutScheme,
  withEitherSlash,
  withLeadingSlash,
} from './redirect.ts'
import {
  hasEnded,
  ONLY_MISSING_PAGES_NOTE,
  type Row,
  readExpiryTime,
  tableFormat,
} from './sheet.ts'

/** Returns a rank that puts a source with a query before the same source without one. */
function queryFirst(from: string): number {
  return from.includes('?') ? 0 : 1
}

/** The export of Drupal's modules Redirect and Path redirect import. */
export const DRUPAL = tableFormat({
  tool: 'Drupal',
  fits: has => has('source', 'destination', 'language', 'statuscode'),
  columns: {
    from: /^source$/,
    to: /^destination$/,
    language: /^language$/,
    status: /^statuscode$/,
  },
  read(row) {
    if (!/^(?:und|zxx|)$/.test(row.text('language')))
      throw row.refusal(
        'language',
        'limits the redirect to one language, but the file does not say which paths belong to that language',
      )
    const from = toExactPatternWithoutScheme(row.text('from'))
    const link = row.text('to').replace(/^(?:internal|base|entity):/, '')
    const to = withLeadingSlash(link.replace(/^(?:route:)?<front>/, '/'))
    const status = row.status('status')
    return withEitherSlash({ from, to, status, ignoreCase: true, rank: [queryFirst(from)] })
  },
})

export const WAGTAIL = tableFormat({
  tool: 'Wagtail',
  // The note tells the operator that Wagtail redirects only paths that have no page.
  note: ONLY_MISSING_PAGES_NOTE,
  fits: has => has('from', 'to', 'type', 'site'),
  columns: { from: /^from$/, to: /^to$/, status: /^type$/, site: /^site$/ },
  read(row) {
    // The column has `None` for all sites, or a name such as `shop.example:8080 [default]`.
    const site = row.text('site').replace(/^None$|(?::\d+)?(?: \[default\])?$/, '')
    if (!/^$|^[\w-]+(?:\.[\w-]+)+$/.test(site))
      throw row.refusal('site', 'is not a host name: give the host with --host')
    const from = site + toExactPatternWithoutScheme(row.text('from'))
    const rank = [queryFirst(from), Number(site === '')]
    const status = row.status('status')
    return withEitherSlash({ from, to: row.text('to'), status, dropQuery: true, rank })
  },
})

/** Returns the target of a TYPO3 row, with `https://` if the row forces HTTPS. */
function typo3Target(row: Row<'to' | 'https'>, host: string): string {
  const to = row.text('to')
  if (/^t3:|^\d+$| /.test(to))
    throw new Error(`only TYPO3 can resolve the link ${quoted(to)}; replace it with its URL`)
  if (!row.flag('https')) return to
  if (isUrl(to)) return to.replace(/^http:/, 'https:')
  if (host === '') throw row.refusal('https', 'needs a host')
  return `https://${host}${withLeadingSlash(to)}`
}

/** An export of TYPO3's table sys_redirect. */
export const TYPO3 = tableFormat({
  tool: 'TYPO3',
  fits: has => has('sourcehost', 'sourcepath', 'target'),
  firstWins: true,
  columns: {
    from: /^sourcepath$/,
    host: /^sourcehost$/,
    to: /^target$/,
    status: /^targetstatuscode$/,
    regex: /^isregexp$/,
    https: /^forcehttps$/,
    seesQuery: /^respectqueryparameters$/,
    keepsQuery: /^keepqueryparameters$/,
    disabled: /^disabled$/,
    deleted: /^deleted$/,
    start: /^starttime$/,
    end: /^endtime$/,
  },
  bookkeeping: /^(?:pid|disablehitcount|protected|creationtype|integritystatus|redirecttype)$/,
  isOff: row => row.flag('disabled') || row.flag('deleted') || hasEnded(row, 'end'),
  read(row) {
    const from = row.text('from')
    const host = row.text('host').replace(/^\*$/, '')
    const to = typo3Target(row, host)
    const base = {
      to,
      status: row.status('status', 307),
      dropQuery: !row.flag('keepsQuery'),
      expires: readExpiryTime(row, 'start', 'end'),
      rank: [Number(host === ''), Number(row.flag('regex')), queryFirst(from)],
    }
    if (row.flag('regex')) {
      // A PHP regular expression has delimiters and flags, as in `#^/old#i`.
      const [, , body, flags = ''] = /^([^\w\s\\])(.*)\1([iu]*)$/s.exec(from) ?? []
      if (body === undefined)
        throw row.refusal('regex', 'needs a source such as #^/old#, or #^/old#i')
      const { source, ignoreCase } = fromPcre(body)
      return redirectsForRegex(host, source, {
        ...base,
        // `withDollarCaptures` rewrites PHP's `\1` and `${1}` as `$1`.
        to: withDollarCaptures(to),
        ignoreCase: ignoreCase || flags.includes('i'),
      })
    }

    const query = from.replace(/^[^?]*/, '')
    if (query !== '' && !row.flag('seesQuery'))
      throw row.refusal(
        'seesQuery',
        'makes TYPO3 ignore the query, so this source, which has a query, never matches',
      )
    // TYPO3 passes the query on. Our rules do not pass it on if their pattern has a query, so the
    // query is appended to the target here.
    if (query !== '' && !base.dropQuery) base.to += query.replace('?', to.includes('?') ? '&' : '?')
    return withEitherSlash({ ...base, from: host + toExactPatternWithoutScheme(from) })
  },
})

/** The export of the plugin Retour for Craft CMS. */
export const RETOUR = tableFormat({
  tool: 'Retour for Craft CMS',
  note: ONLY_MISSING_PAGES_NOTE,
  fits: has => has('legacyurlpattern', 'redirectto'),
  firstWins: true,
  // One Craft installation can have several sites. `site` names the column with each row's site,
  // which must be the same in all rows of a file.
  site: 'site',
  columns: {
    from: /^legacyurlpattern$/,
    to: /^redirectto$/,
    match: /^matchtype$/,
    status: /^httpstatus$/,
    site: /^siteid$/,
    part: /^legacyurlmatchtype$/,
    priority: /^priority$/,
    enabled: /^enabled$/,
  },
  bookkeeping: /^shortlinkelementid$/,
  isOff: row => !row.flag('enabled', true),
  read(row) {
    const isRegex = row.choice('match', { '': false, exactmatch: false, regexmatch: true })
    const isFullUrl = row.choice('part', { '': false, pathonly: false, fullurl: true })
    const rank = [
      Number(isRegex),
      isRegex ? 0 : queryFirst(row.text('from')),
      row.number('priority'),
    ]
    const base = { status: row.status('status'), ignoreCase: true, dropQuery: true, rank }
    if (!isRegex) {
      const from = toExactPattern(withLeadingSlash(row.text('from')))
      return [{ ...base, from, to: withLeadingSlash(row.text('to')) }]
    }
    if (isFullUrl)
      throw new Error('a regular expression for the full URL is not supported; match the path')
    // Retour replaces only the matched text. `captureUnmatchedText` adds captures that keep the
    // rest of the path.
    const expression = fromPcre(row.text('from'))
    const { source, to } = captureUnmatchedText(expression, withDollarCaptures(row.text('to')))
    // Retour matches a regular expression against the path with its query. If the expression ends
    // in `(.*)` and the target ends in a capture, Retour's target therefore includes the query.
    const dropQuery = !(isOpenEnded(source) && /\$\d$/.test(to))
    return redirectsForRegex('', source, { ...base, to, dropQuery })
  },
})

/**
 * Converts a Ghost redirect. Ghost's source is a regular expression that must match the end of the
 * path, with or without the final slash. A source of the form `/…/i` ignores case.
 */
export function ghostRedirects(from: string, target: string, status: number): Redirect[] {
  if (from === '' || target === '') throw new Error('the redirect needs a source and a target')
  const [, caseInsensitiveSource] = /^\/(.*)\/i$/s.exec(from) ?? []
  const bare = (caseInsensitiveSource ?? from).replace(/\\?\/$/, '')
  const expression = fromPcre(bare.endsWith('$') ? bare : `${bare}/?$`)

  const [origin = ''] = /^https?:\/\/[^/?#]*/i.exec(target) ?? []
  const { source, to } = captureUnmatchedText(expression, target.slice(origin.length) || '/')
  const path = origin !== '' && to.startsWith('$') ? `/${to}` : to
  const ignoreCase = caseInsensitiveSource !== undefined
  return redirectsForRegex('', source, { to: origin + path, status, ignoreCase })
}

/** Ghost's `redirects.json`. ghost-yaml.ts reads the newer YAML file. */
export const GHOST = tableFormat({
  tool: 'Ghost',
  fits: (has, { titles }) => has('from', 'to') && (has('permanent') || titles?.length === 2),
  firstWins: true,
  columns: { from: /^from$/, to: /^to$/, permanent: /^permanent$/ },
  read: row => ghostRedirects(row.text('from'), row.text('to'), row.flag('permanent') ? 301 : 302),
})

/** An export of Magento's table url_rewrite. */
export const MAGENTO = tableFormat({
  tool: 'Magento',
  fits: has => has('requestpath', 'targetpath'),
  site: 'store',
  columns: {
    from: /^requestpath$/,
    to: /^targetpath$/,
    status: /^redirecttype$/,
    store: /^store(?:id|view)?$/,
  },
  bookkeeping: /^(?:urlrewriteid|entitytype|entityid|isautogenerated|metadata)$/,
  read(row) {
    if (/^(?:0|no)$/i.test(row.text('status')))
      throw new Error(
        `redirect_type ${row.text('status')} is a rewrite within Magento, not a redirect; remove this row`,
      )
    const from = toExactPatternWithoutScheme(row.text('from'))
    const to = withLeadingSlash(row.text('to'))
    return withEitherSlash({
      from,
      to,
      status: row.status('status'),
      ignoreCase: true,
    })
  },
})

export const BIGCOMMERCE = tableFormat({
  tool: 'BigCommerce',
  fits: has => has('oldpath', 'manualurl/path'),
  columns: {
    from: /^oldpath$/,
    host: /^domain$/,
    to: /^manualurl\/path$/,
    type: /^dynamictargettype$/,
    resolved: /^dynamictarget(?:url|path|url\/path)(?:\(readonly\))?$/,
  },
  bookkeeping: /^dynamictargetid$/,
  read(row) {
    const to = row.text('to') || row.text('resolved')
    if (to === '' && row.text('type') !== '')
      throw new Error(
        `only BigCommerce knows the URL of this ${row.text('type')}; export again with the URLs of dynamic targets`,
      )
    const host = splitUrl(row.text('host'))[0].replace(/^https?:\/\//i, '')
    return [{ from: host + toExactPatternWithoutScheme(row.text('from')), to }]
  },
})
