/**
 * The export formats of the WordPress plugins Redirection (CSV and JSON), Yoast SEO, Rank Math and
 * Safe Redirect Manager, for `raft-nginx redirect import`. In each definition (sheet.ts),
 * `fits` recognizes a file by its column titles, `columns` maps our name for each column to its
 * title, and `read` converts one row into redirects that behave as in that plugin. `row.choice`
 * maps a cell's value to a result, and refuses the row for any other value.
 *
 * `from` is a redirect's source, and `to` its target; a `~` in `from` introduces a regular
 * expression. `firstWins` says that the plugin uses the first of two rows with the same source, and
 * a lower `rank` is tried first. `withEitherSlash` makes a redirect match both `/a` and `/a/`.
 */

import { escapeRegex } from '../../../lib/pure/escape-regex.ts'
import { fromPcre } from '../../../lib/pure/pcre.ts'
import {
  captureUnmatchedText,
  endsWithAnchor,
  groupIfAlternation,
  isOpenEnded,
  redirectsForRegex,
  withDollarCaptures,
} from './expressions.ts'
import {
  dropQueryIfTargetHasOne,
  isUrl,
  type Redirect,
  regexForPath,
  regexForQuery,
  splitUrl,
  toExactPattern,
  toExactPatternWithoutScheme,
  withEitherSlash,
  withLeadingSlash,
  withWholeQuery,
} from './redirect.ts'
import { tableFormat } from './sheet.ts'

/**
 * Converts a regular expression of the plugin Redirection, which matches the path together with its
 * query.
 * @throws Error if the regular expression or the target cannot be converted
 */
function redirectionExpression(from: string, target: string) {
  const expression = fromPcre(from)
  // The plugin replaces only the matched text, so `captureUnmatchedText` adds captures that keep
  // the rest of the URL. `withDollarCaptures` rewrites PHP's `\1` as `$1`. `source` is the regular
  // expression's text.
  const { source, to } = captureUnmatchedText(expression, withDollarCaptures(target))
  return { source, to, ignoreCase: expression.ignoreCase }
}

/**
 * The actions of the plugin Redirection that may be imported. A row with the action `error` passes
 * here, and is refused afterwards because its status is not a redirect.
 */
const ACTIONS = { '': true, url: true, error: true }

export const REDIRECTION_CSV = tableFormat({
  tool: 'the WordPress plugin Redirection',
  note: "the plugin's CSV export omits conditions and the settings for case, trailing slash and query; import its JSON export to keep them",
  fits: (has, { titles, rows }) =>
    has('source', 'target', 'regex', 'code', 'hits') ||
    (titles === null &&
      rows.length > 0 &&
      rows.every(({ cells }) => /^[01],\d{3}$/.test(cells.slice(2, 4).join()))),
  firstWins: true,
  columns: {
    from: /^source$/,
    to: /^target$/,
    regex: /^regex$/,
    status: /^code$/,
    action: /^type$/,
    hits: /^hits$/,
    title: /^title$/,
    state: /^status$/,
    match: /^match$/,
  },
  isOff: row => row.choice('state', { '': false, active: false, enabled: false, disabled: true }),
  read(row) {
    // These two calls only refuse a row with another action or match type.
    row.choice('action', ACTIONS)
    row.choice('match', { '': true, url: true })
    const from = row.text('from')
    const target = row.text('to')
    const status = row.status('status')
    if (target === '/unknown')
      throw new Error(
        'the target /unknown stands for a condition, such as a cookie, which is not supported',
      )
    if (!row.flag('regex')) return [{ from: toExactPatternWithoutScheme(from), to: target, status }]
    const { source, ...rest } = redirectionExpression(from, target)
    return [{ from: `~${source}`, ...rest, status }]
  },
})

/**
 * How the plugin Redirection matches a request's query:
 * - `only`: the query must have exactly the source's parameters, in any order.
 * - `ordered`: the query must have exactly the source's parameters, in the same order.
 * - `drop`: other parameters are allowed, and are dropped.
 * - `pass`: other parameters are allowed, and are passed on to the target.
 */
type QueryMode = 'only' | 'ordered' | 'drop' | 'pass'

/** Converts a row of Redirection's JSON whose source is a regular expression. */
function convertRegexRow(given: Redirect, mode: QueryMode): Redirect[] {
  const { source, to, ignoreCase } = redirectionExpression(given.from, given.to)

  // In the plugin, `^/a$` does not match `/a?x=1`, because the plugin matches the path together
  // with the query. Our rules match against the query only if the regular expression contains `\?`.
  // So `^/a$` is rewritten as `^/a\??$`, which is matched against the query too, and fails if there
  // is one. An expression that ends in `.*` (`isOpenEnded`) accepts any query, and needs no
  // rewriting.
  const needsQueryCheck = !isOpenEnded(source) && !source.includes('\\?') && /^[ -~]*$/.test(source)
  const from = `~${needsQueryCheck ? source.replace(/\$$/, () => '\\??$') : source}`
  const dropQuery = mode !== 'pass' && isOpenEnded(source) && !/\$\d$/.test(to)
  return [{ ...given, from, to, dropQuery, ignoreCase: ignoreCase || given.ignoreCase }]
}

/** Converts a row of Redirection's JSON whose source is a path, perhaps with a query. */
function convertPathRow(given: Redirect, mode: QueryMode, eitherSlash: boolean): Redirect[] {
  const from = toExactPatternWithoutScheme(given.from)
  const [origin, path, query] = splitUrl(from)
  const allowsOthers = mode === 'drop' || mode === 'pass'
  const hasOneOrder = mode === 'ordered' || (mode === 'only' && !query.includes('&'))

  // Our exact pattern `/a` matches `/a` with any query, and `/a?x=1` matches only that query. If
  // the plugin matches this row in the same way, an exact pattern is enough and no regular
  // expression is needed.
  if (query === '' ? allowsOthers : hasOneOrder) {
    const redirect = { ...given, from, dropQuery: mode === 'drop' }
    return eitherSlash ? withEitherSlash(redirect) : [redirect]
  }

  const bare = path.replace(/(?<=.)\/$/, '')
  const isSlashOptional = eitherSlash && path !== '/' && ![bare, `${bare}/`].includes(given.to)
  const start = `${origin}~^${isSlashOptional ? `${regexForPath(bare)}/?` : regexForPath(path)}`
  if (query === '') return [{ ...given, from: `${start}\\??$` }]
  const parameters = query.slice(1).split('&').map(escapeRegex)
  // `regexForQuery` matches these parameters in any order, with further ones allowed or refused.
  const withParameters = {
    ...given,
    from: start + regexForQuery(parameters, allowsOthers ? 'allowed' : 'refused'),
  }
  return [mode === 'pass' ? withWholeQuery(withParameters) : withParameters]
}

export const REDIRECTION_JSON = tableFormat({
  tool: 'the WordPress plugin Redirection',
  fits: has => has('url', 'actioncode', 'matchtype'),
  firstWins: true,
  columns: {
    from: /^url$/,
    to: /^actiondata(?:\.url)?$/,
    otherTo: /^actiondata(?:\.url)?$/,
    status: /^actioncode$/,
    action: /^actiontype$/,
    match: /^matchtype$/,
    regex: /^regex$/,
    isRegex: /^matchdata\.source\.flagregex$/,
    query: /^matchdata\.source\.flagquery$/,
    ignoreCase: /^matchdata\.source\.flagcase$/,
    eitherSlash: /^matchdata\.source\.flagtrailing$/,
    position: /^position$/,
    enabled: /^enabled$/,
    title: /^title$/,
  },
  // The plugin exports further `action_data` fields only for rows with a condition. `read` refuses
  // these rows by their `match_type`, so the fields can be ignored.
  bookkeeping: /^(?:matchurl|groupid|actiondata\..*|matchdata\.options\.logexclude)$/,
  isOff: row => !row.flag('enabled', true),
  read(row) {
    if (row.text('match') !== 'url')
      throw new Error(
        `the match_type "${row.text('match')}" is a condition, which is not supported`,
      )
    row.choice('action', ACTIONS)
    const base = {
      to: row.text('to') || row.text('otherTo'),
      status: row.status('status'),
      ignoreCase: row.flag('ignoreCase'),
      reason: row.text('title'),
      rank: [row.number('position')],
    }

    const mode = row.choice<QueryMode>('query', {
      '': 'only',
      exact: 'only',
      exactorder: 'ordered',
      ignore: 'drop',
      pass: 'pass',
    })
    const read = row.flag('isRegex', row.flag('regex')) ? convertRegexRow : convertPathRow
    return read({ ...base, from: row.text('from') }, mode, row.flag('eitherSlash'))
  },
})

export const YOAST = tableFormat({
  tool: 'Yoast SEO',
  note: "Yoast may add a trailing slash to a target, depending on the site's permalinks; the imported rules add none",
  fits: has => has('origin', 'target', 'type', 'format'),
  firstWins: true,
  columns: { from: /^origin$/, to: /^target$/, status: /^type$/, format: /^format$/ },
  read(row) {
    const base = {
      status: row.status('status'),
      to: withLeadingSlash(row.text('to')),
    }
    if (!row.choice('format', { '': false, plain: false, regex: true }))
      return withEitherSlash({
        ...base,
        from: toExactPatternWithoutScheme(row.text('from')),
        rank: [0],
      })
    const { source, ignoreCase } = fromPcre(row.text('from'))
    // In Yoast, a regular expression may be written with or without the path's first slash.
    const from = `~${source.replace(/^\^(?=\w)/, '^/')}`
    return [{ ...base, from, to: withDollarCaptures(base.to), ignoreCase, rank: [1] }]
  },
})

/**
 * Adapts a regular expression of a tool that strips the final slash from the path before matching.
 * The result also matches a path with that slash.
 */
function withOptionalFinalSlash(source: string): string {
  if (isOpenEnded(source)) return source.replace(/(\)?)\$?$/, (_, end: string) => `?${end}/?$`)
  return endsWithAnchor(source) ? `${source.slice(0, -1).replace(/\/\?$/, '')}/?$` : source
}

export const RANK_MATH = tableFormat({
  tool: 'Rank Math',
  fits: has => has('source', 'matching', 'destination'),
  columns: {
    from: /^source$/,
    to: /^destination$/,
    matching: /^matching$/,
    status: /^type$/,
    state: /^status$/,
    ignore: /^ignore$/,
  },
  isOff: row => row.choice('state', { '': false, active: false, inactive: true, trashed: true }),
  read(row) {
    const base = {
      status: row.status('status'),
      to: withLeadingSlash(row.text('to')),
    }
    const ignoreCase = row.choice('ignore', { '': false, case: true })
    const given = row.text('from')
    const text = (isUrl(given) ? splitUrl(given).slice(1).join('') : given).replace(/^\/|\/$/g, '')
    const escapedText = () => regexForPath(toExactPattern(`/${text}`)).slice(1)
    const exact = () =>
      withEitherSlash({ ...base, from: toExactPattern(given && `/${text}`), ignoreCase })
    return row.choice<() => Redirect[]>('matching', {
      '': exact,
      exact,
      start: () => [{ ...base, from: `${toExactPattern(`/${text}`)}*` }],
      contains: () => [{ ...base, from: `~${escapedText()}` }],
      end: () => [{ ...base, from: `~${escapedText()}/?$` }],
      regex() {
        const expression = fromPcre(text.replace(/^\^\/\??/, '^'))
        const target = withDollarCaptures(row.text('to'))
        const { source, to } = captureUnmatchedText(expression, target, '/')
        // `redirectsForRegex` turns a simple regular expression into an exact or prefix pattern,
        // and `''` stands for every host.
        const redirect = { ...base, to, ignoreCase: expression.ignoreCase }
        return redirectsForRegex('', withOptionalFinalSlash(source), redirect)
      },
    })()
  },
})

export const SAFE_REDIRECT_MANAGER = tableFormat({
  tool: 'Safe Redirect Manager',
  fits: has => has('redirectfrom', 'redirectto', 'enableregex'),
  firstWins: true,
  columns: {
    from: /^redirectfrom$/,
    to: /^redirectto$/,
    status: /^statuscode$/,
    regex: /^enableregex$/,
    state: /^poststatus$/,
    https: /^forcehttps$/,
    reason: /^(?:notes|message)$/,
  },
  isOff: row =>
    row.choice('state', {
      '': false,
      publish: false,
      draft: true,
      pending: true,
      private: true,
      trash: true,
    }),
  read(row) {
    const status = row.status('status', 302)
    const from = row.text('from')
    const given = withLeadingSlash(row.text('to'))
    if (row.flag('https') && !isUrl(given)) throw row.refusal('https', 'needs a target with a host')
    const target = row.flag('https') ? given.replace(/^http:/, 'https:') : given
    // The plugin passes the request's query on only if the target has no query.
    const base = {
      status,
      ignoreCase: true,
      reason: row.text('reason'),
      ...dropQueryIfTargetHasOne(target),
    }

    if (row.flag('regex')) {
      const expression = fromPcre(from.replace(/(?<=.)\/$/, ''))
      const whole = {
        source: groupIfAlternation(expression.source),
        to: withDollarCaptures(target),
      }
      const { source, to } = isUrl(target) ? whole : captureUnmatchedText(expression, whole.to)
      return redirectsForRegex('', withOptionalFinalSlash(source), { ...base, to })
    }

    if (!from.endsWith('*'))
      return withEitherSlash({ ...base, from: toExactPatternWithoutScheme(from), to: target })

    // A source such as `/a/*` matches the paths below `/a/`, and `/a` itself.
    const start = toExactPatternWithoutScheme(from.slice(0, -1) || '/')
    const below = { ...base, from: `${start}*`, to: target.replace(/\*$/, () => '$1') }
    const directory = {
      ...base,
      from: start.slice(0, -1),
      to: target.replace(/\*$/, ''),
      // If another row has exactly this source, that row takes precedence.
      isImplied: true,
    }
    return /.\/$/.test(start) && directory.to !== directory.from ? [directory, below] : [below]
  },
})
