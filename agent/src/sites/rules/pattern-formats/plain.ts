/**
 * Our own CSV format for `raft-nginx redirect import`, which is used if no other tool's format
 * fits:
 *
 *     from,to,status
 *     /old,/new,301
 *
 * The header row is optional; without it, a fourth column is a note. Many other column titles are
 * accepted too, such as those of hand-made spreadsheets, Shopify and Wix. A "role" is our name for
 * a column (sheet.ts). `header import` shares the columns that select requests.
 *
 * The "source" of a redirect is its pattern, in the column `from`. `row.flag` reads a cell as true
 * or false, and `row.refusal` builds the error for a cell.
 */

import { normalizeCsvTitle } from '../../changes/cli/input.ts'
import { parseRedirectStatus, parseStatusCode, quoted, splitUrl } from './redirect.ts'
import { type Row, type Sheet, tableFormat } from './sheet.ts'

const URL_WORD = '(?:page)?(?:url|path|uri|link|address)?'
/** Matches the titles of the source column, such as `from`, `Old URL` or `Redirect from`. */
export const SOURCE_COLUMN_TITLE = new RegExp(
  `^(?:(?:redirect)?from|source|src|old|origin(?:al)?|legacy|pattern|path|url)${URL_WORD}$|^request(?:ed)?(?:url|uri)?$`,
)

/** The optional columns that files of redirects and files of headers have in common. */
export const COMMON_COLUMNS = {
  reason: /^(?:reason|comments?|notes?)$/,
  host: /^(?:host(?:name)?|domain)$/,
  regex: /^(?:is)?regexp?$/,
  enabled: /^(?:is)?(?:enabled|active|published)$/,
  disabled: /^(?:is)?(?:disabled|inactive|off)$/,
  ignoreCase: /^(?:ignorecase|caseinsensitive)$/,
  caseSensitive: /^(?:is)?casesensitive$/,
}
/**
 * A column titled `published` may hold true or false, or the date on which a page was published. So
 * the column gets the role `enabled` only if at least one of its values is not a date.
 */
export const COMMON_COLUMN_TESTS = {
  enabled: (value: string): boolean => !/\d[-./]\d+[-./]\d/.test(value),
}
type CommonRow = Row<keyof typeof COMMON_COLUMNS | 'from'>

/** Words that say whether a row is enabled. */
const ENABLED_WORD = /^(?:active|enabled|publish|published|live|on)$/i
const DISABLED_WORD =
  /^(?:inactive|disabled|deactivated|expired|archived|removed|unpublished|draft|trash|trashed|deleted|paused|off)$/i

function isStateWord(text: string): boolean {
  return ENABLED_WORD.test(text) || DISABLED_WORD.test(text)
}

export function isSwitchedOff(row: CommonRow): boolean {
  if (!row.has('enabled')) return row.flag('disabled')
  if (row.text('enabled') === '') throw row.refusal('enabled', 'is neither true nor false')
  const word = row.text('enabled')
  const isEnabled = isStateWord(word) ? ENABLED_WORD.test(word) : row.flag('enabled')
  return !isEnabled || row.flag('disabled')
}

/**
 * Returns a row's pattern (`from`, with its host), whether it ignores case, and its note.
 * @throws Error if the columns contradict each other
 */
export function readCommonColumns(row: CommonRow, isRegex = row.flag('regex')) {
  const from = row.text('from')
  const host = row.text('host').replace(/^\*$|\/$/, '')
  if (!/^$|\.|^\[|^localhost$|^https?:/i.test(host)) throw row.refusal('host', 'is not a host name')
  if (!isRegex && /^[^~]*[^/~]\/\.\*$/.test(from))
    throw new Error(
      `${quoted(from)} matches only names that begin with a dot; write /* to match all names, or /%2E* if you mean names with a leading dot`,
    )

  const pattern = isRegex && !from.startsWith('~') ? `~${from}` : from
  const [origin] = /^[/~]/.test(pattern) ? [''] : splitUrl(pattern)
  if (host !== '' && origin !== '' && origin.replace(/^https?:\/\//i, '') !== host)
    throw row.refusal('host', `differs from the host in the source ${quoted(from)}`)
  const ignoreCase = row.flag('ignoreCase') || !row.flag('caseSensitive', true)
  return { from: origin === '' ? host + pattern : pattern, ignoreCase, reason: row.text('reason') }
}

/**
 * Each of these columns may hold an HTTP status, a state such as `active`, or a match type such as
 * `regex`. The value tells which.
 */
const MIXED_ROLES = ['status', 'code', 'type'] as const
const STATUS_TITLE =
  /^(?:http|redirect|response)?(?:status|code|statuscode|type)$|^(?:state|matchtype)$/

/**
 * Matches the values of a `type` column that say how the source is matched. Other values, such as
 * `campaign`, are only labels and can be ignored.
 */
const MATCH_TYPE = /prefix|wildcard|glob|start|end|contain|rewrite|proxy|pass|error|match/

/**
 * In a file without titles, the fourth column is read as a note. A value such as `true`, `en` or
 * `regex` is more likely an option of another tool than a note, so a row with such a value is
 * refused.
 */
const LOOKS_LIKE_FLAG =
  /^(?:true|false|yes|no|[a-z]{2}(?:[-_][a-z]{2})?|[01]|\w+=\S+|regexp?|prefix|wildcard|exact)$/i

/** Returns the row's HTTP status, if it has one. Throws if its columns contradict each other. */
function statusIn(row: Row<(typeof MIXED_ROLES)[number] | 'permanent'>): number | undefined {
  let status: number | undefined
  for (const role of MIXED_ROLES) {
    const text = row.text(role)
    // `normalizeCsvTitle` puts a text into lower case, and drops spaces, `_` and `-`.
    const word = normalizeCsvTitle(row.text(role))
    if (/^(?:|url|redirect|exact|plain|regexp?)$/.test(word) || isStateWord(word)) continue

    // A column `type` or `state` may also hold a label without any effect, such as `campaign`.
    const mayBeLabel = /^(?:type|state)$/.test(row.titleOf(role))
    if (mayBeLabel && !parseStatusCode(text) && !MATCH_TYPE.test(word)) {
      row.ignore(role)
      continue
    }
    if (parseStatusCode(text) === undefined) throw row.refusal(role, 'is not a status such as 301')
    status ??= parseRedirectStatus(text)
    if (status !== parseStatusCode(text))
      throw row.refusal(role, `contradicts the status ${status}`)
  }

  if (row.text('permanent') === '') return status
  status ??= row.flag('permanent') ? 301 : 302
  if (row.flag('permanent') === [301, 308].includes(status)) return status
  throw row.refusal('permanent', `contradicts the status ${status}`)
}

function ownCsvFormat(hasTitles: boolean) {
  return tableFormat({
    fits: (_, { titles }) => (titles !== null) === hasTitles,
    columns: {
      from: SOURCE_COLUMN_TITLE,
      to: new RegExp(
        `^(?:(?:redirects?)?to|target|dest(?:ination)?|dst|new|final|redirect(?:ion)?(?:target)?)${URL_WORD}$`,
      ),
      status: STATUS_TITLE,
      ...COMMON_COLUMNS,
      code: STATUS_TITLE,
      type: STATUS_TITLE,
      permanent: /^(?:is)?permanent$/,
      dropQuery: /^dropquery$/,
      keepQuery: /^(?:keep|pass|preserve)query(?:string|param(?:eter)?s)?$/,
      order: /^(?:order|position)$/,
    },
    // A column gets one of these roles only if one of its values passes the role's test.
    holds: { ...COMMON_COLUMN_TESTS, order: value => Number.isInteger(Number(value)) },
    isOff: row =>
      isSwitchedOff(row) || MIXED_ROLES.some(role => DISABLED_WORD.test(row.text(role))),
    read(row) {
      const note = row.text('reason')
      const isOption = LOOKS_LIKE_FLAG.test(note) || isStateWord(note) || parseStatusCode(note)
      if (!hasTitles && isOption)
        throw row.refusal('reason', 'is not understood without a header row')
      if (!hasTitles && /^[\d\s.:/T+-]+Z?$/.test(note))
        row.warning = `${quoted(note)} is read as a comment, because the file has no header row`

      const isRegex =
        row.flag('regex') || MIXED_ROLES.some(role => /^regexp?$/i.test(row.text(role)))
      const status = statusIn(row)
      const dropQuery = row.flag('dropQuery') || !row.flag('keepQuery', true)
      // The import tries lower ranks first.
      const rank = [row.number('order')]
      return [{ ...readCommonColumns(row, isRegex), to: row.text('to'), status, dropQuery, rank }]
    },
  })
}

/**
 * Detects a header row whose titles we do not know: it is a first row without any path or URL. If
 * the file has up to three columns, only that row is reported as an error. If it has more columns,
 * the whole file is refused, because the fourth column would be misread as notes.
 */
export function withTitlesChecked(sheet: Sheet): Sheet {
  const [first, ...rows] = sheet.rows
  if (sheet.titles !== null || first === undefined) return sheet
  const titles = first.cells.filter(cell => cell !== undefined && cell !== '') as string[]
  if (titles.length < 2 || titles.some(cell => /[/~]|\w\.\w/.test(cell))) return sheet
  const fault = `the titles ${titles.slice(0, 10).map(quoted).join(', ')} are not understood; rename them, as in "from,to,status"`
  if (titles.length > 3) throw new Error(`${first.place}: ${fault}`)
  return { ...sheet, rows: [{ ...first, fault }, ...rows] }
}

export const OWN_CSV = ownCsvFormat(true)
export const OWN_CSV_WITHOUT_TITLES = ownCsvFormat(false)
